import type { BidiWriter, Caller } from '../../../cluster/rpc/handler.js';
import { type ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { Closable } from '../../../common/base/scope.js';
import { OP, type Op, STATUS } from '../../../common/contract/contract.js';
import {
  CALL_EVENT,
  CALLER_WANTS,
  readCaller,
  readCallerSignal,
  readClusterView,
  readEntries,
  rest,
  type StoreClusterView,
  writeCallerMessage,
  writeCallerSignal,
  writeEntries,
  writeFrameTo,
  writeOpen,
} from '../../../common/contract/kv-relay.js';
import type { Publication } from '../../kv/balance/store-statuses.js';
import { CallsHandler, type StoreHandler } from '../../kv/client/store-server.js';
import type { StoreDriver } from '../io/driver.js';
import type { TransferHandler } from '../transfer/handler.js';

/** A store thread's ring to the main thread. */
export interface KvThreadWire {
  send(bytes: Uint8Array, start: number, end: number): void;
  /** Whether frames are queued because the ring is full. */
  readonly congested: boolean;
  /** The number of bytes in transit to the main thread. */
  readonly depthBytes: number;
  /** Schedules the end of the thread's turn, which flushes the ring and calls {@link KvThread.turned}. */
  schedule(): void;
}

/** While more bytes than this are in transit to the main thread, a caller is disconnected instead of answered. */
const DEPTH_BYTES_MAX = 64 * 1024 * 1024;
/** While more bytes than this are in transit, frames for other stores are dropped. It exceeds a store's send window. */
const FRAMES_DEPTH_BYTES_MAX = 8 * 1024 * 1024;

/**
 * The store thread's side of contract/kv-relay.ts. It passes frames from the main thread to the store's {@link StoreDriver},
 * and the store's output to the main thread.
 *
 * While the ring to the main thread is congested, frames for other stores are dropped, and the store repeats the
 * important ones. Callers are paused, but their earlier requests are still answered, up to {@link DEPTH_BYTES_MAX}.
 *
 * Answers are collected until the end of the turn, so each caller gets one message for all that one flush made durable.
 */
export class KvThread implements Closable {
  /** Counts the frames for other stores that were dropped because the ring was congested. */
  dropped = 0;
  private readonly wire: KvThreadWire;
  private host: StoreDriver | undefined;
  private transfer: TransferHandler | undefined;
  private readonly callers = new Map<number, RelayedCaller>();
  private deferred: (() => void)[] = [];
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(wire: KvThreadWire) {
    this.wire = wire;
  }

  /** Tells the main thread that the store is open. */
  open(host: StoreDriver, services: readonly number[], transfer?: TransferHandler): void {
    this.host = host;
    this.transfer = transfer;
    this.send(writeOpen(this.begin(OP.KV_OPEN), host.store.id, services));
  }

  // -- To main -------------------------------------------------------------------------------------------------

  /** Sends a frame to another store, or drops it under congestion. */
  readonly frame = (store: number, frame: Uint8Array): void => {
    if (this.wire.depthBytes > FRAMES_DEPTH_BYTES_MAX) this.dropped++;
    else this.send(writeFrameTo(this.begin(OP.KV_FRAME), store, frame));
  };

  readonly publish = (changes: readonly Publication[]): void => {
    this.send(writeEntries(this.begin(OP.KV_PUBLISH), changes));
  };

  /** Sends answers to a caller. Returns false if the ring is congested, although the responses are still queued. */
  passResponses(caller: number, bytes: Uint8Array): boolean {
    if (this.wire.depthBytes > DEPTH_BYTES_MAX) {
      this.callers.get(caller)?.closed();
      this.sendControl(caller, CALLER_WANTS.END);
    } else this.send(writeCallerMessage(this.begin(OP.KV_RESPONSES), caller, bytes));
    return !this.wire.congested;
  }

  sendControl(caller: number, what: number): void {
    this.send(writeCallerSignal(this.begin(OP.KV_CALLER), caller, what));
  }

  private begin(op: Op, callId = 0): ByteWriter {
    return this.writer.reset().u8(op).u32(callId);
  }

  private send({ bytes, length }: ByteWriter): void {
    this.wire.send(bytes, 0, length);
    this.wire.schedule();
  }

  /** Runs a function after the store's turn. */
  readonly soon = (run: () => void): void => {
    this.deferred.push(run);
    this.wire.schedule();
  };

  /** Called after each turn of the store. */
  turned(): void {
    this.host?.turned();
    this.transfer?.expire();
    if (this.deferred.length === 0) return;
    const { deferred } = this;
    this.deferred = [];
    for (const run of deferred) run();
  }

  /** Called when the ring to the main thread has space again. */
  drained(): void {
    for (const { handler } of this.callers.values()) handler.room();
  }

  // -- From main -----------------------------------------------------------------------------------------------

  /** Returns whether an op code belongs to the relay protocol. */
  static owns(op: Op): boolean {
    return op >= OP.KV_OPEN && op <= OP.KV_STATE;
  }

  /** Handles a frame from the main thread. It copies any bytes that it keeps. */
  onFrame(reader: ByteReader): void {
    const { host } = this;
    const op = reader.u8();
    const callId = reader.u32();
    if (host === undefined) return;
    switch (op) {
      case OP.KV_FRAME:
        return host.frame(reader.raw(reader.remaining));
      case OP.KV_CALL:
        return this.callerOf(readCaller(reader), host).handler.message(rest(reader));
      case OP.KV_CALL_EVENT:
        return this.callEvent(readCaller(reader), readCallerSignal(reader));
      case OP.KV_MAP_CHANGED:
        for (const { key, bytes } of readEntries(reader)) host.mapChanged(key, bytes);
        return;
      case OP.KV_CLUSTER_VIEW:
        return this.applyStatus(readClusterView(reader), host);
      case OP.KV_STEER:
        return host.steer(rest(reader), response => this.reply(callId, response));
      case OP.KV_STATE:
        if (this.transfer === undefined) return this.reply(callId, NO_BYTES);
        return this.transfer.request(rest(reader), response => this.reply(callId, response));
    }
  }

  private reply(callId: number, response: Uint8Array): void {
    this.send(this.begin(OP.REPLY, callId).u8(STATUS.OK).raw(response));
  }

  private applyStatus({ isSettled, self, hosts, bootstrapped }: StoreClusterView, host: StoreDriver): void {
    host.setClusterView(isSettled, self, hosts, bootstrapped);
  }

  private callerOf(number: number, host: StoreHandler): RelayedCaller {
    return this.callers.getOrInsertComputed(number, () => new RelayedCaller(this, number, host));
  }

  private callEvent(number: number, event: number): void {
    const caller = this.callers.get(number);
    if (caller === undefined) return;
    if (event === CALL_EVENT.ENDED) caller.handler.ended();
    else {
      this.callers.delete(number);
      caller.closed();
    }
  }

  close(): void {
    for (const caller of this.callers.values()) caller.closed();
    this.callers.clear();
    this.transfer?.close();
    this.host?.close();
  }
}

const ANONYMOUS_CALLER: Caller = { tenant: '', deadlineMs: Number.POSITIVE_INFINITY };

/**
 * A caller's stream as the store thread sees it. After it is ended here, it stays registered until the main thread
 * reports it closed.
 */
class RelayedCaller implements BidiWriter<Uint8Array> {
  readonly caller = ANONYMOUS_CALLER;
  readonly handler: CallsHandler;
  private readonly thread: KvThread;
  private readonly number: number;

  constructor(thread: KvThread, number: number, store: StoreHandler) {
    this.thread = thread;
    this.number = number;
    this.handler = new CallsHandler(store, this, thread.soon);
  }

  closed(): void {
    this.handler.closed();
  }

  send(bytes: Uint8Array): boolean {
    return this.thread.passResponses(this.number, bytes);
  }

  pause(): void {
    this.thread.sendControl(this.number, CALLER_WANTS.PAUSE);
  }

  resume(): void {
    this.thread.sendControl(this.number, CALLER_WANTS.RESUME);
  }

  end(): void {
    this.thread.sendControl(this.number, CALLER_WANTS.END);
  }
}
