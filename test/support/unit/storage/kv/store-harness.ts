import { keyOf, keyWords } from '../../../../../src/admin/ops/storage/ranges.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import type { QueueSettings } from '../../../../../src/common/base/queue-policy.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { Message, readMessage } from '../../../../../src/common/contract/message.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import type { JournalLimits } from '../../../../../src/storage/inbox/state/journal.js';
import type { SnapshotEngine } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { contains } from '../../../../../src/storage/kv/kv.js';
import { NO_RINGS } from '../../../../../src/storage/kv/propose/write-barrier.js';
import type { RetainLimits } from '../../../../../src/storage/retain/commands.js';
import { StoreRanges, type StoreRangesOptions } from '../../../../../src/storage/store/store.js';
import { passBarrier } from '../../broker/routes/instant-barrier.js';

/** A frame that the store sent, taken apart up to its body. */
export interface Sent {
  readonly peer: number;
  readonly op: number;
  readonly callId: number;
  readonly body: Buffer;
}

export interface HarnessOptions extends Pick<StoreRangesOptions, 'grace' | 'previousStop'> {
  readonly engine?: SnapshotEngine & { flush?(): void };
  readonly inbox?: Partial<QueueSettings>;
  readonly retain?: Partial<RetainLimits>;
  readonly chunkSessions?: number;
  readonly journalLimits?: Partial<JournalLimits>;
  /** Sends to the other stores of a cluster. Without it, the store is alone. */
  readonly network?: Pick<
    StoreRangesOptions,
    'sendFrame' | 'writeBarrierWire' | 'tuning' | 'clusterView' | 'stored'
  >;
}

export const TENANT = 'acme';
export const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
/** Mesh indices of the other threads. */
export const MQTT_PEERS = [1, 2];
export const MATCH_PEER = 3;

export const TICK_MS = 100;
const INBOX_LIMITS: QueueSettings = {
  queueMessagesMax: 1000,
  queueBytesMax: 1 << 20,
  queueDropPolicy: 'newest',
};
const RETAIN_LIMITS: RetainLimits = { messagesMax: 1_000_000, bytesMax: 2 ** 40 };

/** Runs a single node's store without a thread. The test sends it frames and moves its clock. */
export class StoreHarness {
  readonly engine: NonNullable<HarnessOptions['engine']>;
  readonly ranges: StoreRanges;
  readonly sent: Sent[] = [];
  /** The threads whose rings are full. */
  readonly congestedPeers = new Set<number>();
  nowMs: number;
  /** Milliseconds that pass at each look at the clock. */
  msPerLook = 0;
  freeDiskBytes = 0;
  private readonly options: HarnessOptions;
  private readonly incarnation: number;
  private random: number;
  private callId = 0;

  constructor(options: HarnessOptions = {}, nowMs = 1000, incarnation = 1) {
    this.options = options;
    this.engine = options.engine ?? new MemoryEngine();
    this.nowMs = nowMs;
    this.incarnation = incarnation;
    this.random = incarnation;
    const look = () => (this.nowMs += this.msPerLook);
    this.ranges = new StoreRanges({
      engine: this.engine,
      env: {
        clock: { wallMs: look, monotonicMs: look },
        random: { u32: () => (this.random = (Math.imul(this.random, 1_664_525) + 1_013_904_223) >>> 0) },
        log: NO_LOG,
      },
      nowMs: () => this.nowMs,
      limits: {
        inbox: { ...INBOX_LIMITS, ...options.inbox },
        retain: { ...RETAIN_LIMITS, ...options.retain },
      },
      hashKeys: hashKeys(7),
      mqttPeers: MQTT_PEERS,
      matchPeer: MATCH_PEER,
      send: (peer, bytes, start, end) => this.keep(peer, bytes, start, end),
      congested: peer => this.congestedPeers.has(peer),
      rings: { ...NO_RINGS },
      ...(options.network ?? ALONE),
      tuning: {
        chunkSessions: options.chunkSessions,
        journalLimits: options.journalLimits,
        ...options.network?.tuning,
      },
      flush: () => undefined,
      grace: options.grace,
      previousStop: options.previousStop,
      isGone: () => false,
      freeDiskBytes: () => this.freeDiskBytes,
      isLone: options.network === undefined,
    });
    if (options.network === undefined) this.open();
  }

  private open(): void {
    for (let turns = 0; !this.ranges.isStored; turns++) {
      if (turns === OPENING_TURNS_MAX) throw new Error('the store does not open');
      this.ranges.convert();
      this.ranges.turn();
      this.engine.flush?.();
    }
  }

  /** Opens what is stored, as the next process would. */
  restarted(engine = this.engine): StoreHarness {
    return new StoreHarness({ ...this.options, engine }, this.nowMs, this.incarnation + 1);
  }

