/** Devices that report to an `$oshare` group whose members restart, on simulated or real nodes. */
import { expect } from 'vitest';
import { type ConnectOptions, connect, type Received, type TestClient } from '../e2e/client/client.js';
import type { AnyTarget } from '../e2e/client/wire.js';
import type { TestClock } from '../e2e/clock.js';
import type { SeededRandom } from '../sim/random.js';

export interface PoolSite {
  readonly clock: TestClock;
  readonly size: number;
  targetAt(node: number): AnyTarget;
  /** Kills a node. The result starts it again, and waits until the cluster is whole. */
  kill(node: number): Promise<() => Promise<void>>;
}

/** A range that is split at `m` has two of them. */
const MEMBERS = ['a-backend', 'c-backend', 'p-backend', 'x-backend'];
const GROUP = '$oshare/ingest/fleet/#';
const DEVICES = 16;
const WAIT_MS_MAX = 120_000;

/** A client that connects to any living node whenever it is wanted and has no connection. */
class Roamer {
  isWanted = true;
  client: TestClient | undefined;
  private readonly pool: OrderedPool;
  private readonly options: ConnectOptions;

  constructor(pool: OrderedPool, options: ConnectOptions) {
    this.pool = pool;
    this.options = options;
  }

  get isConnected(): boolean {
    return this.client !== undefined && this.client.closed === undefined;
  }

  async run(onConnected: (client: TestClient) => void, onPacket: (packet: Received) => void): Promise<void> {
    const { pool } = this;
    for (; !pool.hasEnded; await pool.site.clock.sleep(100)) {
      if (!this.isWanted || this.isConnected) continue;
      const client = await connect(pool.anyTarget(), this.options).catch(() => undefined);
      if (client === undefined) continue;
      this.client = client;
      client.handler = onPacket;
      onConnected(client);
      for (const packet of client.unread.splice(0)) onPacket(packet);
    }
  }

  leave(): void {
    this.isWanted = false;
    this.client?.drop();
  }
}

export class OrderedPool {
  readonly site: PoolSite;
  hasEnded = false;
  private readonly random: SeededRandom;
  private readonly living: Set<number>;
  private readonly members: Roamer[] = [];
  private readonly loops: Promise<void>[] = [];
  private isPublishing = true;
  /** By device: the number of its last message, that of its last first delivery, and the members that got any. */
  private readonly sent = new Array<number>(DEVICES).fill(0);
  private readonly delivered = new Array<number>(DEVICES).fill(0);
  private readonly receivers = this.sent.map(() => new Set<string>());
  private readonly faults: string[] = [];

  constructor(site: PoolSite, random: SeededRandom) {
    this.site = site;
    this.random = random;
    this.living = new Set(Array.from({ length: site.size }, (_, node) => node));
  }

  anyTarget(): AnyTarget {
    return this.site.targetAt(this.random.pick([...this.living]));
  }

  /** Plays each kind of restart in a drawn order. No member stays away much longer than `awayMsMax`. */
  async play(awayMsMax: number): Promise<void> {
    const { random } = this;
    try {
      for (const clientId of MEMBERS) await this.addMember(clientId);
      for (let device = 0; device < DEVICES; device++) this.addDevice(device);
      const pause = () => this.site.clock.sleep(random.between(0, awayMsMax / 2));
      const restarts = [this.restartTogether, this.restartInTurn, this.killNode];
      for (const restart of random.sample(restarts, restarts.length)) await restart.call(this, pause);
      this.isPublishing = false;
      await this.until('all messages have arrived', () => `${this.delivered}` === `${this.sent}`);
    } finally {
      this.hasEnded = true;
      await Promise.all(this.loops);
    }
    expect(this.faults.slice(0, 5)).toEqual([]);
    expect(this.receivers.map(({ size }) => size)).toEqual(this.sent.map(() => 1));
    expect(new Set(this.receivers.flatMap(ids => [...ids])).size).toBe(MEMBERS.length);
  }

  private async until(what: string, isTrue: () => boolean): Promise<void> {
    const { clock } = this.site;
    for (const startMs = clock.now(); !isTrue(); await clock.sleep(100))
      if (clock.now() - startMs > WAIT_MS_MAX) throw new Error(`not true: ${what}; ${this.faults[0] ?? ''}`);
  }

