import { CONNECTIONS, TRANSPORT_INDEX } from '../../base/metrics.js';
import type { ListenerAccess } from '../auth/listener-access.js';
import { closeIfExpired, recheck } from '../auth/recheck.js';
import { REASON } from '../codec/packet.js';
import type { WillPolicy } from '../session/disconnect.js';
import type { Shard } from '../shard.js';
import { Connection } from './connection.js';
import type { Peer } from './transport.js';

/** Each connection is checked once in this many ticks. */
export const TICKS_PER_ROUND = 10;

/** The open connections of one shard, with the operations that visit all of them. */
export class ConnectionTable {
  private readonly shard: Shard;
  /** All connections, in no order. `Connection.index` is the position in this list. */
  private readonly list: Connection[] = [];
  /** The same connections by id, oldest first. */
  private readonly byId = new Map<number, Connection>();
  private lastId = 0;

  constructor(shard: Shard) {
    this.shard = shard;
  }

  get size(): number {
    return this.list.length;
  }

  get(id: number): Connection | undefined {
    return this.byId.get(id);
  }

  /** Returns a connection id that is not in use. */
  nextId(): number {
    return (this.lastId = (this.lastId % 0xffff_ffff) + 1);
  }

  /** Creates the connection for an accepted socket. */
  add(peer: Peer, access: ListenerAccess): Connection {
    const connection = new Connection(this.shard, peer, this.nextId(), access);
    connection.index = this.list.push(connection) - 1;
    this.byId.set(connection.id, connection);
    this.shard.counters.values[CONNECTIONS + TRANSPORT_INDEX[peer.transport]]! += 1;
    return connection;
  }

  remove(connection: Connection): void {
    const last = this.list.pop()!;
    if (last !== connection) {
      this.list[connection.index] = last;
      last.index = connection.index;
    }
    this.byId.delete(connection.id);
    this.shard.counters.values[CONNECTIONS + TRANSPORT_INDEX[connection.remote.transport]]! -= 1;
  }

  /** Checks the time-outs and permissions of the connections whose id modulo `TICKS_PER_ROUND` is `part`. */
  sweep(part: number, nowMs: number): void {
    const { list } = this;
    const { limits, bans, tenants } = this.shard;
    const checksBans = bans.takeSweep();
    // The loop runs backwards, because closing a connection moves the last one into its position.
    for (let i = list.length - 1; i >= 0; i--) {
      const connection = list[i];
      if (connection === undefined || connection.id % TICKS_PER_ROUND !== part) continue;
      if (checksBans && bans.closeIfBanned(connection)) continue;
      const silentMs = nowMs - connection.lastReceivedMs;
      const { session } = connection;
      if (session !== null && (closeIfExpired(session) || tenants.sweep(session))) continue;
      const { versions } = connection.access;
      if (session !== null && session.authVersions !== versions) recheck(session, versions);
      if (session === null) {
        if (silentMs > limits.connectTimeoutMs) connection.onConnectTimeout();
      } else if (connection.isPaused) {
        connection.lastReceivedMs = nowMs; // Silence means nothing while reading is paused.
      } else if (connection.silenceMsMax > 0 && silentMs > connection.silenceMsMax) {
        connection.fail(
          REASON.keepAliveTimeout,
          'MQTT-3.1.2-22',
          'no packet arrived within one and a half times the keep-alive',
        );
      }
    }
  }

  /** Returns the bytes of output that the kernel has not taken yet, summed over all connections. */
  pendingBytes(): number {
    let pending = 0;
    for (const { blocked, peer } of this.list) if (blocked && peer !== null) pending += peer.pendingBytes;
    return pending;
  }

  /**
   * Disconnects up to `countMax` clients that have a session, or every connection if `countMax` is left out. The oldest
   * go first, so that a client that has just reconnected is not sent away again.
   */
  disconnectOldest(reasonCode: number, why: string, willPolicy: WillPolicy, countMax?: number): void {
    let left = countMax ?? Number.POSITIVE_INFINITY;
    for (const connection of this.byId.values()) {
      if (countMax !== undefined && connection.session === null) continue;
      if (left-- <= 0) break;
      connection.disconnect(reasonCode, why, willPolicy);
    }
  }

  /** Returns the connections of one listener. */
  of(access: ListenerAccess): Connection[] {
    return this.list.filter(connection => connection.access === access);
  }

  closeAll(): void {
    for (const connection of [...this.list]) connection.close();
  }

  haltAll(): void {
    for (const connection of this.list) connection.halt();
  }
}
