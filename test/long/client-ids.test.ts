/** Three nodes: a client id has one connection among them all, and its session where the client is. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { LmdbEngine } from '../../src/kv/io/lmdb-engine.js';
import { SERVICE } from '../../src/kv/keys.js';
import {
  type ConnectOptions,
  connect,
  open,
  type Received,
  sleep,
  type TestClient,
  unique,
} from '../e2e/client/client.js';
import { type ClusterHost, eventually, NEWS_MS, useCluster } from '../e2e/cluster-host.js';

const TAKEN_OVER = 0x8e;
/** Of the fight: ids, and how long it lasts. */
const FIGHTERS = Number(process.env.SHOALMQ_FIGHTERS ?? 200);
const FIGHT_MS = Number(process.env.SHOALMQ_FIGHT_MS ?? 5_000);
/** Parts of the fight over stored sessions; all is quiet after each. */
const ROUNDS = 4;
const QUIET_MS_MAX = 30_000;
const PUBLISHED_TOGETHER = 8;

const hosts = useCluster();

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at]!.broker, { version: 5, ...options });
}

// The servers of the directory are known a moment later than the nodes.
beforeAll(async () => {
  await eventually(NEWS_MS, async () => {
    const clientId = unique('first');
    const first = await client(0, { clientId });
    await client(1, { clientId });
    await first.ended(500);
  });
});

describe('a client that comes to another node', () => {
  it('takes its id with it: the old connection is closed first [MQTT-3.1.4-3]', async () => {
    // Which node keeps an id depends on it, so there are several.
    for (let trial = 0; trial < 12; trial++) {
      const clientId = unique('roamer');
      const old = await client(trial % 3, { clientId });
      await client((trial + 1) % 3, { clientId });
      await old.expectRefused(TAKEN_OVER, 1_000);
    }
  });

  it('finds its will published, and what it says after that stands', async () => {
    for (let trial = 0; trial < 6; trial++) {
      const clientId = unique('device');
      const watcher = await client(trial % 3);
      await watcher.subscribe(`${clientId}/#`, { qos: 1 });
      const will = {
        topic: `${clientId}/state`,
        payload: Buffer.from('offline'),
        qos: 1 as const,
        retain: false,
      };
      await client(trial % 3, { clientId, will });
      await client((trial + 1) % 3, { clientId });
      await watcher.receive({ topic: `${clientId}/state` }, 1_000);
    }
  });

  it('finds its session there, whether it was still connected or not', async () => {
    for (const wasConnected of [true, false]) {
      const clientId = unique('keeper');
      const options = { clientId, clean: false, expiry: 600 };
      const first = await client(0, options);
      await first.subscribe(`${clientId}/#`, { qos: 1 });
      if (!wasConnected) await first.disconnect();
      const second = await client(1, options);
      expect(second.connack.sessionPresent).toBe(true);
      await (await client(2)).publish(`${clientId}/job`, 'x', { qos: 1 });
      await second.receive({ payload: 'x' });
      await second.disconnect();
      expect((await client(0, { clientId })).connack.sessionPresent).toBe(false);
      const last = await client(1, options);
      expect(last.connack.sessionPresent).toBe(false);
      await last.disconnect(0, { sessionExpiryInterval: 0 });
    }
  });
});

describe('ids that are fought over from all nodes', () => {
  it('have one connection each when the fight is over', async () => {
    const untilMs = performance.now() + FIGHT_MS;
    const ids = Array.from({ length: FIGHTERS }, () => unique('fighter'));
    const all = new Map(ids.map(clientId => [clientId, [] as TestClient[]]));
    let connects = 0;
    const fight = async (clientId: string, at: number) => {
      while (performance.now() < untilMs) {
        const fighter = await open(hosts[at]!.broker, { version: 5 });
        all.get(clientId)!.push(fighter);
        fighter.sendConnect({ clientId });
        connects++;
        await fighter.ended(Math.max(1, untilMs - performance.now())).catch(() => undefined);
      }
    };
    await Promise.all(ids.flatMap(clientId => hosts.map((_, at) => fight(clientId, at))));
    await sleep(3_000);
    const living = ids.map(
      clientId => all.get(clientId)!.filter(({ closed }) => closed === undefined).length,
    );
    expect(connects).toBeGreaterThan(3 * FIGHTERS);
    expect(living).toEqual(ids.map(() => 1));
  });
});

function residentMegabytes({ broker }: ClusterHost): number {
  const [, kilobytes] = /^VmRSS:\s+(\d+)/m.exec(readFileSync(`/proc/${broker.process!.pid}/status`, 'utf8'))!;
  return Math.round(Number(kilobytes) / 1024);
}

/** What a node that is stopped keeps of sessions. */
function entries({ broker }: ClusterHost): number {
  const path = join(String(broker.settings()['node.dataDir']), 'ranges');
  const engine = new LmdbEngine({ path, durability: 'flush' });
  let count = 0;
  engine.scan(Uint8Array.of(SERVICE.SESSIONS), Uint8Array.of(SERVICE.SESSIONS + 1), () => ++count > 0);
  engine.close();
  return count;
}

