import type { Connection } from './connection.js';

/** A client may be silent for one and a half times its keep-alive [MQTT-3.1.2-22]. */
export const SILENCE_MS_PER_SECOND = 1500;

/**
 * Decides when a silent client is dead. The agreed keep-alive alone does that, so a device may switch its radio off for
 * as long. Only a client without one is probed, unless its listener probes all clients.
 */
export class KeepAlive {
  /** The `arrivedBytes` of the overdue connections, each with the time of the last input before it was read. */
  private readonly overdue = new WeakMap<Connection, { bytes: number; lastReceivedMs: number }>();

  /** Must be called about once a second from `dueMs` on, for a connection that has a session and is being read. */
  hasExpired(connection: Connection, nowMs: number, probeSeconds: number): boolean {
    const { silenceMsMax, socket } = connection;
    const silentMs = nowMs - connection.lastReceivedMs;
    const isIdle = probeSeconds > 0 && silentMs >= probeSeconds * 1000;
    if (isIdle && isProbed(connection)) socket.probe?.(probeSeconds);
    if (silenceMsMax === 0) return false;
    const isOverdue = silentMs > silenceMsMax / 1.5;
    return isOverdue && !this.mayBeReceiving(connection, nowMs) && silentMs > silenceMsMax;
  }

  /** Returns the time before which `hasExpired` need not be called. */
  dueMs(connection: Connection, nowMs: number, probeSeconds: number): number {
    const { silenceMsMax, lastReceivedMs } = connection;
    const overdueMs = silenceMsMax === 0 ? Number.POSITIVE_INFINITY : lastReceivedMs + silenceMsMax / 1.5;
    if (probeSeconds === 0 || !isProbed(connection)) return overdueMs;
    const probeMs = 1000 * probeSeconds;
    const idleMs = lastReceivedMs + probeMs;
    return Math.min(overdueMs, nowMs < idleMs ? idleMs : nowMs + probeMs / 8);
  }

  /** Counts part of a TLS record or WebSocket message as activity. Only the second call in a silence can rule that out. */
  private mayBeReceiving(connection: Connection, nowMs: number): boolean {
    const bytes = connection.socket.arrivedBytes;
    if (bytes === undefined) return false;
    const before = this.overdue.get(connection);
    const isFirst = before?.lastReceivedMs !== connection.lastReceivedMs;
    const hasGrown = !isFirst && bytes > before.bytes;
    if (hasGrown) connection.lastReceivedMs = nowMs;
    this.overdue.set(connection, { bytes, lastReceivedMs: connection.lastReceivedMs });
    return isFirst || hasGrown;
  }
}

function isProbed({ silenceMsMax, access }: Connection): boolean {
  return silenceMsMax === 0 || access.probesAllClients;
}
