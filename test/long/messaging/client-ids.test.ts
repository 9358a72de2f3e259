/**
 * Clients on all three nodes fight over the same client ids. Each id keeps one connection and its session.
 *
 * `SHOALMQ_FIGHTERS=1000 SHOALMQ_FIGHT_MS=60000` makes a long run.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { LmdbEngine } from '../../../src/storage/kv/io/lmdb-engine.js';
import { SERVICE } from '../../../src/storage/kv/keys.js';
import {
  type ConnectOptions,
  connect,
  open,
  type Received,
  type TestClient,
  unique,
} from '../../support/e2e/client/client.js';
import { type ClusterHost, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

/** The number of client ids. */
const FIGHTERS = Number(process.env.SHOALMQ_FIGHTERS ?? 200);
const FIGHT_MS = Number(process.env.SHOALMQ_FIGHT_MS ?? 5_000);
/** The fight over stored sessions pauses after each of this many rounds. */
const ROUNDS = 4;
const PUBLISHED_TOGETHER = 8;
const SERVER_UNAVAILABLE = 0x88;
const SERVER_BUSY = 0x89;

const hosts = useCluster();

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at]!.broker, { version: 5, ...options });
}

/** Of two CONNECTs that race closely, even the later one may lose, and its client must then connect again (guarantees.md). */
function asksToReconnect(packet: Received): boolean {
  if (packet.cmd === 'connack') return packet.reasonCode === SERVER_UNAVAILABLE;
  return packet.cmd === 'disconnect' && packet.reasonCode === SERVER_BUSY;
}

describe('ids that are fought over from all nodes', () => {
  it('have one connection each when the fight is over', async () => {
    const untilMs = performance.now() + FIGHT_MS;
    const ids = Array.from({ length: FIGHTERS }, () => unique('fighter'));
    const all = new Map(ids.map(clientId => [clientId, [] as TestClient[]]));
    let connects = 0;
    const latest = new Map(ids.map(clientId => [clientId, [] as TestClient[]]));
    const enter = async (clientId: string, at: number) => {
      const fighter = await open(hosts[at]!.broker, { version: 5 });
      all.get(clientId)!.push(fighter);
      latest.get(clientId)![at] = fighter;
      fighter.sendConnect({ clientId });
      connects++;
      return fighter;
    };
    const fight = async (clientId: string, at: number) => {
      while (performance.now() < untilMs) {
        const fighter = await enter(clientId, at);
        await fighter.ended(Math.max(1, untilMs - performance.now())).catch(() => undefined);
      }
    };
    await Promise.all(ids.flatMap(clientId => hosts.map((_, at) => fight(clientId, at))));
    const openCount = (clientId: string) =>
      all.get(clientId)!.filter(({ closed }) => closed === undefined).length;
    await eventually(async () => {
      for (const clientId of ids) {
        const at = latest.get(clientId)!.findIndex(({ unread }) => unread.some(asksToReconnect));
        if (at >= 0 && openCount(clientId) === 0) await enter(clientId, at);
      }
      expect(ids.map(openCount)).toEqual(ids.map(() => 1));
      const unanswered = [...latest.values()]
        .flat()
        .filter(one => one.closed === undefined && one.unread.length === 0);
      expect(unanswered.length, 'connections without a CONNACK').toBe(0);
    });
    // An id must not lose its last connection to a kick that is still in flight.
    await Promise.all(
      [...all.values()]
        .flat()
        .filter(({ closed }) => closed === undefined)
        .map(client => client.ping()),
    );
    expect(connects).toBeGreaterThan(3 * FIGHTERS);
  });
});

function residentMegabytes({ broker }: ClusterHost): number {
  const [, kilobytes] = /^VmRSS:\s+(\d+)/m.exec(readFileSync(`/proc/${broker.process!.pid}/status`, 'utf8'))!;
  return Math.round(Number(kilobytes) / 1024);
}

/** Counts the keys of the sessions service on the disk of a stopped node. */
function entries({ dataDir }: ClusterHost): number {
  const path = join(dataDir, 'ranges');
  const engine = new LmdbEngine({ path, durability: 'flush' });
  let count = 0;
  engine.scan(Uint8Array.of(SERVICE.SESSIONS), Uint8Array.of(SERVICE.SESSIONS + 1), () => ++count > 0);
  engine.close();
  return count;
}

