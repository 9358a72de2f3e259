/**
 * Runs stores without threads, and records what passes their seams: requests and replies, commands and results, reads, and
 * stored keys.
 *
 * A record must depend on formats only. So every range has one voter, stores and ranges have fixed ids, the cluster's time
 * stands still unless a step sets it, other random numbers become placeholders, and the lines of a step are a sorted set.
 */
import { vi } from 'vitest';
import { ByteReader, ByteWriter } from '../../../src/common/base/bytes.js';
import { VarintReader } from '../../../src/common/base/varint.js';
import { OP, STATUS } from '../../../src/common/contract/contract.js';
import { TAKES_SOURCES } from '../../../src/common/contract/inbox-messages.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { INBOX_COMMAND } from '../../../src/storage/inbox/format/commands.js';
import { READ } from '../../../src/storage/inbox/format/read-kinds.js';
import { InboxCoprocessor } from '../../../src/storage/inbox/inbox.js';
import type { ClusterView } from '../../../src/storage/kv/balance/cluster-view.js';
import { OwnStatus } from '../../../src/storage/kv/balance/own-status.js';
import type { KvWriter } from '../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../src/storage/kv/engine/memory-engine.js';
import { type Coprocessor, NO_HINTS, wholeService } from '../../../src/storage/kv/kv.js';
import { MapCoprocessor } from '../../../src/storage/kv/map/map.js';
import { GATEWAY_MESSAGE, GatewayWire, readSpan } from '../../../src/storage/kv/propose/gateway-wire.js';
import { NO_RINGS } from '../../../src/storage/kv/propose/write-barrier.js';
import { type Descriptor, firstRange } from '../../../src/storage/kv/replicated/descriptor.js';
import { readFrameHead } from '../../../src/storage/kv/replicated/frames.js';
import { openIdentity } from '../../../src/storage/kv/replicated/identity.js';
import { RetainCoprocessor } from '../../../src/storage/retain/retain.js';
import { StoreRanges, type StoreRangesOptions } from '../../../src/storage/store/store.js';
import { passBarrier } from '../unit/broker/routes/instant-barrier.js';
import { serveOldFormats } from '../unit/storage/kv/old-formats.js';
import { NO_LOG } from '../unit/storage/kv/store-harness.js';
import { type Golden, textOf } from './golden.js';
import { NOW_MS } from './values.js';

const [MQTT, MATCH] = [1, 2];
const TICK_MS = 100;

/** The range version of the recorded scenarios. A later version gets scenarios of its own. */
const VERSION = 10;

const LIMITS = {
  inbox: {
    queueMessagesMax: 1001,
    queueBytesMax: 1_000_002,
    queueDropPolicy: 'newest',
    connectedQueuesBytesMax: 2_000_006,
    backlogAwaySecondsMax: 3004,
    backlogWhileConnected: true,
  },
  retain: { messagesMax: 4005, bytesMax: 5_000_006 },
} as const;

type Write = (writer: ByteWriter) => unknown;

/** Remembers the keys that were written, each with the last value that was put. */
class RecordingEngine extends MemoryEngine {
  readonly written = new Map<string, Buffer | undefined>();

  override put(key: Uint8Array, value: Uint8Array): void {
    this.written.set(Buffer.from(key).toString('hex'), Buffer.from(value));
    super.put(key, value);
  }

  override remove(key: Uint8Array): void {
    const name = Buffer.from(key).toString('hex');
    if (!this.written.has(name) && this.get(key) !== undefined) this.written.set(name, undefined);
    super.remove(key);
  }
}

export class Store {
  readonly id: number;
  readonly engine = new RecordingEngine();
  ranges!: StoreRanges;
  /** The requests that the store has sent to its mqtt thread, and that have no reply yet. */
  readonly calls: { readonly op: number; readonly callId: number }[] = [];
  private readonly world: Stores;
  private readonly replies = new Map<number, Buffer>();
  private lastCallId = 0;
  private starts = 0;

  constructor(world: Stores, id: number, options: Partial<StoreRangesOptions>) {
    this.world = world;
    const halves = [0, id];
    this.id = openIdentity(this.engine, { u32: () => halves.shift()! }).store;
    this.start(options);
  }

