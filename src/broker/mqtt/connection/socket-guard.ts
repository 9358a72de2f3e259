/**
 * Keeps the kernel's socket buffers within the memory of a container. The kernel takes megabytes for a client that does
 * not read before its socket blocks, and charges them to the container.
 *
 * While these buffers press on the limit, the guard inspects the queues of the thread's sockets, and suspends the output
 * to the readers that are behind. Such a connection behaves as if its socket were blocked: its output waits in its backlog,
 * and beyond that its QoS 0 messages are dropped and the others stay in its session. If the container fills nevertheless,
 * the guard resets the connections with the longest queues. Those may also be publishers whose input is not being read.
 *
 * An inspection takes some microseconds for each socket. It happens whenever the buffers have grown by a step, and
 * otherwise at intervals that get longer while it finds nobody new.
 */

import type { ContainerUsage } from '../../../common/base/cgroup.js';
import {
  excessSocketBytesOf,
  type MemoryGauge,
  socketCapacityOf,
} from '../../../common/base/memory-pressure.js';
import { MEMORY_DISCONNECTS, MEMORY_SUSPENDED } from '../../../common/base/metrics.js';
import { REASON } from '../../codec/codec.js';
import type { SocketTable } from '../../transport/transport.js';
import type { OutputMeter } from '../output/outbox.js';
import type { Connection } from './connection.js';
import type { Io } from './connection-output.js';

/** A shorter queue takes no more than the page that every active socket has. */
const QUEUE_BYTES_MIN = 4096;
/** The growth of the socket buffers, as a share of the limit, that causes an inspection at once. */
const STEP_SHARE = 1 / 32;
/** All threads together write at most this share of the limit between two measurements. */
const UNMEASURED_OUTPUT_SHARE = 1 / 64;
const INTERVAL_MS_MIN = 10;
const INTERVAL_MS_MAX = 1000;
/** Other inspections take at most this share of the thread's time, or the second if a healthy reader may be waiting. */
const TIME_SHARE = 1 / 10;
const URGENT_TIME_SHARE = 1 / 2;
/** A reader is logged or closed only after it has been behind for this long, because its queue includes the bytes in flight. */
export const GRACE_MS = 300;
/** A thread closes nobody unless its queues could free this share of its part of the excess. */
const FREED_SHARE_MIN = 1 / 4;
const CLOSE_REASONS =
  'the socket buffers of this client take memory that the node lacks; make the client read faster or publish slower, or give the node more memory';

/** The facts about a connection's socket at one inspection. */
interface Reading {
  readonly connection: Connection;
  readonly sendBytes: number;
  readonly receiveBytes: number;
}

/** The guard remembers this about a connection once it has found it behind. */
interface Progress {
  /** The output that the client had taken at the last inspection. */
  takenBytes: number;
  /** The time since which its output is suspended, or Infinity. */
  suspendedAtMs: number;
  isLogged: boolean;
}

interface SocketGuardOptions {
  readonly io: Io;
  readonly connections: { all(): Iterable<Connection> };
  readonly threads: number;
  readonly gauge: MemoryGauge;
  readonly limitBytes: number;
  readonly readSockets: () => SocketTable;
}

export class SocketGuard implements OutputMeter {
  stepBytes = 0;
  private readonly io: Io;
  private readonly connections: SocketGuardOptions['connections'];
  private readonly threads: number;
  private readonly gauge: MemoryGauge;
  private readonly readSockets: () => SocketTable;
  private readonly progress = new Map<Connection, Progress>();
  private usage: ContainerUsage | undefined;
  /** The least size of the socket buffers since the last inspection. */
  private inspectedBytes = 0;
  private intervalMs = INTERVAL_MS_MIN;
  /** The times from which the next inspection is due, and from which one may close connections. */
  private dueAtMs = 0;
  private closingAtMs = 0;

  constructor({ io, connections, threads, gauge, limitBytes, readSockets }: SocketGuardOptions) {
    this.io = io;
    this.connections = connections;
    this.threads = threads;
    this.gauge = gauge;
    this.readSockets = readSockets;
    this.setStep(limitBytes);
  }

  measure(): void {
    this.gauge.measure();
  }

  private setStep(limitBytes: number): void {
    this.stepBytes = Math.ceil((limitBytes * UNMEASURED_OUTPUT_SHARE) / this.threads);
  }

  /** Suspends and resumes output. It closes no connection, so it may run between two writes of a turn. */
  onMeasured(usage: ContainerUsage | undefined): void {
    this.usage = usage;
    if (usage !== undefined) this.setStep(usage.limitBytes);
    const isDue = this.io.turns.monotonicMs() >= this.dueAtMs;
    if (usage === undefined || socketCapacityOf(usage) === Number.POSITIVE_INFINITY) {
      this.gauge.queuedBytes = 0;
      if (isDue && this.progress.size > 0) this.resumeAll();
      return;
    }
    this.inspectedBytes = Math.min(this.inspectedBytes, usage.socketBytes);
    if (isDue || usage.socketBytes - this.inspectedBytes >= usage.limitBytes * STEP_SHARE)
      this.inspect(usage);
  }

