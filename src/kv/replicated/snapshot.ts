import { ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock, Random } from '../../base/env.js';
import { VarintReader, VarintWriter } from '../../base/varint.js';
import { crc32c } from '../engine/crc32c.js';
import type { EngineSnapshot, SnapshotEngine } from '../engine/engine.js';
import { copyOf } from '../keys.js';
import type { StoreParts, ValueEncoder } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';
import { getDescriptor } from './descriptor.js';
import { type Frames, ITEM } from './frames.js';
import { randomU53 } from './identity.js';
import { writeSnapshotHead } from './install.js';
import { RangeLog } from './log.js';
import type { Replica } from './replica.js';
import { type Span, stateSpans } from './spans.js';

export interface SnapshotLimits {
  /** A chunk ends once it reaches this size. A record is never cut, so a large record makes a larger chunk. */
  readonly chunkBytesMax: number;
  /** At most this many chunks are unacknowledged. They stay in memory until they are acknowledged. */
  readonly windowChunksMax: number;
  /**
   * A store reads at most this many snapshots at a time, because each pins a snapshot of the engine. Fully read
   * snapshots do not count: the receiver may hold one back until an operator has chosen between two overlapping ranges.
   */
  readonly transfersMax: number;
  /** Unacknowledged chunks are resent after `resendMs` of silence, and the transfer ends after `silenceMsMax`. */
  readonly resendMs: number;
  readonly silenceMsMax: number;
  /** A transfer ends after this long, because the engine must retain all data that is overwritten meanwhile. */
  readonly ageMsMax: number;
}

export const SNAPSHOT_LIMITS: SnapshotLimits = {
  chunkBytesMax: 128 * 1024,
  windowChunksMax: 8,
  transfersMax: 4,
  resendMs: 1000,
  silenceMsMax: 20_000,
  ageMsMax: 600_000,
};

/** One chunk of a snapshot, as it is sent between stores. */
export interface Chunk {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly transfer: number;
  readonly number: number;
  /** One of {@link PART}. */
  readonly part: number;
  readonly bytes: Uint8Array;
}

/** A chunk is followed by more, is the last one, or is an empty request for the receiver's progress. */
export const PART = { MORE: 0, LAST: 1, REQUEST: 2 } as const;

/** The receiver's report on its progress with a snapshot. */
export interface ChunkResponse {
  /** The id of the receiving replica. */
  readonly from: ReplicaId;
  readonly transfer: number;
  /** The number of chunks that the receiver has stored durably. */
  readonly received: number;
  /** One of {@link PROGRESS}. */
  readonly progress: number;
}

/**
 * `TAKEN` means that the receiver has accepted the snapshot or no longer needs it. `UNKNOWN` means that it has no
 * chunks.
 */
export const PROGRESS = { UNDER_WAY: 0, TAKEN: 1, UNKNOWN: 2 } as const;

export function encodeChunk(writer: VarintWriter, chunk: Chunk): Uint8Array {
  const { from, to, transfer, number, part, bytes } = chunk;
  writer.reset().number(from).number(to).number(transfer).number(number).byte(part);
  return writer
    .number(crc32c(bytes, 0, bytes.length, number))
    .blob(bytes)
    .view();
}

/** Decodes a chunk and copies its bytes. It returns undefined if the chunk is malformed or fails its checksum. */
export function decodeChunk(body: Uint8Array): Chunk | undefined {
  const reader = new VarintReader(body);
  const from = reader.number();
  const to = reader.number();
  const transfer = reader.number();
  const number = reader.number();
  const part = reader.byte();
  const checksum = reader.number();
  const bytes = reader.blob();
  if (!reader.isDone || crc32c(bytes, 0, bytes.length, number) !== checksum) return undefined;
  return { from, to, transfer, number, part, bytes: copyOf(bytes) };
}

export function encodeChunkResponse(writer: VarintWriter, response: ChunkResponse): Uint8Array {
  const { from, transfer, received, progress } = response;
  return writer.reset().number(from).number(transfer).number(received).byte(progress).view();
}

export function decodeChunkResponse(body: Uint8Array): ChunkResponse | undefined {
  const reader = new VarintReader(body);
  const from = reader.number();
  const transfer = reader.number();
  const received = reader.number();
  const progress = reader.byte();
  return reader.isDone ? { from, transfer, received, progress } : undefined;
}

