/**
 * Handles the input of a connection before the broker ends it for a takeover, a kick or a stop. The client may have sent
 * messages and a DISCONNECT long ago, which wait in the decoder or the socket only because the broker was busy.
 *
 * A dismissed connection skips every wait that only paces it. It ends with its own DISCONNECT or close, or when a poll of
 * the event loop brings no further input. A client that keeps sending is bounded in time and in bytes.
 */
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';

/** A takeover from another node must be complete before that node stops waiting for it. */
const DISMISSAL_MS_MAX = TIMINGS.claimWaitMs / 2;
/** Each dismissed connection may read this much without being paced. */
const FREE_BYTES = 64 * 1024;
/** Beyond that, the connections that a thread dismisses together share this amount, unless memory is short. */
const SHARED_BYTES_MAX = 16 * 1024 * 1024;
/** So much input may have filled the TCP window, and the rest then needs a round trip to arrive. */
const WINDOW_BYTES_MIN = 32 * 1024;

interface Dismissal {
  readonly connection: Connection;
  readonly end: () => void;
  readonly dueMs: number;
  /** The bytes that were read before the dismissal, and since. */
  readonly receivedBefore: number;
  bytes: number;
  /** True if input has arrived since the last check, or the socket was paused at the dismissal. */
  mayHaveInput: boolean;
  /** True if the connection was paused at the last check. */
  wasPaused: boolean;
  /** True if the time had run out at the last check. A thread that has stalled thus still reads once more. */
  isOverdue: boolean;
}

export class Dismissals {
  private readonly io: Io;
  private readonly byConnection = new Map<Connection, Dismissal>();
  /** The dismissals that the next poll is for. */
  private unchecked: Dismissal[] = [];
  private sharedBytes = 0;

  constructor(io: Io) {
    this.io = io;
  }

  /** Calls `end` when the input is handled, unless the connection has closed by then. Only the first call counts. */
  begin(connection: Connection, end: () => void): void {
    if (connection.openSocket === null || this.byConnection.has(connection)) return;
    const dismissal = {
      connection,
      end,
      dueMs: this.io.turns.monotonicMs() + DISMISSAL_MS_MAX,
      receivedBefore: connection.receivedBytes,
      bytes: 0,
      mayHaveInput: connection.stopped || connection.hasKeptInput,
      wasPaused: false,
      isOverdue: false,
    };
    this.byConnection.set(connection, dismissal);
    connection.skipPacing();
    this.checkAfterPoll(dismissal);
  }

  /** Counts the bytes that the connection has read since the last call, and returns their total. */
  private countInput(dismissal: Dismissal): number {
    const bytes = dismissal.connection.receivedBytes - dismissal.receivedBefore;
    if (bytes > FREE_BYTES) this.sharedBytes += bytes - dismissal.bytes;
    dismissal.mayHaveInput ||= bytes > dismissal.bytes;
    return (dismissal.bytes = bytes);
  }

  /** Returns whether a connection is dismissed, and within its bound of bytes. */
  skipsPacing(connection: Connection): boolean {
    const dismissal = this.byConnection.get(connection);
    if (dismissal === undefined) return false;
    const bytes = this.countInput(dismissal);
    const { limits, pressure } = this.io;
    const mayShare =
      pressure.memoryPressure < PRESSURE.SLOW_PUBLISHERS && this.sharedBytes <= SHARED_BYTES_MAX;
    return bytes <= FREE_BYTES || (mayShare && bytes <= limits.pendingPublishBytesMax);
  }

  private checkAfterPoll(dismissal: Dismissal): void {
    if (this.unchecked.push(dismissal) === 1) this.io.turns.endTurn();
  }

  /** Asks for one poll for all dismissals of a turn. Call it at the turn's end, when their sockets have been resumed. */
  turn(): void {
    const { unchecked } = this;
    if (unchecked.length > 0) this.poll(unchecked);
  }

  private poll(dismissals: readonly Dismissal[]): void {
    this.unchecked = [];
    this.io.turns.afterPoll(nowMs => {
      for (const dismissal of dismissals) this.check(dismissal, nowMs);
    });
  }

  private check(dismissal: Dismissal, nowMs: number): void {
    const bytes = this.countInput(dismissal);
    const { connection, wasPaused, isOverdue } = dismissal;
    const mayHaveInput = dismissal.mayHaveInput || (wasPaused && !connection.stopped);
    const { turns } = this.io;
    if (connection.openSocket === null || isOverdue) return this.finish(dismissal);
    dismissal.isOverdue = nowMs >= dismissal.dueMs;
    dismissal.mayHaveInput = false;
    dismissal.wasPaused = connection.stopped;
    if (connection.stopped) turns.input.handle(connection, () => connection.readWhilePaused(nowMs));
    const isWaiting = connection.hasKeptInput || bytes >= WINDOW_BYTES_MIN;
    if (!mayHaveInput && !isWaiting) this.finish(dismissal);
    else if (mayHaveInput || dismissal.isOverdue) this.checkAfterPoll(dismissal);
    else turns.atNextTick(() => this.checkAfterPoll(dismissal));
  }

  private finish({ connection, end }: Dismissal): void {
    this.byConnection.delete(connection);
    if (this.byConnection.size === 0) this.sharedBytes = 0;
    if (connection.openSocket !== null) end();
  }
}
