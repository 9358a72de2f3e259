import { type ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Clock, Log } from '../../base/env.js';
import { Fifo } from '../../base/fifo.js';
import { OP, STATUS } from '../../contract/contract.js';
import { HOST_PEER, type HostList, MODULE, type RemoteHost } from '../../contract/hosts.js';
import { BACKEND_STATE, beginProxyFrame, writeThreads } from '../../contract/store-proxy.js';
import { beginStoreFrame, type Marks } from '../../contract/stores.js';
import type { Deliverer } from '../../deliverer/deliverer.js';
import type { Fenced } from '../../kv/propose/write-barrier.js';
import { ProxyCredit } from './credit.js';

export interface StoreProxyClientOptions {
  /** What this node lacks: MODULE.INBOX or MODULE.RETAIN. */
  readonly module: number;
  readonly wire: Pick<Deliverer, 'send' | 'congested' | 'isUp'>;
  /** To the other threads of this node. */
  readonly send: (peer: number, bytes: Uint8Array, start: number, end: number) => void;
  readonly mqttPeers: readonly number[];
  readonly matchPeer: number;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly log: Log;
}

/** A frame that waits for a home, or for its being able to take more; or a fence behind the frames before it. */
interface Waiting {
  readonly peer: number;
  readonly frame: Buffer;
  readonly dueMs: number;
  readonly fence?: () => void;
}

interface Round {
  readonly run: () => void;
  readonly dueMs: number;
}

/** What cannot be passed on is refused after so long; and after this while there has been no home yet. */
const WITHHELD_MS = 10_000;
const BEGINNING_MS = 30_000;
/** What comes beyond is refused at once. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/** With so much waiting for a home that goes on, no more is taken from the rings. */
const BEHIND_BYTES = 1024 * 1024;
const PROGRESS_MS = 250;
/** A home whose link is broken for so long is left, if there is another. */
const BROKEN_MS = 1_000;
/** One that was lost is not asked again before: both ends hear of a thread's death, one after the other. */
const AVOIDED_MS = 1_000;
/** Rounds of fences are apart from those of this node's own store. */
const ROUND_BASE = 0x8000_0000;

/**
 * How a node without a module has the store of another node, its home, do what its own would: the frames of its threads go
 * there, and what comes back is handed to them. Its threads notice nothing.
 *
 * Homes are spread over those nodes that have the module. When one dies, leaves, or cannot be reached any more, another is
 * taken, and the threads hear BACKEND_LOST, which is to them what the death of their own store thread would be: connections with
 * persistent sessions are closed and come back, what was asked is refused or asked again, and nothing is acknowledged that is
 * not kept. While there is no home, what is asked waits for ten seconds, as without a majority.
 *
 * Pure: `tick` some times a second.
 */
