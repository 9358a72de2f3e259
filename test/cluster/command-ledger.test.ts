/** A ledger of commands to sleeping devices: each state in a timeline is right, or unknown within a reported gap. */
import { describe, expect, it } from 'vitest';
import type { Command, EventPage } from '../../src/integrations/archive/timeline.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { connect, sleep, type TestClient } from '../support/e2e/client/client.js';
import {
  BACKEND,
  ClusterHost,
  expectReplicated,
  expectWhole,
  FRONTEND,
  startAll,
  stopAfterAll,
} from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { randomFor } from '../support/seed.js';
import { recordingSince } from '../support/unit/integrations/archive/traffic.js';

const SETTINGS = {
  'threads.mqtt': 1,
  'archive.filters': '$SYS/brokers/#',
  'events.deliveryTopics': 'down/#',
};

interface Line {
  readonly device: string;
  readonly expires: boolean;
  readonly sentAtMs: number;
  isAccepted?: true;
  isReceived?: true;
  /** The broker has read a `confirmed` acknowledgement, because it has answered a later PINGREQ. */
  acknowledgement?: 'sent' | 'confirmed';
  mayHaveEnded?: true;
}

class Fleet {
  /** The commands by their topics. */
  readonly ledger = new Map<string, Line>();
  readonly devices: readonly string[];
  /** The nodes to which clients connect. */
  serving: readonly ClusterHost[];
  private readonly random = randomFor('command ledger');

  constructor(hosts: readonly ClusterHost[], devices: number) {
    this.serving = hosts;
    this.devices = Array.from({ length: devices }, (_, at) => `tracker-${at}`);
  }

  private pick(count: number): number {
    return this.random.u32() % count;
  }

  get broker() {
    return this.serving[this.pick(this.serving.length)].broker;
  }

  /** Returns the topics of the commands that the device has received. */
  async wake(clientId: string, mood: 'works' | 'hangs' | 'is reset'): Promise<string[]> {
    const isV5 = this.devices.indexOf(clientId) % 2 === 0;
    if (mood === 'is reset') {
      const end = () => {
        for (const line of this.ledger.values()) if (line.device === clientId) line.mayHaveEnded = true;
      };
      end();
      await (await connect(this.broker, { version: 4, clientId }).finally(end)).disconnect();
    }
    const options = isV5 ? ({ version: 5, expiry: 3600 } as const) : ({ version: 4 } as const);
    const device = await connect(this.broker, { clientId, clean: false, ...options });
    if (!device.connack.sessionPresent || mood === 'is reset')
      await device.subscribe(`down/${clientId}/#`, { qos: 1 });
    const lines: Line[] = [];
    const topics: string[] = [];
    // The answer follows the resumed queue.
    await device.ping();
    while (device.unread.some(({ cmd }) => cmd === 'publish')) {
      const packet = await device.expect('publish');
      const line = this.ledger.get(packet.topic)!;
      line.isReceived = true;
      topics.push(packet.topic);
      if (mood === 'hangs') continue;
      line.acknowledgement ??= 'sent';
      lines.push(line);
      await device.acknowledge(packet);
    }
    await device.ping();
    for (const line of lines) line.acknowledgement = 'confirmed';
    if (mood === 'hangs') await device.hangUp();
    else await device.disconnect();
    return topics;
  }

  /** Sends each device two commands, of which one expires in a second, and then wakes some of them. */
  async round(): Promise<void> {
    const backend = await connect(this.broker, { version: 5 });
    for (const device of this.devices)
      for (const expires of [false, true]) {
        const topic = `down/${device}/${this.ledger.size}`;
        const line: Line = { device, expires, sentAtMs: Date.now() };
        this.ledger.set(topic, line);
        const properties = expires ? { messageExpiryInterval: 1 } : {};
        if ((await backend.publish(topic, 'open', { qos: 1, properties })) === 0) line.isAccepted = true;
      }
    await backend.disconnect();
    const moods = ['works', 'hangs', 'is reset', undefined, undefined] as const;
    const first = this.pick(moods.length);
    const wakes = this.devices.map((device, at) => {
      const mood = moods[(first + at) % moods.length];
      return mood && this.wake(device, mood);
    });
    for (const result of await Promise.allSettled(wakes))
      if (result.status === 'rejected') throw result.reason;
  }

