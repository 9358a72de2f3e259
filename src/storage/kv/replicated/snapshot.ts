import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { crc32c } from '../engine/crc32c.js';
import type { EngineSnapshot, SnapshotEngine } from '../engine/engine.js';
import { beginScanStep } from '../engine/scan-time.js';
import { copyOf } from '../keys.js';
import type { StoreParts, ValueEncoder } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';
import { type Frames, ITEM } from './frames.js';
import { randomU53 } from './identity.js';
import { COPY_SHARE, writeSnapshotHead } from './install.js';
import type { Replica } from './replica.js';
import { type Span, stateSpans } from './spans.js';

export interface SnapshotLimits {
  /** A chunk ends once it reaches this size. A record is never cut, so a large record makes a larger chunk. */
  readonly chunkBytesMax: number;
  /** At most this many chunks are unacknowledged, and stay in memory. The transfers to one store share them. */
  readonly windowChunksMax: number;
  /**
   * A store reads at most this many snapshots at a time, because each pins a snapshot of the engine. Fully read
   * snapshots do not count: the receiver may hold one back until an operator has chosen between two overlapping ranges.
   */
  readonly transfersMax: number;
  /** Chunks are resent after `resendMs` without progress, and the transfer ends after `silenceMsMax`. */
  readonly resendMs: number;
  readonly silenceMsMax: number;
  /** A receiver that has all chunks gets a newer snapshot if it cannot admit this one for so long. */
  readonly admissionMsMax: number;
  /** A receiver without room is asked again after this long. */
  readonly noRoomPauseMs: number;
}

export const SNAPSHOT_LIMITS: SnapshotLimits = {
  chunkBytesMax: 128 * 1024,
  // Three MiB allow 100 MB/s at a round trip of 30 ms, and fit into a link between stores.
  windowChunksMax: 24,
  transfersMax: 4,
  resendMs: 1000,
  silenceMsMax: 20_000,
  admissionMsMax: 600_000,
  noRoomPauseMs: 30_000,
};

/** The window shrinks to this size while a chunk takes longer than `SLOW_MS`, because heartbeats wait behind it. */
const SLOW_WINDOW_CHUNKS = 8;
const SLOW_MS = 250;
/** A turn sends at most this many chunks, unless the traffic asks for more. The store serves requests in between. */
const TURN_CHUNKS = 2;
/** The growth of the sender's data file ends no transfer while the disk has this much free space. */
const FREE_BYTES_AMPLE = 256 * 1024 * 1024;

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
 * chunks. `NO_ROOM` refuses the snapshot, and older releases take it for a lack of progress.
 */
export const PROGRESS = { UNDER_WAY: 0, TAKEN: 1, UNKNOWN: 2, NO_ROOM: 3 } as const;

export function encodeChunk(writer: VarintWriter, chunk: Chunk): Uint8Array {
  const { from, to, transfer, number, part, bytes } = chunk;
  writer.reset().number(from).number(to).number(transfer).number(number).byte(part);
  return writer
    .number(crc32c(bytes, 0, bytes.length, number))
    .blob(bytes)
    .view();
}

/** Decodes a chunk, whose bytes are a view. It returns undefined if the chunk is malformed or damaged. */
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
  return { from, to, transfer, number, part, bytes };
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
  readonly epoch: number;
  readonly snapshot: EngineSnapshot;
  /** The size of the engine's file when the snapshot was taken. */
  readonly fileBytes: number;
  readonly encode: ValueEncoder | undefined;
  readonly spans: readonly Span[];
  spanAt: number;
  /** The first key that has not been sent yet. */
  next: Uint8Array;
  /** The records of the next chunk, which a slow disk delivers over several turns. */
  readonly records: ByteWriter;
  /** The unacknowledged chunks, starting at number `acked`. */
  readonly window: { readonly frame: VarintWriter; readonly sentMs: number }[];
  /** The buffers of acknowledged chunks, for the next ones. They live too long for a minor collection to free them. */
  readonly spare: VarintWriter[];
  acked: number;
  isRead: boolean;
  /** The size of the entries behind the snapshot when chunks were last read. */
  logBytes: number;
  readMs: number;
  heardMs: number;
  advancedMs: number;
  resentMs: number;
}

/**
 * Sends snapshots to followers that need entries which the log no longer has.
 *
 * The data is read from a snapshot of the engine, in which the applied index and the range's state are consistent.
 * Writes continue meanwhile and are not seen. Chunks are read between turns, whenever the window has space.
 * Unacknowledged chunks stay in memory, so the sender can resume from the receiver's position after any loss.
 *
 * A transfer that advances has no limit of time or size. It ends early only with the leadership, or for lack of disk
 * space on either side.
 */
export class SnapshotSender {
  private readonly engine: SnapshotEngine;
  private readonly env: Env;
  private readonly frames: Frames;
  private readonly limits: SnapshotLimits;
  private readonly parts: StoreParts;
  private transfers: Transfer[] = [];
  /** This buffer holds one chunk, until it has been copied into its frame. */
  private readonly body = new VarintWriter(4096);

