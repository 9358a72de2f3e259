/**
 * A kill leaves the page cache, so it cannot show a missing flush. These tests record a real node's writes, flushes and
 * acknowledgements, and open the folders that a power cut could have left at any of them.
 *
 * `SHOALMQ_CASES=10` plays a thousand power cuts.
 */
import { existsSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients, type TestClient } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { HUNG_MS } from '../../support/hung.js';
import { CachedDisk } from '../../support/long/power/cached-disk.js';
import { numbersIn } from '../../support/long/power/messages.js';
import { type DiskEvent, Recording } from '../../support/long/power/recording.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';

const RUNS = 3;
/** A message of this size is too large for the log, so LMDB commits. */
const LARGE_BYTES = 140_000;

const RANGES = 'data/ranges';

const recordings: Recording[] = [];

/**
 * Publishes numbered messages from `first` on, one at a time, until the node dies or `count` are acknowledged. Odd ones
 * are retained, and even ones are queued. Retained messages at QoS 0 between them add unflushed records.
 */
async function publishFrom(client: TestClient, first: number, count: number): Promise<void> {
  const random = randomFor(`messages from ${first}`);
  try {
    for (let number = first; number < first + count; number++) {
      for (let left = random.below(4); left > 0; left--) {
        client.post(`state/${left}`, 'x'.repeat(1 + random.below(5000)), { retain: true });
        await client.ping();
      }
      const payload = `${number}`.padEnd(number % 23 === 11 ? LARGE_BYTES : random.below(6000));
      const retain = number % 2 === 1;
      await client.publish(retain ? `kept/${number}` : 'queued', payload, { qos: 1, retain });
    }
  } catch (error) {
    if (client.closed === undefined) throw error;
  }
}

/** Publishes to the queue until the journal has filled one segment of the log, and has begun the next. */
async function publishBusily(client: TestClient, folder: string): Promise<void> {
  let number = 0;
  await until('the log has two segments', async () => {
    for (let left = 10; left > 0; left--)
      await client.publish('queued', `${number++}`.padEnd(60_000), { qos: 1 });
    return existsSync(join(folder, 'redo.2'));
  });
}

/** Records a node that is killed at the end of each run, and stops in order after the last one. A busy node has one run. */
async function record(durability: string, isBusy = false): Promise<DiskEvent[]> {
  const random = randomFor(`kills with ${durability}`);
  const recording = new Recording();
  const { env, root } = recording;
  recordings.push(recording);
  const broker = new Broker({
    set: {
      'threads.mqtt': 1,
      'threads.apply': 1,
      'storage.durability': durability,
      'node.dataDir': join(root, 'data'),
    },
    env,
  });
  try {
    const runs = isBusy ? 1 : RUNS;
    for (let run = 1; run <= runs; run++) {
      env.RECORDER_EVENTS = `${run === runs ? -1 : 200 + random.below(200)}`;
      await (run === 1 ? broker.start() : broker.launch());
      const away = await connect(broker, { version: 4, clientId: 'away', clean: false });
      await away.subscribe('queued', { qos: 1 });
      await away.disconnect();
      const first = recording.events().filter(({ kind }) => kind === 'puback').length;
      const publisher = await connect(broker, { version: 4 });
      if (isBusy) await publishBusily(publisher, join(root, RANGES));
      else await publishFrom(publisher, first, run === runs ? 30 : 400);
      if (run < runs) await broker.exited;
    }
  } finally {
    cutAllClients();
    await broker.stop();
    broker.removeFiles();
  }
  return recording.events();
}

/** Groups the positions after the first PUBACK by what has just happened, so that rare moments get their share of cuts. */
function momentsOf(events: readonly DiskEvent[]): Map<string, number[]> {
  const moments = new Map<string, number[]>();
  let phase = '';
  for (const [at, { kind, file }] of events.entries()) {
    if (kind === 'puback') phase = 'serving';
    if (phase === '') continue;
    if (kind === 'start') phase = 'replaying';
    if (file !== '' && !file.startsWith(RANGES)) continue;
    const name = `${phase}: ${kind} ${basename(file)}`;
    if (!moments.has(name)) moments.set(name, []);
    moments.get(name)!.push(at);
  }
  return moments;
}

/** Yields the number of acknowledged messages that each of `count` power cuts loses. */
async function* lossesOf(events: readonly DiskEvent[], count: number): AsyncGenerator<number> {
  const random = randomFor('power cuts');
  const moments = [...momentsOf(events).values()];
  const serving = events.flatMap(({ kind }, at) => (kind === 'puback' ? [at - 3, at - 2, at] : [])).slice(2);
  const cuts = Array.from({ length: count }, (_, at) =>
    random.pick(at % 2 === 0 ? serving : moments[(at >> 1) % moments.length]!),
  );
  const [disk, path] = [new CachedDisk(), recordings[0]!.afterCut];
  let acknowledged = 0;
  let next = 0;
  for (const cut of cuts.sort((one, other) => one - other)) {
    for (; next <= cut; next++) {
      disk.apply(events[next]!);
      if (events[next]!.kind === 'puback') acknowledged++;
    }
    disk.writeAfterCut(path, random);
    const numbers = await numbersIn(join(path, RANGES));
    expect(numbers, 'the messages have no gap').toEqual([...numbers.keys()]);
    yield Math.max(0, acknowledged - numbers.length);
  }
}

async function expectNoLoss(events: readonly DiskEvent[], count: number): Promise<void> {
  for await (const lost of lossesOf(events, count)) expect(lost, 'acknowledged and lost').toBe(0);
}

describe.skipIf(lacksProc() || lacksProgram('cc'))(
  'after a power cut',
  { timeout: HUNG_MS + cases(30_000) },
  () => {
    let events: DiskEvent[] = [];

    beforeAll(async () => {
      events = await record('flush');
    });
    afterAll(() => {
      for (const recording of recordings) recording.close();
    });

    it(
      'the database opens with all that was acknowledged, also if the cut hits a commit or a replay',
      SMOKE,
      async () => {
        expect([...momentsOf(events).keys()]).toEqual(
          expect.arrayContaining([
            'serving: write redo.log',
            'serving: write data.mdb',
            'replaying: write data.mdb',
            'replaying: unlink redo.log',
          ]),
        );
        await expectNoLoss(events, cases(100));
      },
    );

    it.each(['redo.log', 'data.mdb', 'ranges'])('that check fails without the flushes of %s', async name => {
      const first = events.findIndex(({ kind }) => kind === 'puback');
      const rest = events.filter(
        ({ kind, file }, at) => at < first || kind !== 'flush' || basename(file) !== name,
      );
      await expect(expectNoLoss(rest, 100)).rejects.toThrow(
        /acknowledged and lost|ranges\/(redo\.log|data\.mdb): /,
      );
    });

    it('the database of a busy node opens with the journal that its segments hold', async () => {
      await expectNoLoss(await record('flush', true), cases(30));
    });

    it('with durability async, the database opens and lacks only its newest messages', async () => {
      let lost = 0;
      for await (const count of lossesOf(await record('async'), cases(30))) lost += count;
      expect(lost).toBeGreaterThan(0);
    });
  },
);
