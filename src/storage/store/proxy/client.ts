import type { LinkSet } from '../../../cluster/links/links.js';
import { BoundedWait } from '../../../common/base/bounded-wait.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Log, MonotonicClock } from '../../../common/base/env.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { OP, type Op, STATUS } from '../../../common/contract/contract.js';
import { HOST_PEER, type HostList, MODULE, type RemoteHost } from '../../../common/contract/hosts.js';
import { InsertReader } from '../../../common/contract/inbox-messages.js';
import { BACKEND_STATE, beginProxyFrame, writeThreads } from '../../../common/contract/store-proxy.js';
import { beginStoreFrame, type Marks } from '../../../common/contract/stores.js';
import type { PendingWrites } from '../../kv/propose/write-barrier.js';
import { ProxyCredit } from './credit.js';

export interface StoreProxyClientOptions {
  /** The module that this node lacks: MODULE.INBOX or MODULE.RETAIN. */
  readonly module: number;
  readonly wire: Pick<LinkSet, 'send' | 'congested' | 'isUp' | 'isStalled'>;
  /** Sends a frame to another thread of this node. */
  readonly send: (peer: number, bytes: Uint8Array, start: number, end: number) => void;
  readonly mqttPeers: readonly number[];
  readonly matchPeer: number;
  readonly clock: MonotonicClock;
  readonly log: Log;
}

/** A frame that waits for a backend or for credit, or a write barrier that waits behind such frames. */
interface Waiting {
  readonly peer: number;
  readonly frame: Buffer;
  readonly dueMs: number;
  readonly barrier?: () => void;
}

interface BarrierRound {
  readonly run: () => void;
  readonly dueMs: number;
}

/** Until the first backend is found, requests wait this long instead of `TIMINGS.refuseAfterMs`. */
const FIRST_BACKEND_WAIT_MS = 30_000;
/** New requests are refused at once while the waiting frames exceed this size. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/** Above this backlog the thread stops reading its rings, provided that the backend is making progress. */
const BEHIND_BYTES = 1024 * 1024; // @tiny 256 4096
const PROGRESS_MS = 250;
/** The client abandons a backend whose link has been down for this long. The only candidate is kept until its link stalls. */
const BROKEN_MS = 1_000;
/**
 * A lost backend is avoided for this long, because the two ends of a link learn of a thread's death at different times.
 */
const AVOIDED_MS = 1_000;
/** Barrier rounds are numbered from here, so they cannot collide with the rounds of the local store. */
const ROUND_BASE = 0x8000_0000;

/**
 * Forwards the requests of a node that lacks a module to the store of another node, the backend, and hands the
 * responses to the local threads. The threads cannot tell the difference.
 *
 * The nodes that need a backend spread themselves over the nodes that have the module. If the backend dies, leaves or
 * becomes unreachable, the client picks another and sends BACKEND_LOST to the local threads. They treat it like the
 * death of their own store thread: they close the connections of persistent sessions, which then reconnect, they refuse
 * or retry pending requests, and they acknowledge nothing that was not stored. While there is no backend, requests wait
 * for ten seconds, as they do without a majority.
 *
 * The class is pure. Call `tick` several times a second.
 */
export class StoreProxyClient implements PendingWrites {
  /** See `InboxRequests.mayWait`. */
  mayWait = true;
  readonly module: number;
  private readonly options: StoreProxyClientOptions;
  private candidates: readonly RemoteHost[] = [];
  /** This node's rank by name among the nodes that need a backend. */
  private rank = 0;
  /** The peer number of the backend, or 0 if there is none. */
  private backend = 0;
  private epoch = 0;
  private state = 0;
  /** True once the backend has confirmed the current epoch. Its earlier frames belong to a previous epoch. */
  private isConfirmed = false;
  private hadBackend = false;
  private flow = new ProxyCredit();
  private lastFrameMs = Number.NEGATIVE_INFINITY;
  private upMs = 0;
  private readonly avoided = new Map<number, number>();
  private readonly waiting = new BoundedWait<Waiting>(one => this.timeOut(one));
  private heldBytes = 0;
  /** The call id of each unanswered BACKEND_LOST, by thread. A thread's frames are dropped until it has answered. */
  private readonly muted = new Map<number, number>();
  private lastCall: number;
  private readonly rounds = new Map<number, BarrierRound>();
  private lastRound = ROUND_BASE;
  private readonly known = new Map<number, number>();
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(options: StoreProxyClientOptions) {
    this.options = options;
    this.module = options.module;
    // Call ids start at module << 24, so they cannot collide with those of the other proxy client or the local store.
    this.lastCall = options.module << 24;
  }