  private keep(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const reader = new ByteReader(Buffer.from(bytes.subarray(start, end)));
    const [op, callId] = [reader.u8(), reader.u32()];
    const body = Buffer.from(reader.raw(reader.remaining));
    if (op === OP.ROUTES_RANGE) passBarrier(this.ranges, peer, body);
    else this.sent.push({ peer, op, callId, body });
    return true;
  }

  // -- What threads say ----------------------------------------------------------------------------------------

  /** Hands in a request without a turn; returns its call id. */
  ask(peer: number, op: number, write: (writer: ByteWriter) => void): number {
    this.tell(peer, op, write, ++this.callId);
    return this.callId;
  }

  /** Hands in a frame that expects no answer. */
  tell(peer: number, op: number, write: (writer: ByteWriter) => void, callId = 0): void {
    const frame = new ByteWriter().u8(op).u32(callId);
    write(frame);
    this.ranges.handle(peer, frame.bytes, 0, frame.length);
  }

  /** Sends a request, runs the store, and returns a reader at the answer's status. */
  call(peer: number, op: number, write: (writer: ByteWriter) => void): ByteReader {
    const callId = this.ask(peer, op, write);
    this.settle();
    const reply = this.reply(callId);
    if (reply === undefined) throw new Error(`no reply to op ${op}`);
    return reply;
  }

  /** Answers a request of the store. */
  answer({ peer, callId }: Sent, status: number = STATUS.OK): void {
    this.tell(peer, OP.REPLY, writer => writer.u8(status), callId);
  }

  // -- What the store does -------------------------------------------------------------------------------------

  turn(): void {
    this.ranges.turn();
  }

  /** Runs turns until no work is left and all writes are durable. */
  settle(): void {
    do {
      this.ranges.turn();
      this.engine.flush?.();
    } while (this.ranges.pending);
  }

  /** Writes the queue journal to the keys of the sessions. */
  checkpoint(): void {
    this.ranges.journal.drain();
    this.settle();
  }

  /** Advances the clock, and runs the work that becomes due. */
  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      this.tick(Math.min(TICK_MS, ms - passed));
      this.settle();
    }
  }

  tick(ms = TICK_MS): void {
    const second = Math.floor(this.nowMs / 1000);
    this.nowMs += ms;
    this.ranges.raft.tick();
    this.ranges.tick();
    if (Math.floor(this.nowMs / 1000) > second) this.ranges.second();
  }

  /** Proposes to split a range at the key that an operator would write as `words`, without running a turn. */
  split(service: number, words: string): void {
    const key = keyOf(service, words);
    const { ranges } = this.ranges.serviceOf(service).proposer;
    const { id, epoch } = ranges.find(({ heldBoundary }) => contains(heldBoundary!, key))!.descriptor!;
    this.ranges.raft.split(id, epoch, this.incarnation, ++this.callId, key);
  }

  /** Proposes to merge the first two ranges, without running a turn. */
  merge(service: number): void {
    const [lower, upper] = this.ranges.serviceOf(service).proposer.ranges;
    if (upper !== undefined)
      this.ranges.raft.merge(upper.rangeId, lower!.rangeId, this.incarnation, ++this.callId);
  }

  /** Returns the start keys of the ranges. */
  starts(service: number): string[] {
    return this.ranges
      .serviceOf(service)
      .proposer.ranges.map(({ heldBoundary }) => keyWords(heldBoundary!.start));
  }

  /** The reply to `callId`, taken out of what was sent. */
  reply(callId: number): ByteReader | undefined {
    const at = this.sent.findIndex(frame => frame.op === OP.REPLY && frame.callId === callId);
    return at < 0 ? undefined : new ByteReader(this.sent.splice(at, 1)[0]!.body);
  }

  /** Takes all frames with this op out of what was sent. */
  take(op: number): Sent[] {
    const taken = this.sent.filter(frame => frame.op === op);
    for (const frame of taken) this.sent.splice(this.sent.indexOf(frame), 1);
    return taken;
  }
}

const OPENING_TURNS_MAX = 100;
const ALONE = {
  sendFrame: () => undefined,
  writeBarrierWire: { peers: () => [], request: () => undefined, respond: () => undefined },
};

export function message(topic: string, payload: string, more: Partial<Message> = {}): Message {
  const made = Object.assign(new Message(), { qos: 1, publishedAtMs: 1000 }, more);
  made.topic = Buffer.from(topic);
  made.payload = Buffer.from(payload);
  return made;
}

/** Returns a copy that outlives the reader's bytes. */
export function readMessageCopy(reader: ByteReader): Message {
  const read = readMessage(reader, new Message());
  read.topic = Buffer.from(read.topic);
  read.properties = Buffer.from(read.properties);
  read.payload = Buffer.from(read.payload);
  return read;
}