  /** Closes the connections with the longest queues if the container is full, and if that helps. */
  tick(): void {
    const { usage, io } = this;
    const nowMs = io.turns.monotonicMs();
    if (usage === undefined || excessSocketBytesOf(usage) === 0 || nowMs < this.closingAtMs) return;
    const queues = this.inspect(usage)
      .map(({ connection, sendBytes, receiveBytes }) => {
        const isOverdue = nowMs - (this.progress.get(connection)?.suspendedAtMs ?? nowMs) >= GRACE_MS;
        return { connection, bytes: receiveBytes + (isOverdue ? sendBytes : 0) };
      })
      .filter(({ bytes }) => bytes >= QUEUE_BYTES_MIN)
      .sort((one, other) => other.bytes - one.bytes);
    const queuedBytes = queues.reduce((sum, { bytes }) => sum + bytes, 0);
    const excessBytes = excessSocketBytesOf(usage);
    const isWorthClosing = queuedBytes * this.threads >= excessBytes * FREED_SHARE_MIN;
    // Other threads and processes free their own parts of the excess.
    let leftBytes = isWorthClosing ? excessBytes * Math.min(1, queuedBytes / usage.socketBytes) : 0;
    for (const { connection, bytes } of queues) {
      if (leftBytes <= 0) break;
      leftBytes -= bytes;
      this.close(connection, bytes);
    }
    // The next decision needs a measurement from after these closes.
    this.usage = undefined;
    this.closingAtMs = nowMs + (io.turns.monotonicMs() - nowMs) / URGENT_TIME_SHARE;
  }

  private close(connection: Connection, socketBytes: number): void {
    if (connection.openSocket === null) return;
    const { counters, clientLog, outbox } = this.io;
    counters.values[MEMORY_DISCONNECTS]! += 1;
    clientLog.rejected(connection, { reasonCode: REASON.quotaExceeded, socketBytes }, CLOSE_REASONS);
    outbox.suspend(connection);
    connection.disconnect(REASON.quotaExceeded, CLOSE_REASONS, 'keep-will');
  }

  /** Decides for each connection whether its output goes on. Returns the connections that have a queue. */
  private inspect(usage: ContainerUsage): Reading[] {
    const { io, progress } = this;
    const beganMs = io.turns.monotonicMs();
    const readings = this.read();
    this.gauge.queuedBytes = readings.reduce((sum, one) => sum + one.sendBytes + one.receiveBytes, 0);
    const sendBytes = new Map(readings.map(reading => [reading.connection, reading.sendBytes]));
    const fairBytes = socketCapacityOf(usage) / (readings.length * this.threads || 1);
    const allowedBytes = Math.max(QUEUE_BYTES_MIN, fairBytes);
    let suspended = 0;
    let hasNew = false;
    for (const connection of new Set([...sendBytes.keys(), ...progress.keys()])) {
      const wasSuspended = connection.backlog?.isSuspended === true;
      if (connection.openSocket === null) progress.delete(connection);
      else if (this.judge(connection, sendBytes.get(connection) ?? 0, allowedBytes, beganMs)) {
        suspended++;
        hasNew ||= !wasSuspended;
      }
    }
    io.counters.values[MEMORY_SUSPENDED] = suspended;
    const nowMs = io.turns.monotonicMs();
    this.inspectedBytes = usage.socketBytes;
    this.intervalMs = hasNew ? INTERVAL_MS_MIN : Math.min(2 * this.intervalMs, INTERVAL_MS_MAX);
    const timeShare = hasNew ? URGENT_TIME_SHARE : TIME_SHARE;
    this.dueAtMs = Math.max(nowMs + this.intervalMs, beganMs + (nowMs - beganMs) / timeShare);
    return readings;
  }

  private read(): Reading[] {
    const sockets = this.readSockets();
    const readings: Reading[] = [];
    for (const connection of this.connections.all()) {
      const queues = connection.socket.queuesIn?.(sockets);
      if (queues === undefined) continue;
      const sendBytes = Math.min(queues.sendBytes, connection.writtenBytes);
      readings.push({ connection, sendBytes, receiveBytes: queues.receiveBytes });
    }
    return readings;
  }

  /**
   * Suspends the output to a reader whose queue is longer than allowed, and than what it has taken since the last
   * inspection. The second condition spares a fast reader with much in flight. Returns whether the output is suspended.
   */
  private judge(connection: Connection, sendBytes: number, allowedBytes: number, nowMs: number): boolean {
    const { outbox, clientLog } = this.io;
    const takenBytes = connection.writtenBytes - sendBytes;
    const before = this.progress.get(connection);
    const isBehind = sendBytes >= Math.max(allowedBytes, takenBytes - (before?.takenBytes ?? takenBytes));
    if (before === undefined && !isBehind) return false;
    const progress = before ?? { takenBytes, suspendedAtMs: nowMs, isLogged: false };
    this.progress.set(connection, progress);
    progress.takenBytes = takenBytes;
    progress.suspendedAtMs = isBehind ? Math.min(nowMs, progress.suspendedAtMs) : Number.POSITIVE_INFINITY;
    if (!progress.isLogged && nowMs - progress.suspendedAtMs >= GRACE_MS) {
      progress.isLogged = true;
      clientLog.suspended(connection, sendBytes);
    }
    if (isBehind) outbox.suspend(connection);
    else outbox.unsuspend(connection);
    return isBehind;
  }

  private resumeAll(): void {
    for (const connection of this.progress.keys()) this.io.outbox.unsuspend(connection);
    this.progress.clear();
    this.inspectedBytes = this.io.counters.values[MEMORY_SUSPENDED] = 0;
  }
}