  // -- Choosing a backend --------------------------------------------------------------------------------------

  hosts({ self, hosts }: HostList): void {
    const { module } = this;
    const wanted = module;
    this.candidates = hosts
      .filter(({ modules, storePort }) => (modules & wanted) === wanted && storePort > 0)
      .sort(byName);
    const frontends = hosts.filter(
      ({ modules }) => (modules & MODULE.MQTT) !== 0 && (modules & module) === 0,
    );
    this.rank = frontends.filter(({ name }) => name < self.name).length;
    this.choose();
  }

  private choose(): void {
    if (this.backend !== 0) return;
    const { clock, log, wire } = this.options;
    const nowMs = clock.monotonicMs();
    const open = this.candidates.filter(
      ({ number }) =>
        (this.avoided.get(HOST_PEER + number) ?? 0) <= nowMs && !wire.isStalled(HOST_PEER + number),
    );
    const backend = open[this.rank % open.length];
    if (backend === undefined) return;
    this.backend = HOST_PEER + backend.number;
    this.hadBackend = true;
    this.upMs = this.lastFrameMs = nowMs;
    this.flow = new ProxyCredit();
    const { mqttPeers, matchPeer } = this.options;
    const match = this.module === MODULE.INBOX ? matchPeer : 0;
    writeThreads(this.begin(OP.PROXY_OPEN).u32(++this.epoch), [match, ...mqttPeers]);
    this.post();
    log.info(
      { backend: backend.name, keeps: MODULE_DATA[this.module] },
      'this node does not store this data itself, and forwards its requests to another node',
    );
    this.pump();
  }

  private begin(op: Op): ByteWriter {
    return beginProxyFrame(this.writer, op, this.module);
  }

  private post(): void {
    this.options.wire.send(this.backend, this.writer.bytes, 0, this.writer.length);
    this.writer.reset();
  }

  /** Handles the loss of a host or of its store thread. */
  lost(host: number): void {
    if (host === this.backend) this.dropBackend();
  }

  private dropBackend(): void {
    const { mqttPeers, send, clock, log } = this.options;
    log.warn(
      { keeps: MODULE_DATA[this.module] },
      'lost the node that stored this data for this node; switching to another one',
    );
    this.avoided.set(this.backend, clock.monotonicMs() + AVOIDED_MS);
    this.backend = this.state = 0;
    this.isConfirmed = false;
    this.waiting.take();
    this.heldBytes = 0;
    const rounds = [...this.rounds.values()];
    this.rounds.clear();
    for (const { run } of rounds) run();
    const notify = (peer: number, callId: number) => {
      const { bytes, length } = this.writer.reset().u8(OP.BACKEND_LOST).u32(callId).u8(this.module);
      send(peer, bytes, 0, length);
    };
    for (const peer of mqttPeers) {
      this.muted.set(peer, ++this.lastCall);
      notify(peer, this.lastCall);
    }
    this.choose();
  }

  get isStored(): boolean {
    return (this.state & BACKEND_STATE.STORED) !== 0;
  }

  get isLed(): boolean {
    return (this.state & BACKEND_STATE.LED) !== 0;
  }

  // -- Requests of local threads -------------------------------------------------------------------------------