  /** Runs rounds, which may fail, until the disturbance has ended. */
  async during(disturbance: () => Promise<unknown>): Promise<void> {
    let isOver = false;
    const ended = disturbance().finally(() => (isOver = true));
    for (let rounds = 0; rounds < 4 && !isOver; rounds++) await this.round().catch(() => sleep(200));
    await ended;
  }

  /** Checks the timelines once all expiries are reported, and returns the commands by their topics. */
  check(): Promise<Map<string, Command>> {
    const api = new ApiClient(this.serving[0].broker);
    return eventually(async () => {
      const shown = new Map<string, Command>();
      const faults: string[] = [];
      for (const device of this.devices) {
        const page: EventPage = (await api.send(`GET /api/v1/archive/timeline?clientId=${device}&limit=1000`))
          .body;
        expect([page.cursor, page.missing]).toEqual([undefined, []]);
        for (const entry of page.items) if (entry.kind === 'command') shown.set(entry.topic, entry);
        for (const [topic, line] of this.ledger)
          if (line.device === device && !isRight(line, shown.get(topic), page))
            faults.push(JSON.stringify({ topic, line, shown: shown.get(topic) }));
      }
      expect(faults).toEqual([]);
      return shown;
    });
  }
}

function isRight(line: Line, command: Command | undefined, { gaps }: EventPage): boolean {
  const losses = gaps.filter(({ reason, toMs }) => reason === 'crash' && toMs >= line.sentAtMs);
  switch (command?.state) {
    case undefined:
      return !line.isAccepted || losses.length > 0;
    case 'unknown':
      return command.gaps!.some(({ reason }) => reason === 'crash');
    case 'delivered':
      return line.acknowledgement !== undefined;
    case 'waiting':
      // A crash can lose an acknowledgement, and the command is then sent again. The test's end checks that.
      return line.acknowledgement !== 'confirmed' || losses.length > 0;
    case 'undelivered':
      if (command.reason === 'expired') return line.expires && !line.isReceived;
      return (
        command.reason === 'session_gone' &&
        line.mayHaveEnded === true &&
        line.acknowledgement !== 'confirmed'
      );
  }
}

function countsOf(shown: ReadonlyMap<string, Command>): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { state, reason = state } of shown.values()) counts[reason] = (counts[reason] ?? 0) + 1;
  return counts;
}