  constructor(
    engine: SnapshotEngine,
    env: Env,
    frames: Frames,
    limits: SnapshotLimits,
    parts: StoreParts = {},
  ) {
    this.parts = parts;
    this.engine = engine;
    this.env = env;
    this.frames = frames;
    this.limits = limits;
  }

  /** True if `turn` would send a chunk. */
  get hasWork(): boolean {
    return this.transfers.length > 0 && this.transfers.some(transfer => this.maySend(transfer));
  }

  /** The number of transfers that are still reading from the engine. */
  private get reading(): number {
    return this.transfers.filter(({ isRead }) => !isRead).length;
  }

  /** Starts to send a snapshot. If that is not possible now, it reports a failure to Raft, which asks again later. */
  begin(replica: Replica, to: ReplicaId, store: number): void {
    if (this.transfers.some(transfer => transfer.replica === replica && transfer.to === to)) return;
    const { log, descriptor, copyingUntilMs } = replica;
    const nowMs = this.env.clock.monotonicMs();
    const mustWait = this.reading >= this.limits.transfersMax || nowMs < (copyingUntilMs.get(to) ?? nowMs);
    if (store === 0 || descriptor === undefined || mustWait) {
      replica.raft.snapshotSent(to, 0, false);
      return;
    }
    const snapshot = this.engine.snapshot({ reusesValues: true });
    if (this.parts.journal?.isComplete(descriptor.boundary, snapshot) === false) {
      snapshot.close();
      replica.raft.snapshotSent(to, 0, false);
      return;
    }
    const index = log.applied;
    const meta = { index, term: log.term(index)!, configuration: log.configurationAt(index) };
    const records = new ByteWriter(4096);
    writeSnapshotHead(records, { meta, descriptor });
    const spans = stateSpans(descriptor);
    const transfer: Transfer = {
      replica,
      to,
      store,
      index,
      epoch: descriptor.epoch,
      snapshot,
      fileBytes: this.engine.fileSizes?.().fileBytes ?? 0,
      encode: this.parts.shared?.encoder(snapshot),
      spans,
      spanAt: 0,
      next: spans[0]!.start,
      window: [],
      spare: [],
      id: randomU53(this.env.random) || 1,
      records,
      acked: 0,
      isRead: false,
      logBytes: 0,
      readMs: nowMs,
      heardMs: nowMs,
      advancedMs: nowMs,
      resentMs: nowMs,
    };
    this.transfers.push(transfer);
    replica.snapshotsInFlight.set(to, index);
  }

  /** Handles the receiver's progress report. */
  onResponse(replica: Replica, store: number, response: ChunkResponse): void {
    const transfer = this.transfers.find(({ id, store: to }) => id === response.transfer && to === store);
    if (transfer === undefined || transfer.replica !== replica || transfer.to !== response.from) return;
    if (response.received > transfer.acked + transfer.window.length) return;
    const nowMs = this.env.clock.monotonicMs();
    transfer.heardMs = nowMs;
    const { progress, received } = response;
    if (progress === PROGRESS.TAKEN) this.end(transfer, true);
    else if (progress === PROGRESS.NO_ROOM) {
      replica.copyingUntilMs.set(transfer.to, nowMs + this.limits.noRoomPauseMs);
      this.giveUp(transfer, "the receiver's disk has no room");
    } else if (progress === PROGRESS.UNKNOWN && transfer.acked > 0)
      this.giveUp(transfer, 'the receiver no longer has the earlier chunks');
    else if (received > transfer.acked) {
      for (const { frame } of transfer.window.splice(0, received - transfer.acked))
        transfer.spare.push(frame.reset());
      transfer.acked = received;
      transfer.advancedMs = nowMs;
      replica.copyingUntilMs.set(transfer.to, nowMs);
    }
  }

  /** Reads and sends the next chunks. Call it once in each turn, outside of its transaction. */
  turn(): void {
    const { clock } = this.env;
    for (const transfer of this.transfers) {
      if (!this.maySend(transfer)) continue;
      const logBytes = transfer.replica.log.bytesAfter(transfer.index);
      const share = (COPY_SHARE * (logBytes - transfer.logBytes)) / this.limits.chunkBytesMax;
      transfer.logBytes = logBytes;
      const hasTime = beginScanStep(clock, clock.monotonicMs() - transfer.readMs);
      for (let sent = 0; sent < Math.max(TURN_CHUNKS, share) && this.maySend(transfer); sent++) {
        const dueBytes = transfer.records.length + (share - sent) * this.limits.chunkBytesMax;
        if (!this.read(transfer, () => transfer.records.length <= dueBytes || hasTime())) break;
        this.sendNext(transfer);
      }
      transfer.readMs = clock.monotonicMs();
    }
  }

  /** Resends unacknowledged chunks, and ends transfers that are obsolete or have stalled. */
  tick(): void {
    if (this.transfers.length === 0) return;
    const nowMs = this.env.clock.monotonicMs();
    for (const transfer of this.transfers) {
      const { store, window, advancedMs, resentMs, isRead } = transfer;
      const reason = this.reasonToEnd(transfer, nowMs);
      if (reason !== undefined) this.giveUp(transfer, reason);
      else if (nowMs - Math.max(advancedMs, resentMs) >= this.limits.resendMs) {
        transfer.resentMs = nowMs;
        for (const { frame } of window.slice(0, SLOW_WINDOW_CHUNKS)) this.frames.send(store, frame.view());
        if (isRead && window.length === 0)
          this.frames.send(store, this.frameOf(transfer, PART.REQUEST, NO_BYTES).view());
      }
    }
  }