  // -- Restarts ------------------------------------------------------------------------------------------------

  /** One member returns early, and the others later. */
  private async restartTogether(pause: () => Promise<void>): Promise<void> {
    for (const member of this.members) member.leave();
    await pause();
    await this.bringBack([this.random.pick(this.members)]);
    await pause();
    await this.bringBack(this.members);
  }

  private async restartInTurn(pause: () => Promise<void>): Promise<void> {
    for (const member of this.members) {
      member.leave();
      await pause();
      await this.bringBack([member]);
    }
  }

  /** The clients of the node move to others, and one member is away meanwhile. */
  private async killNode(pause: () => Promise<void>): Promise<void> {
    const node = this.random.below(this.site.size);
    this.living.delete(node);
    this.random.pick(this.members).leave();
    const start = await this.site.kill(node);
    await pause();
    await this.bringBack(this.members);
    await start();
    this.living.add(node);
  }

  private async bringBack(members: readonly Roamer[]): Promise<void> {
    for (const member of members) member.isWanted = true;
    await this.until('the members are back', () => members.every(({ isConnected }) => isConnected));
  }

  // -- Clients -------------------------------------------------------------------------------------------------

  /** Adds a member that acknowledges slowly, so that its backlog lasts. */
  private async addMember(clientId: string): Promise<void> {
    const options: ConnectOptions = {
      version: 5,
      clientId,
      clean: false,
      expiry: 3600,
      properties: { receiveMaximum: 10 },
    };
    const first = await connect(this.anyTarget(), options);
    expect(await first.subscribe(GROUP, { qos: 1 })).toEqual([1]);
    await first.disconnect();
    const member = new Roamer(this, options);
    const onPacket = (packet: Received) => {
      if (packet.cmd !== 'publish') return;
      const client = member.client!;
      this.onDelivered(clientId, Number(packet.topic.split('/')[1]), Number(packet.payload));
      const acknowledge = () => client.closed ?? client.send({ cmd: 'puback', messageId: packet.messageId! });
      this.site.clock.after(50, acknowledge);
    };
    this.members.push(member);
    this.loops.push(member.run(() => undefined, onPacket));
    await this.bringBack([member]);
  }

  private onDelivered(member: string, device: number, number: number): void {
    const last = this.delivered[device]!;
    this.receivers[device]!.add(member);
    if (number > last + 1) this.faults.push(`${member} got ${number} of device ${device} after ${last}`);
    this.delivered[device] = Math.max(last, number);
  }

  /** Adds a clean or persistent device that publishes single messages and batches, and repeats the unacknowledged ones. */
  private addDevice(device: number): void {
    const random = this.random.fork(`device ${device}`);
    const [clean, qos] = [device % 2 === 0, device % 4 === 3 ? 2 : 1] as const;
    const topic = `fleet/${device}`;
    const roamer = new Roamer(this, { version: 4, clientId: `device-${device}`, clean });
    /** The unfinished messages by their packet id, which is their number, and whether they have had their PUBREC. */
    const open = new Map<number, boolean>();
    const encode = (client: TestClient, messageId: number, dup: boolean) =>
      client.encode(
        open.get(messageId)
          ? { cmd: 'pubrel', messageId }
          : { cmd: 'publish', topic, payload: `${messageId}`, qos, messageId, dup, retain: false },
      );
    const send = (client: TestClient, ids: number[], dup = false) =>
      ids.length > 0 && client.sendBytes(Buffer.concat(ids.map(id => encode(client, id, dup))));
    const onPacket = ({ cmd, messageId }: Received) => {
      if (cmd !== 'pubrec') return void open.delete(messageId!);
      open.set(messageId!, true);
      send(roamer.client!, [messageId!]);
    };
    const publish = async () => {
      for (; this.isPublishing && !this.hasEnded; await this.site.clock.sleep(random.between(20, 1000))) {
        if (!roamer.isConnected || open.size > 10) continue;
        const ids = Array.from({ length: random.pick([1, 1, 1, 5]) }, () => ++this.sent[device]!);
        for (const id of ids) open.set(id, false);
        send(roamer.client!, ids);
      }
    };
    this.loops.push(
      roamer.run(client => send(client, [...open.keys()], true), onPacket),
      publish(),
    );
  }
}