/** The transfer of one snapshot to one follower. */
interface Transfer {
  readonly replica: Replica;
  readonly to: ReplicaId;
  readonly store: number;
  readonly id: number;
  readonly index: number;
  readonly snapshot: EngineSnapshot;
  readonly encode: ValueEncoder | undefined;
  readonly spans: readonly Span[];
  spanAt: number;
  /** The first key that has not been sent yet. */
  next: Uint8Array;
  head: Uint8Array | undefined;
  /** The unacknowledged chunks, starting at number `acked`. */
  window: Chunk[];
  acked: number;
  isRead: boolean;
  readonly startedMs: number;
  heardMs: number;
  sentMs: number;
}

/**
 * Sends snapshots to followers that need entries which the log no longer has.
 *
 * The data is read from a snapshot of the engine, in which the applied index and the range's state are consistent.
 * Writes continue meanwhile and are not seen. Chunks are read between turns, whenever the window has space.
 * Unacknowledged chunks stay in memory, so the sender can resume from the receiver's position after any loss.
 */
export class SnapshotSender {
  private readonly engine: SnapshotEngine;
  private readonly clock: Clock;
  private readonly random: Random;
  private readonly frames: Frames;
  private readonly limits: SnapshotLimits;
  private readonly parts: StoreParts;
  private transfers: Transfer[] = [];
  private readonly body = new VarintWriter(4096);
  private readonly records = new ByteWriter(4096);
  /** The number of chunks sent, including resends, for the metrics. */
  chunks = 0;

  constructor(
    engine: SnapshotEngine,
    env: { readonly clock: Clock; readonly random: Random },
    frames: Frames,
    limits: SnapshotLimits,
    parts: StoreParts = {},
  ) {
    this.parts = parts;
    this.engine = engine;
    this.clock = env.clock;
    this.random = env.random;
    this.frames = frames;
    this.limits = limits;
  }

  get count(): number {
    return this.transfers.length;
  }

  /** The number of transfers that are still reading from the engine. */
  private get reading(): number {
    return this.transfers.filter(({ isRead }) => !isRead).length;
  }

  /** Starts to send a snapshot. If that is not possible now, it reports a failure to Raft, which asks again later. */
  begin(replica: Replica, to: ReplicaId, store: number): void {
    if (this.transfers.some(transfer => transfer.replica === replica && transfer.to === to)) return;
    if (store === 0 || this.reading >= this.limits.transfersMax) {
      replica.raft.snapshotSent(to, 0, false);
      return;
    }
    const snapshot = this.engine.snapshot();
    const log = RangeLog.open(replica.rangeId, snapshot);
    const descriptor = getDescriptor(snapshot, replica.rangeId);
    if (
      log === undefined ||
      descriptor === undefined ||
      this.parts.journal?.isComplete(descriptor.boundary, snapshot) === false
    ) {
      snapshot.close();
      replica.raft.snapshotSent(to, 0, false);
      return;
    }
    const index = log.applied;
    const meta = { index, term: log.term(index)!, configuration: log.configurationAt(index) };
    const head = new ByteWriter(512);
    writeSnapshotHead(head, { meta, descriptor });
    const spans = stateSpans(descriptor);
    const nowMs = this.clock.monotonicMs();
    const transfer: Transfer = {
      replica,
      to,
      store,
      index,
      snapshot,
      encode: this.parts.shared?.encoder(snapshot),
      spans,
      spanAt: 0,
      next: spans[0]!.start,
      window: [],
      id: randomU53(this.random),
      head: head.copy(),
      acked: 0,
      isRead: false,
      startedMs: nowMs,
      heardMs: nowMs,
      sentMs: nowMs,
    };
    this.transfers.push(transfer);
    replica.snapshotsInFlight.set(to, index);
    this.fill(transfer);
  }

