import { type RpcResult, rpcFailure } from '../../../cluster/rpc/failure.js';
import type { BidiHandler, BidiWriter, Handlers } from '../../../cluster/rpc/handler.js';
import type { HostId } from '../../../cluster/underlay/message.js';
import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { OP, type Op, STATUS } from '../../../common/contract/contract.js';
import {
  CALL_EVENT,
  CALLER_WANTS,
  type MapEntry,
  readCaller,
  readCallerSignal,
  rest,
  type StoreClusterView,
  writeCallerMessage,
  writeCallerSignal,
  writeClusterView,
  writeEntries,
} from '../../../common/contract/kv-relay.js';
import { ORDER_BYTES_MAX } from '../../kv/balance/order-codec.js';
import { type kvService, STEER_MS } from '../../kv/client/service.js';

/** The rings to the store threads. */
export interface RelayWire {
  send(peer: number, bytes: Uint8Array, start: number, end: number): void;
  /** Returns whether frames are queued because the ring to `peer` is full. */
  congested(peer: number): boolean;
  /** Returns the number of bytes in transit to `peer`. */
  depthBytes(peer: number): number;
}

/** This node's cluster status, as far as its stores need it. */
export interface NodeClusterStatus {
  /** Whether stores may issue balancer commands (cluster/bootstrap-gate.ts). */
  readonly isSettled: boolean;
  readonly self: HostId;
  readonly hosts: ReadonlySet<HostId>;
}

/** The cluster status as it is sent to a store thread. */
export interface StoreThreadStatus extends NodeClusterStatus, StoreClusterView {
  /** The services that must not be bootstrapped again (bootstrap-marker.ts). */
  readonly bootstrapped: ReadonlySet<number>;
}

/** The size limit of the map entries in one frame. The last entry may exceed it. */
const ENTRIES_BYTES_MAX = 128 * 1024;
/** While more bytes than this are in transit to a store, a caller that keeps sending is disconnected. */
const DEPTH_BYTES_MAX = 64 * 1024 * 1024;
/**
 * While more bytes than this are in transit, frames from other stores are dropped. It exceeds a store's send window.
 */
const FRAMES_DEPTH_BYTES_MAX = 8 * 1024 * 1024;
/** The limit on unanswered orders to one store. */
const PENDING_ORDERS_MAX = 256;

interface PendingOrder {
  readonly timer: NodeJS.Timeout;
  done(result: RpcResult<Uint8Array>): void;
}

/**
 * The main thread's handle on a store thread, from its KV_OPEN to its death. It sends to the thread's ring and never
 * blocks on it. Under congestion it drops frames from other stores, pauses callers, and remembers only the keys of
 * changed map entries.
 */
export class KvStoreThread {
  readonly peer: number;
  readonly store: number;
  /** The counter from which the main thread numbers the callers of all its stores. */
  private readonly numbers: { last: number };
  private readonly wire: RelayWire;
  private readonly entryOf: (key: string) => Uint8Array | undefined;
  private readonly callers = new Map<number, RelayedCaller>();
  private readonly pendingOrders = new Map<number, PendingOrder>();
  private readonly changedKeys = new Set<string>();
  private status: StoreThreadStatus | undefined;
  private readonly writer = new ByteWriter(64 * 1024);
  private lastCall = 0;
  private isGone = false;
  /** Counts the frames from other stores that were dropped because the ring was congested. */
  dropped = 0;

  constructor(
    { peer, store }: { readonly peer: number; readonly store: number },
    wire: RelayWire,
    numbers: { last: number },
    entryOf: (key: string) => Uint8Array | undefined,
  ) {
    this.peer = peer;
    this.store = store;
    this.wire = wire;
    this.numbers = numbers;
    this.entryOf = entryOf;
  }

  /** Returns the RPC handlers that serve this store to other processes. */
  handlers(): Handlers<typeof kvService.methods> {
    return {
      frames: () => ({ message: bytes => this.frame(bytes) }),
      calls: writer => {
        this.numbers.last = (this.numbers.last % 0xffff_ffff) + 1;
        const caller = new RelayedCaller(this, this.numbers.last, writer);
        this.callers.set(caller.number, caller);
        return caller;
      },
      steer: ({ order }, reply) =>
        this.steer(order, result => {
          if (result.kind === 'ok') reply.done(result.value);
          else reply.failed(result);
        }),
      state: ({ order }, reply) =>
        this.request(OP.KV_STATE, order, result => {
          if (result.kind === 'ok') reply.done(result.value);
          else reply.failed(result);
        }),
    };
  }

  get congested(): boolean {
    return this.wire.congested(this.peer);
  }

  // -- To the store ------------------------------------------------------------------------------------------

  /** Forwards a frame from another store, or drops it under congestion. The sender repeats important frames. */
  frame(bytes: Uint8Array): void {
    if (this.wire.depthBytes(this.peer) > FRAMES_DEPTH_BYTES_MAX) this.dropped++;
    else this.send(this.begin(OP.KV_FRAME).raw(bytes));
  }

  /** Sends the cluster status. It replaces an earlier status that has not been sent yet. */
  setStatus(status: StoreThreadStatus): void {
    this.status = status;
    this.sendUpdates();
  }

  /** Sends the thread the current values of these changed entries of the shared map. */
  entriesChanged(keys: Iterable<string>): void {
    for (const key of keys) this.changedKeys.add(key);
    this.sendUpdates();
  }

  /** Called when the ring has space again. */
  drained(): void {
    this.sendUpdates();
    for (const caller of this.callers.values()) caller.updateFlow();
  }

  private sendUpdates(): void {
    if (this.status !== undefined && !this.congested) {
      this.send(writeClusterView(this.begin(OP.KV_CLUSTER_VIEW), this.status));
      this.status = undefined;
    }
    while (this.changedKeys.size > 0 && !this.congested) this.sendEntries();
  }

