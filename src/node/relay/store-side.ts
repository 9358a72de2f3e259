import { type ByteReader, ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Closable } from '../../base/scope.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  CALL_EVENT,
  CALLER_WANTS,
  readCaller,
  readCallerSignal,
  readEntries,
  readClusterView,
  rest,
  type StoreClusterView,
  writeCallerMessage,
  writeCallerSignal,
  writeEntries,
  writeFrameTo,
  writeOpen,
} from '../../contract/kv-relay.js';
import type { Publication } from '../../kv/balance/store-statuses.js';
import { CallsHandler, type StoreHandler } from '../../kv/client/store-server.js';
import type { BidiWriter, Caller } from '../../rpc/handler.js';
import type { StoreDriver } from '../../store/io/driver.js';
import type { TransferHandler } from '../../store/transfer/handler.js';

/** The ring to main. */
export interface KvThreadWire {
  send(bytes: Uint8Array, start: number, end: number): void;
  /** Frames wait that the ring had no room for. */
  readonly congested: boolean;
  /** Bytes on their way. */
  readonly depthBytes: number;
  /** Have the thread's turn end, with what is sent now and what {@link KvThread.turned} does. */
  schedule(): void;
}

/** With more than this on its way to main, callers that still have answers to come are sent away without. */
const DEPTH_BYTES_MAX = 64 * 1024 * 1024;
/** More than this on their way, and frames for other stores are dropped: what a store sends ahead of answers fits. */
const FRAMES_DEPTH_BYTES_MAX = 8 * 1024 * 1024;

/**
 * A store thread's side of contract/kv-relay.ts: takes what main hands on to the store's {@link StoreDriver}, and sends main
 * what the store has for others.
 *
 * Frames for other stores are dropped while too much waits for the ring to main: who sent them sends again what matters.
 * Callers are told to pause then, and have the answers to what they had asked before, up to {@link DEPTH_BYTES_MAX}.
 *
 * Answers are gathered to the end of the thread's turn, so what one flush made durable leaves in one message a caller.
 */
export class KvThread implements Closable {
  /** Frames for other stores that found too much on the way to the ring. */
  dropped = 0;
  private readonly wire: KvThreadWire;
  private host: StoreDriver | undefined;
  private desk: TransferHandler | undefined;
  private readonly callers = new Map<number, RelayedCaller>();
  private gathered: (() => void)[] = [];
  private readonly writer = new ByteWriter(64 * 1024);

  constructor(wire: KvThreadWire) {
    this.wire = wire;
  }

  /** The store serves: main is told so. */
  open(host: KvHost, services: readonly number[], desk?: TransferHandler): void {
    this.host = host;
    this.desk = desk;
    this.send(writeOpen(this.begin(OP.KV_OPEN), host.store.id, services));
  }

  // -- To main -------------------------------------------------------------------------------------------------

  /** A store's frame for another. */
  readonly frame = (store: number, frame: Uint8Array): void => {
    if (this.wire.depthBytes > FRAMES_DEPTH_BYTES_MAX) this.dropped++;
    else this.send(writeFrameTo(this.begin(OP.KV_FRAME), store, frame));
  };

  readonly publish = (changes: readonly Publication[]): void => {
    this.send(writeEntries(this.begin(OP.KV_PUBLISH), changes));
  };

  /** False: the ring is congested, and takes them all the same. */
  answers(caller: number, bytes: Uint8Array): boolean {
    if (this.wire.depthBytes > DEPTH_BYTES_MAX) {
      this.callers.get(caller)?.closed();
      this.want(caller, CALLER_WANTS.END);
    } else this.send(writeCallerMessage(this.begin(OP.KV_ANSWERS), caller, bytes));
    return !this.wire.congested;
  }

  want(caller: number, what: number): void {
    this.send(writeCallerSignal(this.begin(OP.KV_CALLER), caller, what));
  }

  private begin(op: number, callId = 0): ByteWriter {
    return this.writer.reset().u8(op).u32(callId);
  }

  private send({ bytes, length }: ByteWriter): void {
    this.wire.send(bytes, 0, length);
    this.wire.schedule();
  }

  /** Runs it behind the store's turn. */
  readonly soon = (run: () => void): void => {
    this.gathered.push(run);
    this.wire.schedule();
  };

  /** The store has had its turn. */
  turned(): void {
    this.host?.turned();
    this.desk?.look();
    if (this.gathered.length === 0) return;
    const { gathered } = this;
    this.gathered = [];
    for (const run of gathered) run();
  }

  /** The ring to main has room again. */
  drained(): void {
    for (const { handler } of this.callers.values()) handler.room();
  }

  // -- From main -----------------------------------------------------------------------------------------------

  /** Whether an op is one of these. */
  static owns(op: number): boolean {
    return op >= OP.KV_OPEN && op <= OP.KV_STATE;
  }

  /** A frame from main. What is kept of it is copied. */
  onFrame(reader: ByteReader): void {
    const { host } = this;
    const op = reader.u8();
    const callId = reader.u32();
    if (host === undefined) return;
    switch (op) {
      case OP.KV_FRAME:
        return host.frame(rest(reader));
      case OP.KV_CALL:
        return this.callerOf(readCaller(reader), host).handler.message(rest(reader));
      case OP.KV_CALL_EVENT:
        return this.callEvent(readCaller(reader), readCallerSignal(reader));
      case OP.KV_MAP_CHANGED:
        for (const { key, bytes } of readEntries(reader)) host.mapChanged(key, bytes);
        return;
      case OP.KV_CLUSTER_VIEW:
        return this.standing(readStanding(reader), host);
      case OP.KV_STEER:
        return host.steer(rest(reader), answer => this.reply(callId, answer));
      case OP.KV_STATE:
        return this.reply(callId, this.desk?.ask(rest(reader)) ?? NO_BYTES);
    }
  }

  private reply(callId: number, answer: Uint8Array): void {
    this.send(this.begin(OP.REPLY, callId).u8(STATUS.OK).raw(answer));
  }

  private standing({ isSettled, self, hosts, begun }: StoreStanding, host: KvHost): void {
    host.setClusterView(isSettled, self, hosts, bootstrapped);
  }

  private callerOf(number: number, host: StoreHandler): RelayedCaller {
    let caller = this.callers.get(number);
    if (caller === undefined) {
      caller = new RelayedCaller(this, number, host);
      this.callers.set(number, caller);
    }
    return caller;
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
    this.desk?.close();
    this.host?.close();
  }
}

const SOMEBODY: Caller = { tenant: '', deadlineMs: Number.POSITIVE_INFINITY };

/** The stream of a caller whose end is main's. It stays known when it was ended here, until main says that it is closed. */
class RelayedCaller implements BidiWriter<Uint8Array> {
  readonly caller = SOMEBODY;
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
    return this.thread.answers(this.number, bytes);
  }

  pause(): void {
    this.thread.want(this.number, CALLER_WANTS.PAUSE);
  }

  resume(): void {
    this.thread.want(this.number, CALLER_WANTS.RESUME);
  }

  end(): void {
    this.thread.want(this.number, CALLER_WANTS.END);
  }
}