  /** Handles the receiver's progress report. */
  onResponse(replica: Replica, store: number, response: ChunkResponse): void {
    const transfer = this.transfers.find(({ id, store: to }) => id === response.transfer && to === store);
    if (transfer === undefined || transfer.replica !== replica || transfer.to !== response.from) return;
    if (response.received > transfer.acked + transfer.window.length) return;
    transfer.heardMs = this.clock.monotonicMs();
    const { progress } = response;
    if (progress === PROGRESS.TAKEN || (progress === PROGRESS.UNKNOWN && transfer.acked > 0)) {
      this.end(transfer, progress === PROGRESS.TAKEN);
      return;
    }
    if (response.received <= transfer.acked) return;
    transfer.window.splice(0, response.received - transfer.acked);
    transfer.acked = response.received;
    this.fill(transfer);
  }

  /** Resends unacknowledged chunks, and ends transfers that are obsolete or have timed out. */
  tick(): void {
    if (this.transfers.length === 0) return;
    const nowMs = this.clock.monotonicMs();
    const { resendMs, silenceMsMax, ageMsMax } = this.limits;
    for (const transfer of [...this.transfers]) {
      const { replica, heardMs, sentMs, window } = transfer;
      const isObsolete =
        replica.isDestroyed || !replica.isLeader || replica.log.snapshot.index > transfer.index;
      if (isObsolete || nowMs - heardMs >= silenceMsMax || nowMs - transfer.startedMs >= ageMsMax)
        this.end(transfer, false);
      else if (nowMs - Math.max(heardMs, sentMs) >= resendMs) {
        transfer.sentMs = nowMs;
        for (const chunk of window.length > 0 ? window : [progressRequest(transfer)])
          this.send(transfer, chunk);
      } else this.fill(transfer);
    }
  }

  close(): void {
    for (const transfer of this.transfers) release(transfer);
    this.transfers = [];
  }

  private end(transfer: Transfer, ok: boolean): void {
    this.transfers = this.transfers.filter(other => other !== transfer);
    release(transfer);
    if (!transfer.replica.isDestroyed) transfer.replica.raft.snapshotSent(transfer.to, transfer.index, ok);
  }

  /** Reads and sends one chunk if the window has space. One at a time lets the store serve requests in between. */
  private fill(transfer: Transfer): void {
    if (transfer.isRead || transfer.window.length >= this.limits.windowChunksMax) return;
    const bytes = this.read(transfer);
    const number = transfer.acked + transfer.window.length;
    const { to, id } = transfer;
    const part = transfer.isRead ? PART.LAST : PART.MORE;
    if (transfer.isRead) transfer.snapshot.close();
    const chunk = { from: transfer.replica.id, to, transfer: id, number, part, bytes };
    transfer.window.push(chunk);
    transfer.sentMs = this.clock.monotonicMs();
    this.send(transfer, chunk);
  }

  private send({ replica, store }: Transfer, chunk: Chunk): void {
    this.chunks++;
    this.frames.add(store, ITEM.CHUNK, replica.rangeId, encodeChunk(this.body, chunk));
    this.body.reset();
  }

  /** Reads the records of the next chunk. */
  private read(transfer: Transfer): Uint8Array {
    const records = this.records.reset();
    if (transfer.head !== undefined) records.raw(transfer.head);
    transfer.head = undefined;
    const { chunkBytesMax } = this.limits;
    while (records.length < chunkBytesMax) {
      const span = transfer.spans[transfer.spanAt]!;
      let isCut = false;
      transfer.snapshot.scan(transfer.next, span.end, (key, value) => {
        if (records.length >= chunkBytesMax) {
          transfer.next = copyOf(key);
          isCut = true;
          return false;
        }
        records.blob(key).blob(transfer.encode?.(key, value) ?? value);
        return true;
      });
      if (isCut) return records.take();
      transfer.spanAt++;
      if (transfer.spanAt === transfer.spans.length) {
        transfer.isRead = true;
        return records.take();
      }
      transfer.next = transfer.spans[transfer.spanAt]!.start;
    }
    return records.take();
  }
}

function release({ replica, to, snapshot, isRead }: Transfer): void {
  if (!isRead) snapshot.close();
  replica.snapshotsInFlight.delete(to);
}

/** Returns a progress request for a receiver that has all chunks but has not accepted the snapshot yet. */
function progressRequest({ replica, to, id, acked }: Transfer): Chunk {
  return { from: replica.id, to, transfer: id, number: acked, part: PART.REQUEST, bytes: NO_BYTES };
}
