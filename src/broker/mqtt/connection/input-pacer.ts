/**
 * Slows down the publishers of one thread while the node is short of memory. In each tick they may send a share of the
 * memory that is left. Beyond that, a connection is paused after its read, and waits in its tenant's line, as it does
 * for the limits of work (thread/work-limit.ts).
 *
 * - Acknowledgements and pings are free, and each client may publish a little in every tick. A client that publishes more
 *   delays its own acknowledgements, which lie behind its messages in the stream, but the turns never stop.
 * - A turn covers the rest of a large packet. Equal slices for all would fill the memory with packets that never end.
 */
import { FairQueue } from '../../../common/base/fair-queue.js';
import { type MemoryGauge, PRESSURE } from '../../../common/base/memory-pressure.js';

/** The memory is measured after this much input, because a thread can read far more than that between two ticks. */
const MEASURE_BYTES = 1024 * 1024;
/** The share of the free memory that all threads read in one tick. A stored message is copied several times. */
const TICK_SHARE = 1 / 16;
const TICK_BYTES_MIN = 64 * 1024;
/** Each connection may publish this much in a tick without waiting for a turn. */
const FREE_BYTES = 4 * 1024;
/** A turn covers at least one read from a socket. */
const TURN_BYTES_MIN = 64 * 1024;

export interface PacedConnection {
  readonly identity: { readonly tenant: string } | null;
  readonly receivedBytes: number;
  /** The bytes that the packet which is arriving still lacks. */
  readonly missingBytes: number;
  /** Returns false if the connection is already paused for that, or closed. */
  pauseForMemory(): boolean;
  resumeAfterMemory(): void;
}

export class InputPacer {
  private readonly gauge: MemoryGauge;
  private readonly threads: number;
  private unmeasuredBytes = 0;
  /** The bytes that may still be read in this tick. A large packet leaves a debt for the next ones. */
  private allowedBytes = 0;
  private readonly waiting = new FairQueue<PacedConnection>();
  /** The value of `receivedBytes` at which each connection's turn ends. */
  private readonly turnEnds = new WeakMap<PacedConnection, number>();
  /** The bytes that each connection has published in this tick without a turn. */
  private readonly unpaid = new Map<PacedConnection, number>();

  constructor(gauge: MemoryGauge, threads: number) {
    this.gauge = gauge;
    this.threads = threads;
  }

  /** Counts a read of `bytes`, which has completed `publishedBytes` of PUBLISH packets, and may pause the connection. */
  afterRead(connection: PacedConnection, bytes: number, publishedBytes: number): void {
    this.unmeasuredBytes += bytes;
    if (this.unmeasuredBytes >= MEASURE_BYTES) {
      this.unmeasuredBytes = 0;
      this.gauge.measure();
    }
    if (this.gauge.pressure >= PRESSURE.SLOW_PUBLISHERS) this.pace(connection, publishedBytes);
  }

  /** Returns the memory that publishers may still fill. */
  measureFreeBytes(): number {
    this.gauge.measure();
    return this.gauge.freeBytes;
  }

  private pace(connection: PacedConnection, publishedBytes: number): void {
    const { receivedBytes, missingBytes } = connection;
    if (publishedBytes + missingBytes === 0 || receivedBytes < (this.turnEnds.get(connection) ?? 0)) return;
    const unpaidBytes = (this.unpaid.get(connection) ?? 0) + publishedBytes;
    this.unpaid.set(connection, unpaidBytes);
    if (unpaidBytes + missingBytes <= FREE_BYTES) return;
    if (this.allowedBytes > 0 && this.waiting.length === 0) this.beginTurn(connection);
    else if (connection.pauseForMemory()) this.waiting.push(connection.identity?.tenant, connection);
  }

  private beginTurn(connection: PacedConnection): void {
    const bytes = Math.max(TURN_BYTES_MIN, connection.missingBytes);
    this.allowedBytes -= bytes;
    this.turnEnds.set(connection, connection.receivedBytes + bytes);
  }

  tick(): void {
    const { gauge, waiting, unpaid } = this;
    if (unpaid.size > 0) unpaid.clear();
    const tickBytes = Math.max(TICK_BYTES_MIN, (gauge.freeBytes * TICK_SHARE) / this.threads);
    this.allowedBytes = Math.min(0, this.allowedBytes) + tickBytes;
    // The turns go on after the pressure has ended, because resuming all at once would bring it back.
    while (waiting.length > 0 && this.allowedBytes > 0) {
      const connection = waiting.shift()!;
      this.beginTurn(connection);
      connection.resumeAfterMemory();
    }
  }
}