  /**
   * True if the thread should leave frames in its rings because the backlog is large. It is false while the backend is
   * silent, so that a stalled backend does not block other requests.
   */
  get isBehind(): boolean {
    return this.heldBytes > BEHIND_BYTES && this.options.clock.monotonicMs() - this.lastFrameMs < PROGRESS_MS;
  }

  /** Forwards a request from an mqtt thread, or queues it if the backend cannot take it now. */
  take(peer: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.muted.has(peer)) return;
    if (this.waiting.length === 0 && this.mayPass) return this.pass(peer, bytes, start, end);
    const frame = duplicate(bytes.subarray(start, end));
    if (this.heldBytes > HELD_BYTES_MAX && this.refuse(peer, frame)) return;
    this.hold({ peer, frame, dueMs: this.dueMs });
  }

  /** The form of a request about sessions depends on the backend's state, which comes with its confirmation. */
  private get mayPass(): boolean {
    if (!this.isConfirmed && this.module === MODULE.INBOX) return false;
    return this.backend !== 0 && !this.flow.isFull && !this.options.wire.congested(this.backend);
  }

  private get dueMs(): number {
    return (
      this.options.clock.monotonicMs() + (this.hadBackend ? TIMINGS.refuseAfterMs : FIRST_BACKEND_WAIT_MS)
    );
  }

  private hold(one: Waiting): void {
    this.waiting.push(one);
    this.heldBytes += one.frame.length;
  }

  private pass(peer: number, bytes: Uint8Array, start: number, end: number): void {
    this.begin(OP.PROXY_FRAME).u16(peer).raw(bytes, start, end);
    this.flow.countSent(end - start);
    this.post();
  }

  /** Forwards the waiting frames for as long as the backend has credit. */
  private pump(): void {
    while (this.waiting.length > 0 && this.mayPass) {
      const { peer, frame, barrier } = this.waiting.shift()!;
      this.heldBytes -= frame.length;
      if (barrier !== undefined) barrier();
      else this.pass(peer, frame, 0, frame.length);
    }
  }

  /**
   * Refuses a request, and returns true if its frame may be dropped. A frame that records a fact, such
   * as an acknowledgement, must still be forwarded later.
   */
  private refuse(peer: number, frame: Buffer): boolean {
    const callId = frame.readUInt32LE(1);
    if (callId !== 0) {
      const status = mustWait(frame) ? STATUS.UNAVAILABLE : STATUS.NO_QUORUM;
      const { bytes, length } = this.writer.reset().u8(OP.REPLY).u32(callId).u8(status);
      this.options.send(peer, bytes, 0, length);
      frame.writeUInt32LE(0, 1);
    }
    return CANCELLABLE.has(frame[0]!);
  }

  /** Handles a thread's reply to BACKEND_LOST. Returns false if the reply belongs to another call. */
  onResponse(peer: number, callId: number): boolean {
    if (this.muted.get(peer) !== callId) return false;
    this.muted.delete(peer);
    return true;
  }

  /** Drops the waiting frames of a local thread that has died and been replaced, and tells the backend. */
  threadLost(peer: number): void {
    this.muted.delete(peer);
    for (const { frame } of this.waiting.take(one => one.peer === peer)) this.heldBytes -= frame.length;
    if (this.backend === 0) return;
    this.begin(OP.PROXY_LOST).u16(peer);
    this.post();
  }

  // -- Frames from the backend ---------------------------------------------------------------------------------

  /** Handles a frame from a backend. `body` is positioned after the frame's header. */
  receive(host: number, op: Op, body: ByteReader): void {
    if (host !== this.backend) return;
    if (op === OP.PROXY_STATE && body.u32() === this.epoch) {
      this.isConfirmed = true;
      this.state = body.u8();
    } else if (op === OP.PROXY_CLOSE) {
      const epoch = body.u32();
      if (epoch === this.epoch || (epoch === 0 && this.isConfirmed)) this.dropBackend();
    }
    if (!this.isConfirmed) return;
    this.lastFrameMs = this.options.clock.monotonicMs();
    if (op === OP.PROXY_ACK) {
      this.flow.acknowledged(body.u53());
      this.pump();
    } else if (op === OP.PROXY_FRAME) {
      const peer = body.u16();
      this.flow.countConsumed(body.remaining);
      this.options.send(peer, body.bytes, body.position, body.end);
    }
  }

  /**
   * Forwards waiting frames after each turn, and grants the backend credit unless a local thread's ring is congested.
   */
  turned(isCongested: boolean): void {
    this.pump();
    if (this.backend !== 0 && !isCongested && this.flow.writeAck(this.writer, this.module)) this.post();
  }

  // -- Write barriers ------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    const dueMs = this.options.clock.monotonicMs() + timeoutMs;
    const request = () => {
      this.lastRound = ROUND_BASE + ((this.lastRound + 1) % ROUND_BASE);
      this.rounds.set(this.lastRound, { run, dueMs });
      beginStoreFrame(this.writer, OP.STORE_BARRIER).u32(this.lastRound);
      this.post();
    };
    if (this.backend === 0) run();
    else if (this.waiting.length === 0) request();
    else this.hold({ peer: 0, frame: NO_FRAME, dueMs, barrier: request });
  }

  marks(): Marks {
    return this.known;
  }

  /** Handles the backend's response to a write barrier. Returns false if the round is not one of this client's. */
  onBarrierResponse(round: number, marks: Marks): boolean {
    const requested = this.rounds.get(round);
    if (requested === undefined) return false;
    this.rounds.delete(round);
    for (const [range, index] of marks) this.known.set(range, Math.max(this.known.get(range) ?? 0, index));
    requested.run();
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
      else if (this.candidates.length > 1 ? nowMs - this.upMs > BROKEN_MS : wire.isStalled(this.backend)) {
        this.begin(OP.PROXY_CLOSE).u32(this.epoch);
        this.post();
        this.dropBackend();
      }
    } else this.choose();
    this.pump();
    this.waiting.refuseAllIfOverdue(nowMs);
  }

  /** Releases a barrier or refuses a request that has timed out. A frame that records a fact is queued again. */
  private timeOut(one: Waiting): void {
    this.heldBytes -= one.frame.length;
    if (one.barrier !== undefined) one.barrier();
    else if ((this.mayWait && mustWait(one.frame)) || !this.refuse(one.peer, one.frame))
      this.hold({ ...one, dueMs: this.options.clock.monotonicMs() + TIMINGS.refuseAfterMs });
  }
}

