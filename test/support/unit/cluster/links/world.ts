/**
 * Worker threads of several nodes in one thread: real link sets over connections that are late, split what they carry,
 * break in the middle of it, fall silent on one side, and end at threads that stand still or start again. Each thread
 * numbers what it sends to each node, and each checks what it gets.
 */

import { NONCE_BYTES, PROOF_BYTES } from '../../../../../src/cluster/links/frames.js';
import type { ConnectionHandler, Opener, Prover } from '../../../../../src/cluster/links/greeting.js';
import type { LinkStream } from '../../../../../src/cluster/links/link.js';
import { LinkSet, type LinkSetHandler } from '../../../../../src/cluster/links/links.js';
import { CounterBlock } from '../../../../../src/common/base/metrics.js';
import { HOST_PEER, type HostList, type RemoteHost } from '../../../../../src/common/contract/hosts.js';
import type { SeededRandom } from '../../../sim/random.js';
import { NO_LOG } from '../../storage/kv/store-harness.js';

const TICK_MS = 100;
const STEP_MS = 5;

/** One side of a connection; `other` is the opposite one. */
class End implements LinkStream {
  handler: ConnectionHandler | null = null;
  other: End | null = null;
  isDestroyed = false;
  isPaused = false;
  readonly inbox: { dueMs: number; bytes: Buffer | null }[] = [];
  drainMs = 0;
  readonly thread: Thread;

  constructor(thread: Thread) {
    this.thread = thread;
  }

  write(bytes: Buffer): boolean {
    const { world } = this.thread;
    const { random } = world;
    if (this.isDestroyed) throw new Error('written after its end');
    // The kernel has its own copy when it has taken the bytes.
    if (this.other !== null)
      this.other.inbox.push({ dueMs: world.nowMs + (random.u32() % 20), bytes: Buffer.from(bytes) });
    if (!random.chance(0.1)) return true;
    this.drainMs = world.nowMs + (random.u32() % 50);
    return false;
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
  }

  destroy(): void {
    if (this.isDestroyed) return;
    this.isDestroyed = true;
    const { world } = this.thread;
    this.other?.inbox.push({ dueMs: world.nowMs + (world.random.u32() % 20), bytes: null });
  }

  /** Hands over what is due, in pieces. */
  step(): void {
    const { world } = this.thread;
    if (this.drainMs > 0 && world.nowMs >= this.drainMs && !this.isDestroyed) {
      this.drainMs = 0;
      this.handler?.onDrain();
    }
    while (!this.isPaused && !this.isDestroyed) {
      const [first] = this.inbox;
      if (first === undefined || first.dueMs > world.nowMs || this.handler === null) return;
      this.inbox.shift();
      if (first.bytes === null) {
        this.isDestroyed = true;
        this.handler.onClose('closed');
        return;
      }
      // A transport reuses its read buffer, so this one is overwritten after the delivery.
      const memory = Buffer.concat([Buffer.alloc(3), first.bytes]);
      for (let at = 3; at < memory.length && !this.isDestroyed;) {
        const end = world.random.chance(0.3)
          ? Math.min(memory.length, at + 1 + (world.random.u32() % 40))
          : memory.length;
        this.handler.onData(memory, at, end);
        at = end;
      }
      memory.fill(0xee);
    }
  }
}

interface Stream {
  epoch: number;
  last: number;
  /** Names the last frame, to lengthen it later. */
  frame?: number;
}

/** The bytes that `extend` appends to frames. */
const MORE = Buffer.alloc(5, 0xff);

export class Thread implements LinkSetHandler {
  readonly world: World;
  readonly host: SimHost;
  readonly shard: number;
  readonly port: number;
  readonly incarnation: number;
  readonly linkSet: LinkSet;
  readonly ends: End[] = [];
  isFrozen = false;
  isDead = false;
  resets = 0;
  lost = 0;
  drained = 0;
  discarded = 0;
  /** By peer that it sends to. */
  readonly sending = new Map<number, Stream>();
  /** The received streams, by the sender's incarnation. */
  readonly receiving = new Map<number, Stream>();
  readonly answers = new Map<number, Stream>();
  private epochs = 0;
  private wantsFlush = false;
  private nextTickMs: number;

  constructor(world: World, host: SimHost, shard: number) {
    this.world = world;
    this.host = host;
    this.shard = shard;
    this.port = world.nextPort++;
    this.incarnation = world.nextIncarnation++;
    this.nextTickMs = world.nowMs + (world.random.u32() % TICK_MS);
    const clock = { wallMs: () => world.nowMs, monotonicMs: () => world.nowMs };
    this.linkSet = new LinkSet({
      env: { clock, random: world.random, log: NO_LOG },
      shard,
      hosts: host.list(),
      handler: this,
      dialer: { dial: (_address, port, handler) => this.dial(port, handler) },
      prover: withoutKey(() => world.random.u32()),
      counters: new CounterBlock(),
      schedule: () => {
        this.wantsFlush = true;
      },
      bytesMax: 64 << 20,
      ...world.limits,
    });
  }

