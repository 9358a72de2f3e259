import { type VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { encodeMessage } from '../raft/codec.js';
import type { Message } from '../raft/message.js';

/** The kinds of items that stores exchange. One frame carries the items of all ranges that two stores share. */
export const ITEM = {
  /** A Raft message. */
  RAFT: 1,
  /** The named replica was removed for good. Body: replica, target (the range that absorbed it, or 0). */
  GONE: 2,
  /** One chunk of a snapshot. */
  CHUNK: 3,
  /** The receiver's progress with a snapshot. */
  CHUNK_RESPONSE: 4,
  /** Asks whether the named replica is still a member. It is answered, with GONE, only if the replica is not. */
  INQUIRY: 5,
  /** The checkpoints of both stores (run-history.ts). Its range is 0, and older releases drop it. */
  RUNS: 6,
  /** A message of a gateway or to one (kv/propose/gateway-wire.ts). Its kind takes the place of the range. */
  GATEWAY: 7,
  /** The part of the log that other replicas still need (log-retention.ts). Older releases drop it. */
  LOG_NOTICE: 8,
} as const;
export type ItemKind = (typeof ITEM)[keyof typeof ITEM];

const FRAME_VERSION = 1;
/** A frame that exceeds this size is sent before the next item is added. */
const FRAME_BYTES_MAX = 128 * 1024; // @tiny 128 2048

/** The headers of a frame and of one item take at most this many bytes. */
const HEADS_BYTES_MAX = 48;

/** So many writers of sent frames are kept for the next ones. */
const SPARE_MAX = 4; // @tiny 0 1

/** Hands a frame to the transport, which may drop it. The bytes are valid only during the call. */
export type StoreSender = (store: number, frame: Uint8Array) => void;

/** Does the same for the frame that consists of `parts`. Returns false if the transport needs it in one piece. */
export type PartsSender = (store: number, parts: readonly Uint8Array[]) => boolean;

/** An entry of this size is not copied into a frame, but ends the frame as a part of its own. */
const PART_BYTES_MIN = 16 * 1024; // @tiny 64 1024

/** Notes the places of large blobs instead of copying them. */
class PartsWriter extends VarintWriter {
  skippedBytes = 0;
  private readonly skipped: { readonly at: number; readonly data: Uint8Array }[] = [];

  override blob(data: Uint8Array): this {
    if (data.length < PART_BYTES_MIN) return super.blob(data);
    this.skipped.push({ at: this.number(data.length).length, data });
    this.skippedBytes += data.length;
    return this;
  }

  /** Returns all that was written, and forgets the blobs. */
  takeParts(): Uint8Array[] {
    const parts: Uint8Array[] = [];
    let from = 0;
    for (const { at, data } of this.skipped.splice(0)) {
      parts.push(this.bytes.subarray(from, at), data);
      from = at;
    }
    this.skippedBytes = 0;
    return [...parts, this.bytes.subarray(from, this.length)];
  }
}

/** Batches outgoing items into one frame per destination store. */
export class Frames {
  private readonly from: number;
  /** A change of this number tells the receivers that this store has restarted. */
  starts: number;
  readonly send: StoreSender;
  private readonly sendParts: PartsSender | undefined;
  private byStore = new Map<number, VarintWriter>();
  private readonly spare: VarintWriter[] = [];
  private readonly body = new PartsWriter(1024);
  sent = 0;
  items = 0;

  constructor(from: number, starts: number, send: StoreSender, sendParts?: PartsSender) {
    this.from = from;
    this.starts = starts;
    this.send = send;
    this.sendParts = sendParts;
  }

  message(store: number, range: number, message: Message): void {
    const { body } = this;
    encodeMessage(body.reset(), message);
    if (body.skippedBytes === 0) return this.add(store, ITEM.RAFT, range, body.view());
    this.items++;
    const frame = this.open(store)
      .byte(ITEM.RAFT)
      .number(range)
      .number(body.length + body.skippedBytes);
    this.byStore.delete(store);
    this.flushOne(store, frame, [frame.view(), ...body.takeParts()]);
  }

  add(store: number, kind: ItemKind, range: number, body: Uint8Array): void {
    this.items++;
    const frame = this.open(store).byte(kind).number(range).blob(body);
    if (frame.length <= FRAME_BYTES_MAX) return;
    this.byStore.delete(store);
    this.flushOne(store, frame);
  }

  /** Writes a frame with one large item, which the caller owns and may `send` any number of times. */
  single(
    store: number,
    kind: ItemKind,
    range: number,
    body: Uint8Array,
    frame = new VarintWriter(HEADS_BYTES_MAX + body.length),
  ): VarintWriter {
    return this.begin(store, frame.reset()).byte(kind).number(range).blob(body);
  }

  private begin(store: number, frame: VarintWriter): VarintWriter {
    return frame.byte(FRAME_VERSION).number(this.from).number(store).number(this.starts);
  }

  /** Returns the pending frame for `store`, and starts one if needed. */
  private open(store: number): VarintWriter {
    let frame = this.byStore.get(store);
    if (frame === undefined) {
      frame = this.begin(store, this.spare.pop() ?? new VarintWriter());
      this.byStore.set(store, frame);
    }
    return frame;
  }

  /** The number of frames that have not been sent yet. */
  get waiting(): number {
    return this.byStore.size;
  }

  flush(): void {
    const { byStore } = this;
    if (byStore.size === 0) return;
    // The obsolete tables of a long-lived map would carry sent frames into the old generation.
    this.byStore = new Map();
    for (const [store, frame] of byStore) this.flushOne(store, frame);
  }

  clear(): void {
    this.byStore.clear();
  }

  private flushOne(store: number, frame: VarintWriter, parts?: readonly Uint8Array[]): void {
    this.sent++;
    if (parts === undefined) this.send(store, frame.view());
    else if (!this.sendParts?.(store, parts)) this.send(store, Buffer.concat(parts));
    if (this.spare.length < SPARE_MAX) this.spare.push(frame.reset());
  }
}

/** The header that precedes a frame's items. */
export interface FrameHead {
  readonly from: number;
  readonly to: number;
  readonly starts: number;
}

/** Reads a frame's header. It returns undefined if the header is malformed or has another version. */
export function readFrameHead(reader: VarintReader): FrameHead | undefined {
  const version = reader.byte();
  const head = { from: reader.number(), to: reader.number(), starts: reader.number() };
  return reader.broken || version !== FRAME_VERSION ? undefined : head;
}
