import { performance } from 'node:perf_hooks';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { type CounterBlock, STORE_FULL } from '../../../common/base/metrics.js';
import { DISK_FULL, OP, STATUS } from '../../../common/contract/contract.js';
import { RetainReader } from '../../../common/contract/retain.js';
import type { Mesh } from '../../../common/rings/mesh.js';
import { JOURNAL_LIMITS } from '../../inbox/state/journal.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import { reserveBytesOf } from '../../kv/io/disk-reserve.js';

const CHECK_INTERVAL_MS = 1000;
/**
 * The disk counts as full for this long after a failed transaction. A write can fail although space seems free, because
 * of a quota or a message larger than any gap.
 */
const FAILURE_MS = 10_000;
/** The queue journal needs this much space at most: its records, and its tails as keys in half-filled pages. */
const JOURNAL_BYTES = 2 * JOURNAL_LIMITS.recordsBytes + 4 * JOURNAL_LIMITS.tailsBytes;

/**
 * Refuses new messages while the store's disk is nearly full. A failed transaction is rolled back as a whole, including
 * its deletions. Refusing early lets clients still connect, read, acknowledge and clear retained messages.
 */
export class DiskGuard {
  private readonly engine: Pick<SnapshotEngine, 'freeBytes'>;
  private readonly reserveBytes: number;
  private readonly counters: CounterBlock;
  private readonly wire: Pick<Mesh, 'send'>;
  /** Becomes true when the free space falls below the reserve, and false when it reaches twice the reserve. */
  isFull = true;
  private failures = 0;
  private failedAtMs = Number.NEGATIVE_INFINITY;
  private checkedAtMs = Number.NEGATIVE_INFINITY;
  /** The free space at the last check, and the size of the requests and frames received since then. */
  private freeSpaceBytes = 0;
  private receivedBytes = 0;
  private readonly reader = new ByteReader();
  private readonly set = new RetainReader();
  private readonly response = new ByteWriter(8);

  constructor(
    engine: Pick<SnapshotEngine, 'freeBytes'>,
    dataDir: string,
    counters: CounterBlock,
    wire: Pick<Mesh, 'send'>,
  ) {
    this.engine = engine;
    this.reserveBytes = reserveBytesOf(dataDir);
    this.counters = counters;
    this.wire = wire;
    this.check(0);
  }

  /**
   * Checks the free space if a check is due. Call it after each turn, with the number of turns that have failed for
   * lack of space.
   */
  check(failures: number): void {
    const nowMs = performance.now();
    const isNewFailure = failures !== this.failures;
    if (
      !isNewFailure &&
      nowMs - this.checkedAtMs < CHECK_INTERVAL_MS &&
      this.receivedBytes * 8 < this.freeSpaceBytes
    )
      return;
    if (isNewFailure) this.failedAtMs = nowMs;
    this.failures = failures;
    this.measure(nowMs);
  }

  private measure(nowMs: number): void {
    this.checkedAtMs = nowMs;
    this.receivedBytes = 0;
    this.freeSpaceBytes = this.engine.freeBytes?.() ?? Number.POSITIVE_INFINITY;
    const enoughBytes = this.isFull ? 2 * this.reserveBytes : this.reserveBytes;
    this.isFull = this.freeSpaceBytes < enoughBytes || nowMs - this.failedAtMs < FAILURE_MS;
    this.counters.values[STORE_FULL] = this.isFull ? 1 : 0;
  }

  /**
   * Returns the free space above the reserve, or 0 if the system does not report it. Backlogs are granted a part of it, so it
   * must be current: a request can take a multiple of its size if many sessions store its message.
   */
  spareBytes(): number {
    if (this.receivedBytes > 0) this.measure(performance.now());
    return Number.isFinite(this.freeSpaceBytes)
      ? Math.max(0, this.freeSpaceBytes - 2 * this.reserveBytes)
      : 0;
  }

  /** True if the queue journal could fill the disk, so that queues must write through. */
  get isTooFullForJournal(): boolean {
    return this.isFull || this.freeSpaceBytes < 2 * this.reserveBytes + JOURNAL_BYTES;
  }

  /** Counts a frame from another store, whose entries take space as requests do. */
  countFrame(frame: Uint8Array): void {
    this.receivedBytes += frame.length;
  }

  /** Refuses a request that would store a message while the disk is full. Returns true if it has sent the refusal. */
  refuses(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    this.receivedBytes += end - start;
    if (!this.isFull || !this.storesMessage(this.reader.over(bytes, start, end))) return false;
    const callId = this.reader.over(bytes, start + 1, end).u32();
    const { response } = this;
    response.reset().u8(OP.REPLY).u32(callId).u8(STATUS.UNAVAILABLE).u8(DISK_FULL);
    this.wire.send(peer, response.bytes, 0, response.length);
    return true;
  }

  /** Returns true if a request would store a message. An empty retained message is a deletion and does not count. */
  private storesMessage(request: ByteReader): boolean {
    const op = request.u8();
    if (op !== OP.RETAIN_SET && op !== OP.RETAIN_BATCH) return op === OP.INBOX_INSERT;
    request.u32();
    return !(op === OP.RETAIN_SET ? this.set.over(request) : this.set.overFirst(request)).isDeletion;
  }
}