  private dial(port: number, handler: Opener): LinkStream {
    const near = new End(this);
    near.handler = handler;
    this.ends.push(near);
    const thread = this.world.threads.find(({ port: other, isDead }) => other === port && !isDead);
    if (thread === undefined) {
      near.inbox.push({ dueMs: this.world.nowMs + 1, bytes: null });
      return near;
    }
    const far = new End(thread);
    near.other = far;
    far.other = near;
    this.world.connecting.push({ dueMs: this.world.nowMs + 2, near, far, handler });
    return near;
  }

  /** One more numbered frame to a host, and perhaps a little more in the one before it. */
  send(peer: number, padding = 0): void {
    const stream = this.streamTo(peer);
    const { world } = this;
    if (stream.frame !== undefined && world.random.chance(0.5))
      if (this.linkSet.extend(peer, stream.frame, MORE, 0, MORE.length)) world.added += MORE.length;
    const bytes = Buffer.alloc(14 + padding);
    bytes.writeUInt32LE(this.incarnation, 1);
    bytes.writeUInt32LE(stream.epoch, 5);
    bytes.writeUInt32LE(++stream.last, 9);
    if (!this.linkSet.send(peer, bytes, 1, bytes.length)) this.sending.delete(peer);
    stream.frame = this.linkSet.lastFrame(peer);
    if (world.random.chance(0.3) && this.linkSet.extend(peer, stream.frame, MORE, 0, MORE.length))
      world.added += MORE.length;
  }

  onFrame(peer: number, bytes: Buffer, start: number, end: number): void {
    const incarnation = bytes.readUInt32LE(start);
    const epoch = bytes.readUInt32LE(start + 4);
    const number = bytes.readUInt32LE(start + 8);
    const isAnswer = bytes[start + 12] === 1;
    const streams = isAnswer ? this.answers : this.receiving;
    const before = streams.get(incarnation) ?? { epoch: -1, last: 0 };
    const due = before.epoch === epoch ? before.last + 1 : 1;
    if (epoch < before.epoch || number !== due)
      throw new Error(
        `${this.name} has ${epoch}/${number} of ${incarnation} after ${before.epoch}/${before.last}`,
      );
    streams.set(incarnation, { epoch, last: number });
    this.world.delivered++;
    for (let at = end; bytes[--at] === 0xff && at > start + 12;) this.world.addedSeen++;
    if (isAnswer || this.shard < 0) return;
    const answered = this.streamTo(peer);
    const answer = Buffer.alloc(13 + ((end - start) % 7));
    answer.writeUInt32LE(this.incarnation, 0);
    answer.writeUInt32LE(answered.epoch, 4);
    answer.writeUInt32LE(++answered.last, 8);
    answer[12] = 1;
    this.linkSet.send(peer, answer, 0, answer.length);
  }

  get name(): string {
    return `${this.host.name}/${this.shard}#${this.incarnation}`;
  }

  private streamTo(peer: number): Stream {
    let stream = this.sending.get(peer);
    if (stream === undefined) this.sending.set(peer, (stream = { epoch: this.epochs++, last: 0 }));
    return stream;
  }

  onReset(peer: number): void {
    this.resets++;
    this.sending.delete(peer);
  }

  onLost(peer: number): void {
    this.lost++;
    this.sending.delete(peer);
  }

  onDiscarded(): void {
    this.discarded++;
  }

  onDrained(): void {
    this.drained++;
  }

  step(): void {
    if (this.isFrozen || this.isDead) return;
    const { world } = this;
    if (world.nowMs >= this.nextTickMs) {
      this.nextTickMs = world.nowMs + TICK_MS;
      this.linkSet.tick();
    }
    for (const end of [...this.ends]) {
      if (end.isDestroyed) this.ends.splice(this.ends.indexOf(end), 1);
      else if (!world.isCut(end)) end.step();
    }
    if (!this.wantsFlush) return;
    this.wantsFlush = false;
    this.linkSet.flush();
  }

  /** Its process closes its sockets. */
  die(): void {
    this.isDead = true;
    for (const end of this.ends) end.destroy();
  }
}

export class SimHost {
  readonly world: World;
  readonly name: string;
  readonly id: number;
  match: Thread | null = null;
  readonly mqtt: Thread[] = [];
  /** This host's numbers for the other hosts, with 0 for a host that it does not see. */
  readonly numbers = new Map<SimHost, number>();
  newest = 0;