/** A stored session that clients on all nodes fight over, with the messages that any of its connections received. */
class Contested {
  readonly clientId = unique('session');
  readonly options = { version: 5, clientId: this.clientId, clean: false, expiry: 3600 } as const;
  readonly received = new Set<string>();
  readonly acknowledged: string[] = [];
  private readonly connections: (TestClient | undefined)[] = [];
  private readonly askedToReconnect = new WeakSet<TestClient>();
  connects = 0;
  /** The number of CONNACKs that reported no session. */
  lost = 0;

  async subscribe(): Promise<void> {
    const first = await connect(hosts[0]!.broker, this.options);
    await first.subscribe(this.clientId, { qos: 1 });
    await first.disconnect();
  }

  async fight(at: number, untilMs: number): Promise<void> {
    while (performance.now() < untilMs) {
      const connection = await this.enter(at);
      await connection.ended(Math.max(1, untilMs - performance.now())).catch(() => undefined);
    }
  }

  async reconnectIfAsked(): Promise<void> {
    const at = this.connections.findIndex(one => one !== undefined && this.askedToReconnect.has(one));
    if (at >= 0 && this.openConnections === 0) await this.enter(at);
  }

  private async enter(at: number): Promise<TestClient> {
    const connection = await open(hosts[at]!.broker, { version: 5 });
    this.connections[at] = connection;
    connection.handler = packet => this.take(connection, packet);
    connection.sendConnect(this.options);
    this.connects++;
    return connection;
  }

  private take(connection: TestClient, packet: Received): void {
    if (packet.cmd === 'connack' && packet.reasonCode === 0 && !packet.sessionPresent) this.lost++;
    if (asksToReconnect(packet)) this.askedToReconnect.add(connection);
    if (packet.cmd !== 'publish') return;
    this.received.add(packet.payload.toString());
    connection.send({ cmd: 'puback', messageId: packet.messageId! });
  }

  get openConnections(): number {
    return this.connections.filter(one => one !== undefined && one.closed === undefined).length;
  }

  get missing(): string[] {
    return this.acknowledged.filter(payload => !this.received.has(payload));
  }

  /** Ends the session with a clean start. */
  async leave(): Promise<void> {
    await (await connect(hosts[1]!.broker, { version: 5, clientId: this.clientId })).disconnect();
  }
}

describe('stored sessions that are fought over from all nodes', () => {
  const sessions = Array.from({ length: FIGHTERS }, () => new Contested());
  const total = (of: (session: Contested) => number) =>
    sessions.reduce((sum, session) => sum + of(session), 0);
  const sum = async (name: string) => {
    const values = await Promise.all(hosts.map(({ broker }) => broker.metric(name)));
    return values.reduce((all, value) => all + value, 0);
  };
  let published = 0;

  /** Publishes to the sessions in turn, with several messages in flight. */
  async function publish(publisher: TestClient, untilMs: number): Promise<void> {
    const waiting = new Map<number, (reasonCode: number) => void>();
    publisher.handler = packet => {
      if (packet.cmd === 'puback') waiting.get(packet.messageId!)!(packet.reasonCode ?? 0);
    };
    const one = async () => {
      while (performance.now() < untilMs) {
        const session = sessions[published % sessions.length]!;
        const payload = `${++published}`;
        const messageId = publisher.post(session.clientId, payload, { qos: 1 });
        const reasonCode = await new Promise<number>(resolve => waiting.set(messageId, resolve));
        if (reasonCode < 0x80) session.acknowledged.push(payload);
      }
    };
    await Promise.all(Array.from({ length: PUBLISHED_TOGETHER }, one));
  }

  it('have one connection each at every quiet moment, and every message', async () => {
    await Promise.all(sessions.map(session => session.subscribe()));
    const publishers = await Promise.all(hosts.map((_, at) => client(at)));
    for (let round = 1; round <= ROUNDS; round++) {
      const untilMs = performance.now() + FIGHT_MS / ROUNDS;
      const fights = sessions.flatMap(session => hosts.map((_, at) => session.fight(at, untilMs)));
      await Promise.all([...fights, ...publishers.map(publisher => publish(publisher, untilMs))]);
      await eventually(async () => {
        await Promise.all(sessions.map(session => session.reconnectIfAsked()));
        expect(sessions.map(({ openConnections }) => openConnections)).toEqual(sessions.map(() => 1));
        expect(sessions.flatMap(({ missing }) => missing)).toEqual([]);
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
    await Promise.all(sessions.map(session => session.leave()));
    await eventually(async () => {
      expect([await sum('shoalmq_sessions'), await sum('shoalmq_queued_messages')]).toEqual([0, 0]);
    });
    await Promise.all(hosts.map(({ broker }) => broker.stop()));
    expect(hosts.map(entries)).toEqual(hosts.map(() => 0));
  });
});
