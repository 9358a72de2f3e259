import { performance } from 'node:perf_hooks';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { type CounterBlock, STORE_FULL } from '../../base/metrics.js';
import { DISK_FULL, OP, STATUS } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import { reserveBytesOf } from '../../kv/io/disk.js';
import type { Mesh } from '../../shard/mesh.js';

const LOOK_MS = 1000;
/** A transaction can fail where there seems to be room: a quota, a message larger than any gap. */
const FAILURE_MS = 10_000;

/**
 * Refuses new messages while a store has next to no room. A transaction that fails is undone with all that is in it, and
 * deletions would be among that: so who comes may still read, acknowledge, and empty what is retained.
 */
export class DiskGuard {
  private readonly engine: Pick<SnapshotEngine, 'roomBytes'>;
  private readonly reserveBytes: number;
  private readonly counters: CounterBlock;
  private readonly wire: Pick<Mesh, 'send'>;
  /** Until there is seen to be twice the reserve; then until there is less than the reserve. */
  private isFull = true;
  private failures = 0;
  private failedAtMs = Number.NEGATIVE_INFINITY;
  private lookedAtMs = Number.NEGATIVE_INFINITY;
  /** When it was looked at last, and how much has come in since. */
  private leftBytes = 0;
  private takenBytes = 0;
  private readonly reader = new ByteReader();
  private readonly message = new Message();
  private readonly answer = new ByteWriter(8);

  constructor(
    engine: Pick<SnapshotEngine, 'roomBytes'>,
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

  /** After each turn, with the number of those that failed for want of room so far. */
  check(failures: number): void {
    const nowMs = performance.now();
    const isNewFailure = failures !== this.failures;
    if (!isNewFailure && nowMs - this.lookedAtMs < LOOK_MS && this.takenBytes * 8 < this.leftBytes) return;
    if (isNewFailure) this.failedAtMs = nowMs;
    this.failures = failures;
    this.lookedAtMs = nowMs;
    this.takenBytes = 0;
    this.leftBytes = this.engine.freeBytes?.() ?? Number.POSITIVE_INFINITY;
    const enoughBytes = this.isFull ? 2 * this.reserveBytes : this.reserveBytes;
    this.isFull = this.leftBytes < enoughBytes || nowMs - this.failedAtMs < FAILURE_MS;
    this.counters.values[STORE_FULL] = this.isFull ? 1 : 0;
  }

  /** True when the request has been answered: there is no room for it. */
  refuses(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    this.takenBytes += end - start;
    if (!this.isFull || !this.brings(this.reader.over(bytes, start, end))) return false;
    const callId = this.reader.over(bytes, start + 1, end).u32();
    const { answer } = this;
    answer.reset().u8(OP.REPLY).u32(callId).u8(STATUS.UNAVAILABLE).u8(DISK_FULL);
    this.wire.send(peer, answer.bytes, 0, answer.length);
    return true;
  }

  /** A message to be stored; an empty one that is retained deletes. */
  private brings(request: ByteReader): boolean {
    const op = request.u8();
    if (op !== OP.RETAIN_SET) return op === OP.INBOX_INSERT;
    request.u32();
    request.text();
    return readMessage(request, this.message).payload.length > 0;
  }
}