  private reasonToEnd(transfer: Transfer, nowMs: number): string | undefined {
    const { replica, to, index, epoch, heardMs, advancedMs, isRead, window } = transfer;
    const { silenceMsMax, admissionMsMax } = this.limits;
    if (replica.isDestroyed || !replica.isLeader) return 'this store no longer leads the range';
    if (!replica.raft.progress.has(to)) return 'the receiver is no longer a member';
    if (replica.log.snapshot.index > index) return 'this store has no room for the log behind the copy';
    if (nowMs - heardMs >= silenceMsMax) return 'the receiver does not answer';
    if (!isRead && this.fillsDisk(transfer)) return 'this store has no room for the writes during the copy';
    if (!isRead || window.length > 0)
      return nowMs - advancedMs >= silenceMsMax ? 'the receiver makes no progress' : undefined;
    // After a split, the snapshot may overlap the other half for good.
    const waitMsMax = replica.descriptor?.epoch === epoch ? admissionMsMax : silenceMsMax;
    return nowMs - advancedMs >= waitMsMax ? 'another range holds the keys at the receiver' : undefined;
  }

  /** The engine reuses no page that is freed while a snapshot is open, so its file grows with every write. */
  private fillsDisk({ fileBytes }: Transfer): boolean {
    const sizes = this.engine.fileSizes?.();
    if (sizes === undefined || sizes.fileBytes === fileBytes) return false;
    const diskBytes = (this.engine.freeBytes?.() ?? Number.POSITIVE_INFINITY) - sizes.unusedBytes;
    return diskBytes < Math.min(sizes.fileBytes - fileBytes, FREE_BYTES_AMPLE);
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

  private giveUp(transfer: Transfer, reason: string): void {
    const { replica, store, acked } = transfer;
    const fields = { range: replica.rangeId.toString(36), to: store.toString(36), chunks: acked, reason };
    // No work is lost with a tiny snapshot, or with one for a follower that is down.
    if (acked > 1) this.env.log.warn(fields, 'the copy of a range to another store is given up');
    this.end(transfer, false);
  }

  private maySend({ isRead, window, acked, store }: Transfer): boolean {
    if (isRead || window.length === 0) return !isRead;
    // The first chunk travels alone, so that the receiver can refuse the copy.
    if (acked === 0) return false;
    const isSlow = this.env.clock.monotonicMs() - window[0]!.sentMs > SLOW_MS;
    if (isSlow && window.length >= SLOW_WINDOW_CHUNKS) return false;
    const sharing = this.transfers.filter(other => other.store === store && !other.isRead).length;
    return window.length < this.limits.windowChunksMax / sharing;
  }

  private sendNext(transfer: Transfer): void {
    const bytes = transfer.records.view();
    if (transfer.isRead) transfer.snapshot.close();
    const frame = this.frameOf(transfer, transfer.isRead ? PART.LAST : PART.MORE, bytes);
    transfer.records.reset();
    transfer.window.push({ frame, sentMs: this.env.clock.monotonicMs() });
    this.frames.send(transfer.store, frame.view());
  }

  /** Returns the frame of the chunk that follows the window. */
  private frameOf(
    { replica, to, id, store, acked, window, spare }: Transfer,
    part: number,
    bytes: Uint8Array,
  ): VarintWriter {
    const chunk = { from: replica.id, to, transfer: id, number: acked + window.length, part, bytes };
    const frame = this.frames.single(
      store,
      ITEM.CHUNK,
      replica.rangeId,
      encodeChunk(this.body, chunk),
      spare.pop(),
    );
    this.body.reset();
    return frame;
  }

  /** Adds records to the next chunk while `goesOn` allows it, and returns true if the chunk is complete. */
  private read(transfer: Transfer, goesOn: () => boolean): boolean {
    const { records } = transfer;
    const { chunkBytesMax } = this.limits;
    while (records.length < chunkBytesMax) {
      const span = transfer.spans[transfer.spanAt]!;
      let isCut = false;
      transfer.snapshot.scan(transfer.next, span.end, (key, value) => {
        if (records.length >= chunkBytesMax || !goesOn()) {
          transfer.next = copyOf(key);
          isCut = true;
          return false;
        }
        records.blob(key).blob(transfer.encode?.(key, value) ?? value);
        return true;
      });
      if (isCut) return records.length >= chunkBytesMax;
      transfer.spanAt++;
      if (transfer.spanAt === transfer.spans.length) {
        transfer.isRead = true;
        return true;
      }
      transfer.next = transfer.spans[transfer.spanAt]!.start;
    }
    return true;
  }
}

function release({ replica, to, snapshot, isRead }: Transfer): void {
  if (!isRead) snapshot.close();
  replica.snapshotsInFlight.delete(to);
}