export class StoreProxyClient implements Fenced {
  readonly module: number;
  private readonly options: StoreProxyClientOptions;
  private candidates: readonly RemoteHost[] = [];
  /** Which of the nodes that need a home this one is, by name. */
  private place = 0;
  /** As a peer; 0 for none. */
  private backend = 0;
  private epoch = 0;
  private state = 0;
  /** The home has answered: what it says is of this stay. */
  private isWelcome = false;
  private hadBackend = false;
  private flow = new ProxyCredit();
  private heardMs = Number.NEGATIVE_INFINITY;
  private upMs = 0;
  private readonly avoided = new Map<number, number>();
  private readonly waiting = new Fifo<Waiting>();
  private heldBytes = 0;
  /** Threads that have not answered BACKEND_LOST yet, by its call: what they sent before is thrown away. */
  private readonly deaf = new Map<number, number>();
  private lastCall: number;
  private readonly rounds = new Map<number, Round>();
  private lastRound = ROUND_BASE;
  private readonly known = new Map<number, number>();
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: StoreProxyClientOptions) {
    this.options = options;
    this.module = options.module;
    // Apart from those of another lodging, and of what the store here asks its threads.
    this.lastCall = options.module << 24;
  }

  // -- Homes ---------------------------------------------------------------------------------------------------

  hosts({ self, hosts }: HostList): void {
    const { module } = this;
    const wanted = module | MODULE.STORE_PROXY;
    this.candidates = hosts
      .filter(({ modules, storePort }) => (modules & wanted) === wanted && storePort > 0)
      .sort(byName);
    const needy = hosts.filter(({ modules }) => (modules & MODULE.MQTT) !== 0 && (modules & module) === 0);
    this.place = needy.filter(({ name }) => name < self.name).length;
    this.choose();
  }

  private choose(): void {
    if (this.backend !== 0) return;
    const { clock, log } = this.options;
    const nowMs = clock.monotonicMs();
    const open = this.candidates.filter(({ number }) => (this.avoided.get(HOST_PEER + number) ?? 0) <= nowMs);
    const backend = open[this.place % open.length];
    if (backend === undefined) return;
    this.backend = HOST_PEER + backend.number;
    this.hadBackend = true;
    this.upMs = this.heardMs = nowMs;
    this.flow = new ProxyCredit();
    const { mqttPeers, matchPeer } = this.options;
    const match = this.module === MODULE.INBOX ? matchPeer : 0;
    writeThreads(this.begin(OP.PROXY_OPEN).u32(++this.epoch), [match, ...mqttPeers]);
    this.post();
    log.info(
      { backend: backend.name, keeps: WORDS[this.module] },
      'another node keeps for this one what it keeps not',
    );
    this.pump();
  }

  private begin(op: number): ByteWriter {
    return beginProxyFrame(this.writer, op, this.module);
  }

  private post(): void {
    this.options.wire.send(this.backend, this.writer.bytes, 0, this.writer.length);
  }

  /** The host left, or its store thread was replaced. */
  lost(host: number): void {
    if (host === this.backend) this.leave();
  }

  private leave(): void {
    const { mqttPeers, matchPeer, send, clock, log } = this.options;
    log.warn({ keeps: WORDS[this.module] }, 'the node that keeps it for this one is lost; another is asked');
    this.avoided.set(this.backend, clock.monotonicMs() + AVOIDED_MS);
    this.backend = this.state = 0;
    this.isWelcome = false;
    this.waiting.takeAll();
    this.heldBytes = 0;
    const rounds = [...this.rounds.values()];
    this.rounds.clear();
    for (const { run } of rounds) run();
    const tell = (peer: number, callId: number) => {
      const { bytes, length } = this.writer.reset().u8(OP.BACKEND_LOST).u32(callId).u8(this.module);
      send(peer, bytes, 0, length);
    };
    for (const peer of mqttPeers) {
      this.deaf.set(peer, ++this.lastCall);
      tell(peer, this.lastCall);
    }
    if (this.module === MODULE.INBOX) tell(matchPeer, 0);
    this.choose();
  }

  get isStored(): boolean {
    return (this.state & BACKEND_STATE.STORED) !== 0;
  }

  get isLed(): boolean {
    return (this.state & BACKEND_STATE.LED) !== 0;
  }

  // -- What this node's threads ask ----------------------------------------------------------------------------

  /** Frames are to stay in the rings. Not so when nothing is done: others want to be served. */
  get isBehind(): boolean {
    return this.heldBytes > BEHIND_BYTES && this.options.clock.monotonicMs() - this.heardMs < PROGRESS_MS;
  }

  /** A request of an mqtt thread. */
  take(peer: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.deaf.has(peer)) return;
    if (this.waiting.length === 0 && this.mayPass) return this.pass(peer, bytes, start, end);
    const frame = Buffer.from(bytes.subarray(start, end));
    if (this.heldBytes > HELD_BYTES_MAX && this.refuse(peer, frame)) return;
    this.hold({ peer, frame, dueMs: this.dueMs });
  }

  private get mayPass(): boolean {
    return this.backend !== 0 && !this.flow.isFull && !this.options.wire.congested(this.backend);
  }

  private get dueMs(): number {
    return this.options.clock.monotonicMs() + (this.hadBackend ? WITHHELD_MS : BEGINNING_MS);
  }

  private hold(one: Waiting): void {
    this.waiting.push(one);
    this.heldBytes += one.frame.length;
  }

  private pass(peer: number, bytes: Uint8Array, start: number, end: number): void {
    this.begin(OP.PROXY_FRAME).u16(peer).raw(bytes, start, end);
    this.flow.sends(end - start);
    this.post();
  }

  /** Sends what waits, as far as the home can take it. */
  private pump(): void {
    while (this.waiting.length > 0 && this.mayPass) {
      const { peer, frame, fence } = this.waiting.shift()!;
      this.heldBytes -= frame.length;
      if (fence !== undefined) fence();
      else this.pass(peer, frame, 0, frame.length);
    }
  }

  /**
   * Says that it is not done. What was only wanted is left undone then; what is known to have happened has to be noted all the
   * same, and is passed on when it can be.
   */
  private refuse(peer: number, frame: Buffer): boolean {
    const callId = frame.readUInt32LE(1);
    if (callId !== 0) {
      const { bytes, length } = this.writer.reset().u8(OP.REPLY).u32(callId).u8(STATUS.NO_QUORUM);
      this.options.send(peer, bytes, 0, length);
      frame.writeUInt32LE(0, 1);
    }
    return WANTED.has(frame[0]!);
  }

  /** An answer to BACKEND_LOST. False: it is one to somebody else. */
  answered(peer: number, callId: number): boolean {
    if (this.deaf.get(peer) !== callId) return false;
    this.deaf.delete(peer);
    return true;
  }

  /** A thread of this node died, and has a successor. */
  threadLost(peer: number): void {
    this.deaf.delete(peer);
    for (const one of this.waiting.takeAll()) {
      this.heldBytes -= one.frame.length;
      if (one.peer !== peer) this.hold(one);
    }
    if (this.backend === 0) return;
    this.begin(OP.PROXY_LOST).u16(peer);
    this.post();
  }

  // -- What the home says --------------------------------------------------------------------------------------

  /** A frame from behind its head. */
  receive(host: number, op: number, body: ByteReader): void {
    if (host !== this.backend) return;
    if (op === OP.PROXY_STATE && body.u32() === this.epoch) {
      this.isWelcome = true;
      this.state = body.u8();
    } else if (op === OP.PROXY_CLOSE) {
      const epoch = body.u32();
      if (epoch === this.epoch || (epoch === 0 && this.isWelcome)) this.leave();
    }
    if (!this.isWelcome) return;
    this.heardMs = this.options.clock.monotonicMs();
    if (op === OP.PROXY_ACK) {
      this.flow.hears(body.u53());
      this.pump();
    } else if (op === OP.PROXY_FRAME) {
      const peer = body.u16();
      this.flow.takes(body.remaining);
      this.options.send(peer, body.bytes, body.position, body.end);
    }
  }

  /** This thread has had its turn. `isCongested`: others of its node are behind with what they are told. */
  turned(isCongested: boolean): void {
    this.pump();
    if (this.backend !== 0 && !isCongested && this.flow.tell(this.writer, this.module)) this.post();
  }

  // -- Fences --------------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    const dueMs = this.options.clock.monotonicMs() + timeoutMs;
    const ask = () => {
      this.rounds.set(++this.lastRound, { run, dueMs });
      beginStoreFrame(this.writer, OP.STORE_FENCE).u32(this.lastRound);
      this.post();
    };
    if (this.backend === 0) run();
    else if (this.waiting.length === 0) ask();
    else this.hold({ peer: 0, frame: NO_FRAME, dueMs, fence: ask });
  }

  marks(): Marks {
    return this.known;
  }

  /** The home's answer. False: it is one to somebody else. */
  fenced(round: number, marks: Marks): boolean {
    const asked = this.rounds.get(round);
    if (asked === undefined) return false;
    this.rounds.delete(round);
    for (const [range, index] of marks) this.known.set(range, Math.max(this.known.get(range) ?? 0, index));
    asked.run();
    return true;
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  tick(): void {
    const { clock, wire } = this.options;
    const nowMs = clock.monotonicMs();
    for (const [host, untilMs] of this.avoided) if (untilMs <= nowMs) this.avoided.delete(host);
    for (const [number, { run, dueMs }] of this.rounds) {
      if (dueMs > nowMs) continue;
      this.rounds.delete(number);
      run();
    }
    if (this.backend !== 0) {
      if (wire.isUp(this.backend)) this.upMs = nowMs;
      else if (nowMs - this.upMs > BROKEN_MS && this.candidates.length > 1) {
        this.begin(OP.PROXY_CLOSE).u32(this.epoch);
        this.post();
        this.leave();
      }
    } else this.choose();
    this.pump();
    if ((this.waiting.at(0)?.dueMs ?? nowMs) < nowMs) this.refuseAll(nowMs);
  }

  /** With the first that has waited for too long go all behind it, or they would overtake it when it is asked again. */
  private refuseAll(nowMs: number): void {
    for (const one of this.waiting.takeAll()) {
      this.heldBytes -= one.frame.length;
      if (one.fence !== undefined) one.fence();
      else if (!this.refuse(one.peer, one.frame)) this.hold({ ...one, dueMs: nowMs + WITHHELD_MS });
    }
  }
}

const NO_FRAME = Buffer.alloc(0);
const WORDS: Readonly<Record<number, string>> = {
  [MODULE.INBOX]: 'sessions',
  [MODULE.RETAIN]: 'retained messages',
};

/** Requests that somebody waits for. */
const WANTED: ReadonlySet<number> = new Set([
  OP.INBOX_ATTACH,
  OP.INBOX_SUBSCRIBE,
  OP.INBOX_UNSUBSCRIBE,
  OP.INBOX_INSERT,
  OP.INBOX_PULL,
  OP.RETAIN_SET,
  OP.RETAIN_LOOKUP,
]);

function byName(one: RemoteHost, other: RemoteHost): number {
  return one.name < other.name ? -1 : one.name > other.name ? 1 : one.number - other.number;
}