  private sendEntries(): void {
    const entries: MapEntry[] = [];
    let size = 0;
    for (const key of this.changedKeys) {
      if (size > ENTRIES_BYTES_MAX) break;
      this.changedKeys.delete(key);
      const bytes = this.entryOf(key);
      entries.push({ key, bytes });
      size += key.length + (bytes?.length ?? 0);
    }
    this.send(writeEntries(this.begin(OP.KV_MAP_CHANGED), entries));
  }

  /** Sends an order to the store. `done` is called once, and synchronously only if the order is refused. */
  steer(order: Uint8Array, done: (result: RpcResult<Uint8Array>) => void): void {
    if (order.length > ORDER_BYTES_MAX)
      return done(rpcFailure('aborted', `an order has at most ${ORDER_BYTES_MAX} bytes`));
    this.request(OP.KV_STEER, order, done);
  }

  /** Sends a KV_STEER or KV_STATE request. `done` is called as for {@link steer}. */
  request(op: Op, order: Uint8Array, done: (result: RpcResult<Uint8Array>) => void): void {
    if (this.pendingOrders.size >= PENDING_ORDERS_MAX || this.congested || this.isGone)
      return done(rpcFailure('throttled', 'the store is too busy to take orders'));
    this.lastCall = (this.lastCall % 0xffff_ffff) + 1;
    const callId = this.lastCall;
    const timer = setTimeout(() => {
      this.pendingOrders.delete(callId);
      done(rpcFailure('deadline', 'the store did not answer in time'));
    }, STEER_MS);
    this.pendingOrders.set(callId, { timer, done });
    this.send(this.begin(op, callId).raw(order));
  }

  /** Forwards a caller's message. Returns false if the caller must be disconnected. */
  call(caller: number, bytes: Uint8Array): boolean {
    if (this.congested && this.wire.depthBytes(this.peer) > DEPTH_BYTES_MAX) return false;
    this.send(writeCallerMessage(this.begin(OP.KV_CALL), caller, bytes));
    return true;
  }

  callEnded(caller: number): void {
    this.send(writeCallerSignal(this.begin(OP.KV_CALL_EVENT), caller, CALL_EVENT.ENDED));
  }

  callClosed(caller: number): void {
    this.callers.delete(caller);
    this.send(writeCallerSignal(this.begin(OP.KV_CALL_EVENT), caller, CALL_EVENT.CLOSED));
  }

  private begin(op: Op, callId = 0): ByteWriter {
    return this.writer.reset().u8(op).u32(callId);
  }

  private send({ bytes, length }: ByteWriter): void {
    if (!this.isGone) this.wire.send(this.peer, bytes, 0, length);
  }

  // -- From the store ----------------------------------------------------------------------------------------

  passResponses(reader: ByteReader): void {
    const caller = this.callers.get(readCaller(reader));
    // The bytes are copied, because the stream may keep them.
    caller?.passResponses(rest(reader));
  }

  onCallerControl(reader: ByteReader): void {
    this.callers.get(readCaller(reader))?.onFlowControl(readCallerSignal(reader));
  }

  onOrderReply(callId: number, reader: ByteReader): void {
    const steer = this.pendingOrders.get(callId);
    if (steer === undefined) return;
    this.pendingOrders.delete(callId);
    clearTimeout(steer.timer);
    const isTaken = reader.u8() === STATUS.OK;
    if (isTaken) steer.done({ kind: 'ok', value: rest(reader) });
    else steer.done(rpcFailure('unavailable', 'the store takes no orders'));
  }

  /** Fails the pending orders and stops sending. Called when the thread dies or this node stops serving it. */
  close(): void {
    this.isGone = true;
    for (const { timer, done } of this.pendingOrders.values()) {
      clearTimeout(timer);
      done(rpcFailure('unknown-outcome', 'the store stopped before it answered'));
    }
    this.pendingOrders.clear();
  }
}

/** Relays a remote caller's stream to the store thread. It pauses reading while answers or the store are backed up. */
class RelayedCaller implements BidiHandler<Uint8Array> {
  readonly number: number;
  private readonly thread: KvStoreThread;
  private readonly writer: BidiWriter<Uint8Array>;
  private isPaused = false;
  /** The caller's stream accepts no more answers for now. */
  private isFull = false;
  /** The store has asked to pause this caller. */
  private isStopped = false;
  private isOver = false;

  constructor(thread: KvStoreThread, number: number, writer: BidiWriter<Uint8Array>) {
    this.thread = thread;
    this.number = number;
    this.writer = writer;
  }

  message(bytes: Uint8Array): void {
    if (this.isOver) return;
    if (this.thread.call(this.number, bytes)) this.updateFlow();
    else this.writer.end();
  }

  ended(): void {
    this.thread.callEnded(this.number);
  }

  writable(): void {
    this.isFull = false;
    this.updateFlow();
  }

  closed(): void {
    this.isOver = true;
    this.thread.callClosed(this.number);
  }

  passResponses(bytes: Uint8Array): void {
    if (this.isOver) return;
    this.isFull = !this.writer.send(bytes);
    this.updateFlow();
  }

  onFlowControl(what: number): void {
    if (this.isOver) return;
    if (what === CALLER_WANTS.END) {
      this.writer.end();
      return;
    }
    this.isStopped = what === CALLER_WANTS.PAUSE;
    this.updateFlow();
  }

  updateFlow(): void {
    const mustPause = this.isFull || this.isStopped || this.thread.congested;
    if (this.isOver || mustPause === this.isPaused) return;
    this.isPaused = mustPause;
    if (mustPause) this.writer.pause();
    else this.writer.resume();
  }
}