describe('a ledger of commands', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  async function start(sets: readonly object[], devices: number): Promise<Fleet> {
    for (const { broker } of hosts.splice(0)) {
      await broker.stop();
      broker.removeFiles();
    }
    for (const [at, set] of sets.entries())
      hosts.push(await ClusterHost.make('abcd'[at], hosts[0], { ...SETTINGS, ...set }));
    await startAll(hosts);
    await expectWhole(hosts);
    const fleet = new Fleet(
      hosts.filter((_, at) => sets[at] !== BACKEND),
      devices,
    );
    await recordingSince(new ApiClient(fleet.serving[0].broker), hosts.length);
    for (const device of fleet.devices) await fleet.wake(device, 'works');
    return fleet;
  }

  /** A command that has expired unsent must be reported although its device sleeps on. */
  async function expectAllStates(fleet: Fleet): Promise<void> {
    for (let left = 2; left > 0; left--) await fleet.round();
    await eventually(async () =>
      expect(Object.keys(countsOf(await fleet.check())).sort()).toEqual([
        'delivered',
        'expired',
        'session_gone',
        'waiting',
      ]),
    );
  }

  async function interrupt(fleet: Fleet, host: ClusterHost, end: () => Promise<unknown>): Promise<void> {
    await fleet.during(async () => {
      await sleep(50);
      fleet.serving = hosts.filter(other => other !== host);
      await end();
      await host.broker.launch();
    });
    fleet.serving = hosts;
    await expectWhole(hosts);
    await expectReplicated(hosts);
  }

  async function run(devices: number, restarts: number, kills: number): Promise<void> {
    const fleet = await start([{}, {}, {}], devices);
    await expectReplicated(hosts);
    await expectAllStates(fleet);
    for (const host of hosts.slice(0, restarts)) await interrupt(fleet, host, () => host.broker.stop());
    expect(countsOf(await fleet.check()).unknown).toBeUndefined();
    for (const host of hosts.slice(0, kills)) await interrupt(fleet, host, () => host.broker.kill9());
    const shown = await fleet.check();
    console.info(`${fleet.ledger.size} commands`, countsOf(shown));
    const received: string[] = [];
    for (const device of fleet.devices) received.push(...(await fleet.wake(device, 'works')));
    const waiting = [...shown].filter(
      ([topic, { state }]) => state === 'waiting' && !fleet.ledger.get(topic)!.expires,
    );
    expect(received).toEqual(expect.arrayContaining(waiting.map(([topic]) => topic)));
    await eventually(async () => expect(countsOf(await fleet.check()).waiting).toBeUndefined());
  }

  it('tells a backend every fate, through its own restarts and a rolling restart', {
    tags: 'long',
  }, async () => {
    const fleet = await start(Array(3).fill({ 'events.sys': true }), 5);
    await expectReplicated(hosts);
    const fates = new Map<string, Set<string>>();
    const resume = () =>
      connect(fleet.broker, { version: 5, clientId: 'ledger', clean: false, expiry: 3600 });
    const read = async (backend: TestClient) => {
      await backend.ping();
      while (backend.unread.some(({ cmd }) => cmd === 'publish')) {
        const packet = await backend.expect('publish');
        const { topic, event, reason = event } = JSON.parse(String(packet.payload));
        fates.set(topic, (fates.get(topic) ?? new Set<string>()).add(reason));
        await backend.acknowledge(packet);
      }
      await backend.disconnect();
    };
    const first = await resume();
    await first.subscribe('$SYS/brokers/#', { qos: 1 });
    await first.disconnect();
    await fleet.round();
    for (const host of hosts) {
      await interrupt(fleet, host, () => host.broker.stop());
      await read(await resume());
    }
    for (const device of fleet.devices) await fleet.wake(device, 'works');
    await eventually(async () => {
      await read(await resume());
      const isKnown = ([topic, { isAccepted, acknowledgement }]: [string, Line]) =>
        acknowledgement === 'confirmed'
          ? fates.get(topic)?.has('delivered')
          : !isAccepted || fates.has(topic);
      expect([...fleet.ledger].filter(line => !isKnown(line))).toEqual([]);
    });
    for (const [topic, line] of fleet.ledger)
      for (const fate of fates.get(topic) ?? []) {
        const mayBe = {
          delivered: line.acknowledgement,
          expired: line.expires,
          session_gone: line.mayHaveEnded,
        };
        expect(Reflect.get(mayBe, fate), `${fate}: ${JSON.stringify(line)}`).toBeTruthy();
      }
  });

  it('holds through a kill', () => run(5, 0, 1));

  it('holds through a rolling restart and a kill of each node', { tags: 'long' }, () => run(30, 3, 3));

  it('holds if the queues are on a node without clients, which crashes', { tags: 'long' }, async () => {
    const fleet = await start([BACKEND, FRONTEND], 5);
    const [store, front] = hosts.map(({ broker }) => broker);
    const read = async (query: string) =>
      (await new ApiClient(front).send(`GET /api/v1/archive/${query}&fromMs=${beganMs}`)).body;
    const timeline = (): Promise<EventPage> => read(`timeline?clientId=${fleet.devices[0]}`);
    const beganMs = Date.now();
    await expectAllStates(fleet);

    // The event of this expiry arises while no node serves clients.
    const backend = await connect(front, { version: 5 });
    const topic = `down/${fleet.devices[0]}/unattended`;
    await backend.publish(topic, 'x', { qos: 1, properties: { messageExpiryInterval: 2 } });
    await front.stop();
    await sleep(4000);
    await front.launch();
    await eventually(async () =>
      expect((await timeline()).items).toContainEqual(expect.objectContaining({ topic, reason: 'expired' })),
    );

    await store.stop();
    const gapsOfStore = async (query?: string) =>
      ((query ? await read(query) : await timeline()) as EventPage).gaps
        .filter(({ nodes }) => nodes.includes('a'))
        .map(({ reason }) => reason);
    await eventually(async () => expect(await gapsOfStore()).toContain('node-left'));
    await store.launch();
    await expectWhole(hosts);
    await eventually(async () => expect(await gapsOfStore()).toEqual([]));

    await fleet.during(async () => {
      await sleep(50);
      await store.kill9();
      await store.launch();
    });
    await expectWhole(hosts);
    await eventually(async () => expect(await gapsOfStore()).toEqual(['crash']));
    await fleet.check();
    expect(await gapsOfStore('messages?filter=%23')).toEqual([]);
  });
});