  /** Opens what is stored, as a new process does. */
  start(options: Partial<StoreRangesOptions> = {}): void {
    const { world } = this;
    let seed = this.id + 1000 * ++this.starts;
    this.ranges?.raft.close();
    this.ranges = new StoreRanges({
      engine: this.engine,
      env: {
        clock: { wallMs: () => world.nowMs, monotonicMs: () => world.elapsedMs },
        random: { u32: () => (seed = (Math.imul(seed, 1_664_525) + 1_013_904_223) >>> 0) },
        log: NO_LOG,
      },
      nowMs: () => world.nowMs,
      limits: LIMITS,
      hashKeys: hashKeys(7),
      mqttPeers: [MQTT],
      matchPeer: MATCH,
      send: (peer, bytes, start, end) => this.receive(peer, Buffer.from(bytes.subarray(start, end))),
      congested: () => false,
      rings: { ...NO_RINGS },
      sendFrame: (to, frame) => world.carry(this.id, to, Buffer.from(frame)),
      writeBarrierWire: { peers: () => [], request: () => undefined, respond: () => undefined },
      flush: () => undefined,
      isGone: store => world.gone.has(store),
      clusterView: () => world.view,
      freeDiskBytes: () => world.freeDiskBytes,
      isLone: false,
      tuning: { chunkSessions: 2 },
      ...options,
    });
    // A scenario raises the versions of its ranges itself, also on a standalone node.
    this.ranges.convert = () => undefined;
    serveOldFormats(this.ranges);
    world.name(
      this.ranges.inbox.proposer.incarnation,
      `incarnation ${this.starts} of ${this.id.toString(16)}`,
    );
  }

  /** Creates the first range of a service, with this store as its only voter. */
  bootstrap(service: number, id: number, more: Partial<Descriptor> = {}): void {
    const first = firstRange(wholeService(service), this.id, { u32: () => 1 });
    this.ranges.raft.bootstrap({ ...first, id, keySpaceId: id + 0x100, version: VERSION, ...more });
  }

  private receive(peer: number, frame: Buffer): boolean {
    const [op, callId, body] = [frame[0]!, frame.readUInt32LE(1), frame.subarray(5)];
    if (op === OP.ROUTES_RANGE) {
      passBarrier(this.ranges, peer, body);
      return true;
    }
    if (op === OP.REPLY) this.replies.set(callId, body);
    // The call id of INBOX_MESSAGES is its recipient. Other call ids are counters.
    else if (callId === 0 || op === OP.INBOX_MESSAGES) this.world.note('frame', frame);
    else {
      this.calls.push({ op, callId });
      this.world.note('frame', Uint8Array.of(op), '<call>', body);
    }
    return true;
  }

  private send(op: number, callId: number, write: Write): Buffer {
    const writer = new ByteWriter().u8(op).u32(callId);
    write(writer);
    const frame = writer.copy();
    this.ranges.handle(MQTT, frame, 0, frame.length);
    this.world.settle();
    return frame;
  }

  /** Sends a request of the mqtt thread that wants no reply. */
  tell(op: number, write: Write): void {
    this.world.note('frame', this.send(op, 0, write));
  }

  /** Sends a request of the mqtt thread, and returns a function that waits for the reply. */
  ask(op: number, write: Write): () => ByteReader {
    const callId = ++this.lastCallId;
    const body = this.send(op, callId, write).subarray(5);
    return () => {
      this.world.until(() => this.replies.has(callId));
      const reply = this.replies.get(callId)!;
      this.world.note('frame', Uint8Array.of(op), '<call>', body, '=>', this.replyAsReleased(op, reply));
      return new ByteReader(reply);
    };
  }

  /** The releases that served ranges below version 15 ended the reply to an insert with 1, and those of version 15 with 2. */
  private replyAsReleased(op: number, reply: Buffer): Buffer {
    const { version } = this.ranges.inbox.proposer.directory;
    if (version > 15 || op !== OP.INBOX_INSERT || reply.at(-1) !== TAKES_SOURCES) return reply;
    return Buffer.concat([reply.subarray(0, -1), Uint8Array.of(version < 15 ? 1 : 2)]);
  }

  call(op: number, write: Write): ByteReader {
    return this.ask(op, write)();
  }

  /** Waits for a request to the mqtt thread, and replies OK. */
  answer(op: number): void {
    const find = () => this.calls.findIndex(one => one.op === op);
    this.world.until(() => find() >= 0);
    const { callId } = this.calls.splice(find(), 1)[0]!;
    const reply = this.send(OP.REPLY, callId, writer => writer.u8(STATUS.OK));
    this.world.note('frame', reply.subarray(0, 1), '<call>', reply.subarray(5));
  }
}

