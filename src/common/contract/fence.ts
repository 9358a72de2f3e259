import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * The newest connection of a client id wins, and nothing of an older one takes effect after it.
 *
 * Normally session-dict ends the older connection before it lets the newer one in. It does not wait long for a node that
 * is cut off or stands still, so the effects of a connection there can arrive late. Each effect therefore carries the
 * cluster time of its CONNECT, and the place that applies it refuses it if it knows a newer connection.
 *
 * | effect | is refused by | which knows |
 * | --- | --- | --- |
 * | a takeover | session-dict/registrar.ts | the connection that owns the id |
 * | an attachment, a Clean Start | inbox/state/lifecycle.ts | the connection that attached the session last |
 * | the delivery of a will | session-dict/will-checks.ts | the connections of all nodes that answer |
 * | a status | retain/fence.ts, will-order.ts | the connection that set the topic last, and those whose wills were published |
 *
 * Four words name the parts of this rule:
 *
 * - A *stamp* identifies a connection by its client and the time of its CONNECT.
 * - A *fence* is a stamp that comes with a request, so that its receiver can refuse a late one.
 * - A *setter* is the stamp that is stored with a status. A later fence is compared with it (retain/setter.ts).
 * - An *attachment* is the token of the connection that owns a persistent session. Commands with another have no effect.
 *
 * A *status* is a retained will, or a retained message of the same connection on the will's topic. Several clients may
 * share that topic, unless `wills.deviceTopics` says that it belongs to one device. The retained store alone decides which
 * status is the latest, and subscribers follow it (mqtt/status/statuses.ts). A lone node stamps only the connections that
 * have a retained will.
 */
export interface ConnectionStamp {
  /** The cluster time at which the CONNECT arrived. */
  readonly connectedMs: number;
  /** A digest of the tenant and the client id. */
  readonly client: number;
  /** Distinguishes connections with equal times. */
  readonly nonce: number;
}

export interface StatusStamp extends ConnectionStamp {
  readonly clientId: string;
  /** The latest time at which the connection is known to have been alive. For a stored will, that is `connectedMs`. */
  readonly aliveMs: number;
  /** The time at which the message was published, or the will was due. */
  readonly dueMs: number;
  /**
   * The will of a node that has died or paused is dated by that node's last sign of life, and the node may have run for this
   * much longer. It is 0 for all other statuses.
   */
  readonly uncertaintyMs: number;
  readonly will?: StatusWill | undefined;
}

/** The will of a cluster's clean session, which is stored with each status of its connection (retain/orphaned-wills.ts). */
export interface StatusWill {
  /** The id of the process that has the connection. */
  readonly host: number;
  /** A StoredWill (will.ts). */
  readonly bytes: Uint8Array;
}

/** A will is the last field wherever it is written. */
export function writeStatusWill(writer: ByteWriter, { host, bytes }: StatusWill): ByteWriter {
  return writer.u53(host).raw(bytes);
}

export function statusWillBytes({ bytes }: StatusWill): number {
  return 8 + bytes.length;
}

/** The bytes are a view of the reader's. */
export function readStatusWill(reader: ByteReader): StatusWill {
  return { host: reader.u53(), bytes: reader.raw(reader.remaining) };
}

/** The cluster times of two nodes differ by the delay between them (base/common-time.ts). */
export const SKEW_MS = 250;
/**
 * A cluster's time travels with its gossip, so an event never has a much earlier time than one that has caused it.
 * Events of different clients that are further apart than this are ordered by their times.
 */
export const ORDER_SKEW_MS = 10;

/** Returns true if a time is later than another by more than the clocks differ. Closer effects apply as they arrive. */
export function isNewer(oneMs: number, otherMs: number): boolean {
  return oneMs > otherMs + SKEW_MS;
}

export function writeConnectionStamp(writer: ByteWriter, stamp: ConnectionStamp): ByteWriter {
  return writer.u53(stamp.connectedMs).u32(stamp.client).u32(stamp.nonce);
}

/** Returns null at the end of the bytes, because a stamp is always optional. */
export function readConnectionStamp(reader: ByteReader): ConnectionStamp | null {
  if (reader.remaining === 0) return null;
  return { connectedMs: reader.u53(), client: reader.u32(), nonce: reader.u32() };
}