/** A client id with a stored session that all nodes fight over, and what came to it on any of its connections. */
class Keeper {
  readonly clientId = unique('keeper');
  readonly options = { version: 5, clientId: this.clientId, clean: false, expiry: 3600 } as const;
  readonly received = new Set<string>();
  readonly acknowledged: string[] = [];
  private readonly connections: (TestClient | undefined)[] = [];
  connects = 0;
  /** Times that the session was not there any more. */
  lost = 0;

  async subscribe(): Promise<void> {
    const first = await connect(hosts[0]!.broker, this.options);
    await first.subscribe(this.clientId, { qos: 1 });
    await first.disconnect();
  }

  async fight(at: number, untilMs: number): Promise<void> {
    while (performance.now() < untilMs) {
      const connection = await open(hosts[at]!.broker, { version: 5 });
      this.connections[at] = connection;
      connection.handler = packet => this.take(connection, packet);
      connection.sendConnect(this.options);
      this.connects++;
      await connection.ended(Math.max(1, untilMs - performance.now())).catch(() => undefined);
    }
  }

  private take(connection: TestClient, packet: Received): void {
    if (packet.cmd === 'connack' && packet.reasonCode === 0 && !packet.sessionPresent) this.lost++;
    if (packet.cmd !== 'publish') return;
    this.received.add(packet.payload.toString());
    connection.send({ cmd: 'puback', messageId: packet.messageId! });
  }

  get living(): number {
    return this.connections.filter(one => one !== undefined && one.closed === undefined).length;
  }

  get missing(): string[] {
    return this.acknowledged.filter(payload => !this.received.has(payload));
  }

  /** The session ends with this. */
  async leave(): Promise<void> {
    await (await connect(hosts[1]!.broker, { version: 5, clientId: this.clientId })).disconnect();
  }
}

describe('stored sessions that are fought over from all nodes', () => {
  const keepers = Array.from({ length: FIGHTERS }, () => new Keeper());
  const total = (of: (keeper: Keeper) => number) => keepers.reduce((sum, keeper) => sum + of(keeper), 0);
  const sum = async (name: string) => {
    const values = await Promise.all(hosts.map(({ broker }) => broker.metric(name)));
    return values.reduce((all, value) => all + value, 0);
  };
  let published = 0;

  /** To one after the other, some at a time. */
  async function publish(publisher: TestClient, untilMs: number): Promise<void> {
    const waiting = new Map<number, (reasonCode: number) => void>();
    publisher.handler = packet => {
      if (packet.cmd === 'puback') waiting.get(packet.messageId!)!(packet.reasonCode ?? 0);
    };
    const one = async () => {
      while (performance.now() < untilMs) {
        const keeper = keepers[published % keepers.length]!;
        const payload = `${++published}`;
        const messageId = publisher.post(keeper.clientId, payload, { qos: 1 });
        const reasonCode = await new Promise<number>(resolve => waiting.set(messageId, resolve));
        if (reasonCode < 0x80) keeper.acknowledged.push(payload);
      }
    };
    await Promise.all(Array.from({ length: PUBLISHED_TOGETHER }, one));
  }

  it('have one connection each at every quiet moment, and every message', async () => {
    await Promise.all(keepers.map(keeper => keeper.subscribe()));
    const publishers = await Promise.all(hosts.map((_, at) => client(at)));
    for (let round = 1; round <= ROUNDS; round++) {
      const untilMs = performance.now() + FIGHT_MS / ROUNDS;
      const fights = keepers.flatMap(keeper => hosts.map((_, at) => keeper.fight(at, untilMs)));
      await Promise.all([...fights, ...publishers.map(publisher => publish(publisher, untilMs))]);
      await eventually(QUIET_MS_MAX, async () => {
        expect(keepers.map(({ living }) => living)).toEqual(keepers.map(() => 1));
        expect(keepers.flatMap(({ missing }) => missing)).toEqual([]);
      });
      const memory = hosts.map(residentMegabytes);
      console.log(
        `${total(({ connects }) => connects)} connects, ${total(({ received }) => received.size)} messages; nodes have ${memory.join(', ')} MB`,
      );
    }
    expect(total(({ connects }) => connects)).toBeGreaterThan(3 * FIGHTERS);
    expect(total(({ acknowledged }) => acknowledged.length)).toBeGreaterThan(0);
    expect(total(({ lost }) => lost)).toBe(0);
  });

  it('leave nothing behind', async () => {
    await Promise.all(keepers.map(keeper => keeper.leave()));
    await eventually(NEWS_MS, async () => {
      expect([await sum('shoalmq_sessions'), await sum('shoalmq_queued_messages')]).toEqual([0, 0]);
    });
    await Promise.all(hosts.map(({ broker }) => broker.stop()));
    expect(hosts.map(entries)).toEqual(hosts.map(() => 0));
  });
});
