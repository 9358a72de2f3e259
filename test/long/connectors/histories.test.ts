/**
 * Generated histories of a sink and a queue on three nodes. Their receivers misbehave while the cluster is changed and
 * harmed. `SHOALMQ_HISTORIES=10` plays ten, and `-t "history 3:"` replays one.
 */
import { expect, it, onTestFinished } from 'vitest';
import { sleep } from '../../support/e2e/client/client.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { type Behaviour, FAULTS, isBad, Parties } from '../../support/long/histories/parties.js';
import { Site } from '../../support/long/histories/site.js';
import { randomFor, sized } from '../../support/seed.js';
import type { SeededRandom } from '../../support/sim/random.js';

const HISTORIES = Number(process.env.SHOALMQ_HISTORIES ?? sized(1, 10));
const EVENTS = ['rename', 'reload', 'restore', 'move', 'kill'] as const;

const site = new Site();

class History {
  readonly parties: Parties;
  private readonly name: string;
  private readonly random: SeededRandom;
  private sink: string;

  constructor(name: string) {
    this.name = this.sink = name;
    this.random = randomFor(name);
    this.parties = new Parties(site.hosts, randomFor(`${name} parties`));
  }

  async begin(): Promise<void> {
    await this.parties.start(this.name);
    await this.reload();
    await this.expectRunning();
    this.parties.isPaused = false;
  }

  /** Lets the receivers misbehave in new ways, while further messages are acknowledged. */
  async misbehave(): Promise<void> {
    const { target, workers, acknowledged } = this.parties;
    for (const one of [target, workers]) one.behaviour = this.random.pick(FAULTS);
    const goal = acknowledged.size + 20 + this.random.below(80);
    await until('messages are acknowledged', () => acknowledged.size >= goal);
  }

  // -- Events ----------------------------------------------------------------------------------------------------

  reload(): Promise<void> {
    const { name, random } = this;
    const filter = `${name}/#`;
    const sink = {
      ...this.parties.server.settings(name),
      topics: [{ filter }],
      reconnectMinMs: 100,
      reconnectMaxMs: 1_000,
      batchMessagesMax: random.pick([10, 100, 4_000]),
      attemptsMax: random.pick([undefined, 2]),
    };
    const queue = { filter, inflightMax: random.pick([3, 10]), attemptsMax: random.pick([undefined, 2]) };
    return site.reload({ bridges: { [this.sink]: sink }, queues: { [name]: queue } });
  }

  rename(): Promise<void> {
    this.sink += 'x';
    return this.reload();
  }

  /** A backup cannot have the messages that are acknowledged after it, so the publishers pause. */
  async restore(): Promise<void> {
    this.parties.isPaused = true;
    await site.restore();
    this.parties.isPaused = false;
  }

  move(): Promise<void> {
    return site.move();
  }

  /** Kills the node that runs the sink or the queue, or all nodes. */
  async kill(): Promise<void> {
    const kind = this.random.pick(['bridges', 'queues', 'all']);
    const node = kind === 'all' ? undefined : (await site.ask(`GET /api/v1/${kind}`)).items[0].node;
    const victims = site.hosts.filter(({ name }) => name === (node ?? name));
    await site.killAndRestart(victims, () => sleep(this.random.below(4_000)));
  }

  // -- Checks ----------------------------------------------------------------------------------------------------

  private expectRunning(): Promise<void> {
    return eventually(async () => {
      expect((await site.ask('GET /api/v1/bridges')).items).toMatchObject([{ state: 'connected' }]);
      expect((await site.ask('GET /api/v1/queues')).items).toMatchObject([{ state: 'running' }]);
    });
  }

  /** Expects every acknowledged message to be delivered, waiting or a dead letter, both for the sink and for the queue. */
  async expectNoLoss(): Promise<void> {
    const { acknowledged, target, workers } = this.parties;
    const texts = [...acknowledged];
    await eventually(async () => {
      for (const [prefix, { delivered }] of [
        [this.name, target],
        [`queue/${this.name}`, workers],
      ] as const) {
        const kept = new Set(await keptBy(prefix));
        expect(
          texts.filter(text => !kept.has(text) && !delivered.has(text)),
          `lost by ${prefix}`,
        ).toEqual([]);
      }
    });
  }

  /** Repairs the receivers, does what the status advises, and expects the wanted messages to arrive. */
  async expectAfterRepair(behaviour: Behaviour, isWanted: (text: string) => boolean): Promise<void> {
    const { acknowledged, target, workers } = this.parties;
    const texts = [...acknowledged].filter(isWanted);
    target.behaviour = workers.behaviour = behaviour;
    await eventually(async () => {
      for (const { name } of (await site.ask('GET /api/v1/bridges')).leftovers ?? [])
        await site.ask(`POST /api/v1/bridges/${name}/hand-over`, { to: this.sink });
      for (const source of await deadLetterSources('')) {
        if (!(await deadLettersOf(source)).some(isWanted)) continue;
        await site.ask('POST /api/v1/dead-letters/resend', {
          source,
          to: source.startsWith('queue/') ? undefined : this.sink,
        });
      }
      const missing = [target, workers].map(({ delivered }) => texts.filter(text => !delivered.has(text)));
      expect(missing, 'missing at the target, and at the workers').toEqual([[], []]);
    });
  }

  async end(): Promise<void> {
    await this.parties.end();
    await site.reload({});
    await eventually(async () => {
      const { items } = await site.ask('GET /api/v1/clients?prefix=$bridge/');
      for (const { clientId } of items)
        await site.ask(`DELETE /api/v1/clients/${encodeURIComponent(clientId)}/session`);
      expect(items).toEqual([]);
    });
  }
}

async function deadLetterSources(prefix: string): Promise<string[]> {
  const items: { source: string }[] = (await site.ask('GET /api/v1/dead-letters')).items;
  return items.map(({ source }) => source).filter(source => source.startsWith(prefix));
}

function deadLettersOf(source: string): Promise<string[]> {
  return site.payloads(`/api/v1/dead-letters/messages?source=${source}&`);
}

/** Returns the waiting messages and then the dead letters of the sinks or queues whose names begin with `prefix`. */
async function keptBy(prefix: string): Promise<string[]> {
  const kept: string[] = [];
  for (const { clientId } of (await site.ask(`GET /api/v1/clients?prefix=$bridge/${prefix}`)).items)
    kept.push(...(await site.payloads(`/api/v1/clients/${encodeURIComponent(clientId)}/queue?`)));
  for (const source of await deadLetterSources(prefix)) kept.push(...(await deadLettersOf(source)));
  return kept;
}

for (let number = 0; number < HISTORIES; number++) {
  const random = randomFor(`events ${number}`);
  // The first history has each event once.
  const events = number === 0 ? EVENTS : Array.from({ length: 3 }, () => random.pick(EVENTS));
  it(`history ${number}: no message is lost by ${events.join(', ')}`, { timeout: HUNG_MS }, async () => {
    const history = new History(`history${number}`);
    onTestFinished(() => history.end());
    await history.begin();
    await history.misbehave();
    for (const event of events) {
      await history[event]();
      await history.misbehave();
      await history.expectNoLoss();
    }
    await history.expectAfterRepair('refuses some', text => !isBad(text));
    history.parties.isPaused = true;
    await history.expectAfterRepair('takes all', () => true);
    console.log(`history ${number}: ${history.parties.acknowledged.size} messages`);
  });
}