  constructor(world: World, name: string, id: number) {
    this.world = world;
    this.name = name;
    this.id = id;
  }

  list(): HostList {
    const hosts: RemoteHost[] = [];
    for (const [host, number] of this.numbers) {
      const { id, name, match, mqtt } = host;
      if (number > 0)
        hosts.push({
          number,
          id,
          name,
          address: '127.0.0.1',
          matchPort: match?.port ?? 0,
          mqttPorts: mqtt.map(({ port }) => port),
          storePort: 0,
          frameVersion: 1,
        });
    }
    return { kind: 'hosts', self: { id: this.id, name: this.name }, newest: this.newest, hosts };
  }

  see(host: SimHost): void {
    this.numbers.set(host, ++this.newest);
  }

  get threads(): Thread[] {
    return this.match === null ? this.mqtt : [this.match, ...this.mqtt];
  }

  tell(): void {
    const list = this.list();
    for (const thread of this.threads) thread.linkSet.hosts(list);
  }
}

export class World {
  readonly random: SeededRandom;
  readonly limits: { readonly bytesMax?: number; readonly stallTicks?: number };
  readonly hosts: SimHost[] = [];
  readonly connecting: { dueMs: number; near: End; far: End; handler: Opener }[] = [];
  nowMs = 1_000;
  nextPort = 1;
  nextIncarnation = 1;
  delivered = 0;
  /** Bytes that frames were lengthened by, and those that arrived. */
  added = 0;
  addedSeen = 0;
  /** Hosts that are cut off from each other, as `a|b`. */
  readonly cuts = new Set<string>();

  constructor(
    random: SeededRandom,
    names: readonly string[],
    mqttThreads: number,
    limits: World['limits'] = {},
  ) {
    this.random = random;
    this.limits = limits;
    for (const name of names) this.hosts.push(new SimHost(this, name, 1_000 + this.hosts.length));
    for (const host of this.hosts) {
      host.match = new Thread(this, host, -1);
      for (let shard = 0; shard < mqttThreads; shard++) host.mqtt.push(new Thread(this, host, shard));
    }
    for (const host of this.hosts) {
      for (const other of this.hosts) if (other !== host) host.see(other);
      host.tell();
    }
  }

  get threads(): Thread[] {
    return this.hosts.flatMap(({ threads }) => threads);
  }

  isCut(end: End): boolean {
    const far = end.other?.thread.host;
    return far !== undefined && this.cuts.has(pair(end.thread.host, far));
  }

  run(ms: number, each?: () => void): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs += STEP_MS) {
      each?.();
      for (const one of [...this.connecting]) {
        const { near, far, handler, dueMs } = one;
        if (dueMs > this.nowMs || this.isCut(near)) continue;
        this.connecting.splice(this.connecting.indexOf(one), 1);
        if (near.isDestroyed || near.thread.isDead || far.thread.isDead) continue;
        // The kernel takes connections for a thread that stands still.
        far.thread.ends.push(far);
        far.handler = far.thread.linkSet.accept(far);
        handler.onOpen();
      }
      for (const thread of this.threads) thread.step();
    }
  }

  /** A connection breaks, with what is on its way; perhaps one side does not hear of it. */
  break(thread: Thread): void {
    const end = this.random.u32() % Math.max(1, thread.ends.length);
    const near = thread.ends[end];
    if (near === undefined || near.other === null) return;
    const sides = this.random.chance(0.3) ? [near] : [near, near.other];
    for (const side of sides) {
      side.inbox.splice(this.random.u32() % (side.inbox.length + 1));
      side.inbox.push({ dueMs: this.nowMs, bytes: null });
    }
    if (sides.length === 2) return;
    near.other.inbox.length = 0;
    near.other.other = null;
  }

  restart(thread: Thread): void {
    const { host, shard } = thread;
    thread.die();
    const successor = new Thread(this, host, shard);
    if (shard < 0) host.match = successor;
    else host.mqtt[shard] = successor;
    for (const other of this.hosts) other.tell();
  }
}

export function pair(a: SimHost, b: SimHost): string {
  return [a.name, b.name].sort().join('|');
}

export const peerOf = (from: SimHost, to: SimHost): number => HOST_PEER + from.numbers.get(to)!;

/** Returns a prover that trusts everybody and draws its nonces from `u32`. */
function withoutKey(u32: () => number): Prover {
  const proof = new Uint8Array(PROOF_BYTES);
  return {
    nonce: () => {
      const nonce = Buffer.alloc(NONCE_BYTES);
      for (let at = 0; at < NONCE_BYTES; at += 4) nonce.writeUInt32LE(u32(), at);
      return nonce;
    },
    prove: () => proof,
    verifies: (_side, _hello, _welcome, given) => given.length >= PROOF_BYTES,
  };
}