/** Returns true for a message that NO_QUORUM would put behind newer ones (inbox/insert/waiting-inserts.ts). */
function mustWait(frame: Buffer): boolean {
  return (
    frame[0] === OP.INBOX_INSERT && new InsertReader().over(new ByteReader(frame, BODY_AT)).readRest().waits
  );
}

/** The offset of a request's body, after the op code and the call id. */
const BODY_AT = 5;
const NO_FRAME = Buffer.alloc(0);
const MODULE_DATA: Readonly<Record<number, string>> = {
  [MODULE.INBOX]: 'sessions',
  [MODULE.RETAIN]: 'retained messages',
};

/** Requests that may be dropped after a refusal. All other frames record facts and must reach the backend. */
const CANCELLABLE: ReadonlySet<number> = new Set([
  OP.INBOX_ATTACH,
  OP.INBOX_SUBSCRIBE,
  OP.INBOX_UNSUBSCRIBE,
  OP.INBOX_INSERT,
  OP.INBOX_PULL,
  OP.INBOX_READ,
  OP.INBOX_OWNER,
  OP.INBOX_PASS,
  OP.INBOX_HAS_CAPACITY,
  OP.INBOX_DELAYED_DELETE,
  OP.RETAIN_SET,
  OP.RETAIN_BATCH,
  OP.RETAIN_LOOKUP,
]);

function byName(one: RemoteHost, other: RemoteHost): number {
  return one.name < other.name ? -1 : one.name > other.name ? 1 : one.number - other.number;
}