/** A recorded line. Its first part decides whether a step keeps it. */
export interface Line {
  readonly label: string;
  readonly parts: readonly (Uint8Array | string)[];
}

/** Returns true for the lines that a step is about. `bytes` are the line's first part. */
export type Selector = (label: string, bytes: Uint8Array) => boolean;

export class Stores {
  readonly stores: Store[] = [];
  readonly gone = new Set<number>();
  nowMs = NOW_MS;
  elapsedMs = 0;
  freeDiskBytes = 0;
  view: ClusterView | undefined;
  /** The items that the stores have sent each other in the current step, in their order. */
  private items: { readonly kind: number; readonly range: number; readonly body: Uint8Array }[] = [];
  private lines: Line[] = [];
  private readonly placeholders = new Map<string, string>();
  private readonly frames: (() => void)[] = [];
  private readonly reads = new Map<number, Uint8Array>();
  private readonly steps: (() => string[])[] = [];
  private readonly records: string[][] = [];
  private readonly golden: Golden;
  private readonly selects: Selector;

  constructor(golden: Golden, selects: Selector) {
    this.golden = golden;
    this.selects = selects;
  }

  add(id: number, options: Partial<StoreRangesOptions> = {}): Store {
    this.stores.push(new Store(this, id, options));
    return this.stores.at(-1)!;
  }

  // -- Recording -----------------------------------------------------------------------------------------------

  /**
   * Declares the next step of the scenario as a test, which also plays the earlier steps if they have not run. If today's
   * code decides differently within the same formats, `asReleased` checks the difference and takes it out of the lines.
   */
  step(
    name: string,
    play: () => unknown,
    selects = this.selects,
    asReleased = (lines: readonly string[]) => lines,
  ): void {
    const at = this.steps.push(() => this.record(play, selects)) - 1;
    this.golden.lines(name, () => {
      while (this.records.length <= at) this.records.push(this.steps[this.records.length]!());
      return asReleased(this.records[at]!);
    });
  }

  /** Lets a name stand for a random number. */
  name(number: number, name: string): number {
    this.placeholders.set(new ByteWriter().u53(number).copy().toString('latin1'), name);
    return number;
  }

  note(label: string, ...parts: Line['parts']): void {
    this.lines.push({ label, parts });
  }

  /** Drops what the current step has recorded so far, which only arranges it. */
  forget(): void {
    this.settle();
    this.lines = [];
    this.items = [];
    for (const { engine } of this.stores) engine.written.clear();
  }

  private record(play: () => unknown, selects: Selector): string[] {
    this.forget();
    const spies = [
      this.spyOnCommands('inbox command', InboxCoprocessor.prototype),
      this.spyOnCommands('retain command', RetainCoprocessor.prototype),
      this.spyOnCommands('map command', MapCoprocessor.prototype),
      this.spyOnReads(),
    ];
    try {
      play();
      this.settle();
    } finally {
      for (const spy of spies) spy.mockRestore();
    }
    for (const { engine } of this.stores) this.noteWritten(engine);
    const texts = this.lines
      .filter(({ label, parts }) => selects(label, parts[0] as Uint8Array))
      .map(({ label, parts }) => {
        const words = parts.map(part => (typeof part === 'string' ? part : textOf(part, this.placeholders)));
        return `${label}: ${words.join(' ')}`;
      });
    return [...new Set(texts)].sort();
  }

  private spyOnCommands(label: string, prototype: Coprocessor) {
    const { mutate } = prototype;
    const note = (command: Buffer, result: Buffer) => {
      if (prototype === InboxCoprocessor.prototype && command[0] === INBOX_COMMAND.ATTACH_AS)
        this.name(new ByteReader(command, 1).u53(), 'unused attachment');
      this.note(label, command, '=>', result);
    };
    return vi.spyOn(prototype, 'mutate').mockImplementation(function (
      this: Coprocessor,
      input: ByteReader,
      writer: KvWriter,
      output: ByteWriter,
    ) {
      const [command, at] = [Buffer.from(input.bytes.subarray(input.position, input.end)), output.length];
      mutate.call(this, input, writer, output);
      note(command, output.copy().subarray(at));
    });
  }

  /** Records each read with its answer, without the id that joins them. */
  private spyOnReads() {
    const { send } = GatewayWire.prototype;
    const onMessage = (kind: number, bytes: Buffer) => {
      if (kind !== GATEWAY_MESSAGE.READ && kind !== GATEWAY_MESSAGE.READ_RESPONSE) return;
      const reader = new ByteReader(bytes);
      const id = reader.u53();
      if (kind === GATEWAY_MESSAGE.READ) this.reads.set(id, bytes.subarray(8));
      if (kind === GATEWAY_MESSAGE.READ || reader.u8() === 0) return;
      const read = this.reads.get(id)!;
      if (read[0] !== READ.STATUS) return this.note('read', read, '=>', bytes.subarray(8));
      // The applied index, which follows the boundary and the range, depends on the batching.
      readSpan(reader);
      const at = reader.position + 8;
      this.note('read', read, '=>', bytes.subarray(8, at), '<index>', bytes.subarray(at + 8));
    };
    return vi.spyOn(GatewayWire.prototype, 'send').mockImplementation(function (
      this: GatewayWire,
      to,
      kind,
      body,
    ) {
      // biome-ignore lint/complexity/useLiteralKeys: the member is private
      onMessage(kind, (body ?? this['writer']).copy());
      send.call(this, to, kind, body);
    });
  }

  /** Waits for the first item or gateway message of a kind, and returns its kind and its body. */
  item(kind: number, gatewayKind?: number): Buffer {
    const find = () => this.items.find(one => one.kind === kind && (gatewayKind ?? one.range) === one.range);
    this.until(() => find() !== undefined);
    return Buffer.concat([Uint8Array.of(gatewayKind ?? kind), find()!.body]);
  }

  noteItem(kind: number, gatewayKind?: number): void {
    const label = gatewayKind === undefined ? 'item' : 'gateway message';
    this.note(label, this.item(kind, gatewayKind));
  }

  private noteWritten(engine: RecordingEngine): void {
    for (const [name, value] of engine.written) {
      const key = Buffer.from(name, 'hex');
      if (value !== undefined) this.note('stored', key, '=', value);
      if (engine.get(key) === undefined) this.note('deleted', key);
    }
  }

  // -- Running -------------------------------------------------------------------------------------------------

  carry(from: number, to: number, frame: Buffer): void {
    const reader = new VarintReader(frame);
    readFrameHead(reader);
    while (reader.remaining > 0)
      this.items.push({ kind: reader.byte(), range: reader.number(), body: reader.blob() });
    if (!this.gone.has(from) && !this.gone.has(to))
      this.frames.push(() => this.stores.find(({ id }) => id === to)?.ranges.raft.step(from, frame));
  }

  /** Tells all stores where the ranges are. */
  gossip(): void {
    this.pass(TICK_MS);
    const loadOf = () => ({ ...NO_HINTS, writesPerSecond: 0, queriesPerSecond: 0, queryMicros: 0 });
    const stores = this.stores.map(({ id, ranges }) => ({
      store: id,
      alive: true,
      replicas: new OwnStatus({ loadOf }).of(ranges.raft.replicas, this.elapsedMs),
    }));
    this.view = { stores } as unknown as ClusterView;
    this.pass(TICK_MS);
  }

  /** Runs all turns and delivers all frames, while no time passes. */
  settle(): void {
    for (let rounds = 0; rounds < 10_000; rounds++) {
      for (const { ranges } of this.stores) ranges.turn();
      const frames = this.frames.splice(0);
      for (const arrive of frames) arrive();
      if (frames.length === 0 && !this.stores.some(({ ranges }) => ranges.pending)) return;
    }
    throw new Error('the stores do not come to rest');
  }

  /** Lets timers run. The cluster's time stays as it is. */
  pass(ms: number): void {
    for (let left = ms; left > 0; left -= TICK_MS) {
      this.elapsedMs += TICK_MS;
      for (const { ranges } of this.stores) {
        ranges.raft.tick();
        ranges.tick();
        if (this.elapsedMs % 1000 === 0) ranges.second();
      }
      this.settle();
    }
  }

  until(isDone: () => boolean): void {
    for (let waitedMs = 0; !isDone(); waitedMs += TICK_MS) {
      if (waitedMs > 30_000) throw new Error('the stores do not reach the awaited state');
      this.pass(TICK_MS);
    }
  }
}
