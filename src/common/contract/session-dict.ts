import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { type Owner, UNCHECKED } from './owner.js';

/**
 * Defines the requests that ensure at most one live connection per tenant and client id in the whole cluster.
 *
 * DICT_CLAIM
 *   request: Ownership, [u8 1 | Message, WillOrigin, ConnectionStamp]
 *   reply:   u8 STATUS, [text Owner]
 * - The single byte says that the session queues QoS 0, so the claim waits for up to `TIMINGS.refuseAfterMs`.
 * - The Message is the will of a client without a stored session, and is sent only in a cluster.
 * - The status is OK once the previous owner, if any, has released the id. It is GONE if another connection has claimed
 *   the id in the meantime, and nothing of this claim then remains.
 * - The status is OWNED if an open connection of another user has the id (owner.ts), and CONTESTED if that connection is
 *   not known to be open. Its Owner follows, and the claim has had no effect.
 *
 * DICT_RELEASE
 *   request (no reply): Ownership, [u8 RELEASE]
 * - It is ignored if another connection has claimed the id since.
 * - It deletes the backup's copy of the will, so it waits until a published will is stored.
 *
 * DICT_WILL_DUE
 *   request (no reply): Ownership, u53 dueMs, u53 uncertaintyMs (fence.ts)
 * - It dates the backup's copy of a retained will when the connection ends. If this node dies before the will is stored,
 *   the backup's will then replaces neither the status of the returned device, nor a response to the will.
 *
 * DICT_KICK
 *   push to the previous owner: u32 connection, u8 KICK
 *   reply: u8 STATUS
 * - The reply is sent once the connection is closed, its will is published and its session is detached.
 *
 * DICT_CHECK
 *   request: Ownership, whose connection is 0 for a will
 *   reply:   u8 STATUS, which is GONE if any node has a newer connection of the client (fence.ts)
 * - For an open connection, which asks after a pause of its thread, a newer one counts even if it has ended.
 * - If another node has published the connection's will, DICT_KICK precedes the reply.
 *
 * DICT_PROBE
 *   push to the owner: u32 connection, u53 connectedMs of a will
 *   reply: u8 STATUS, which is GONE if the connection is newer and has got its CONNACK
 *
 * A standalone node sends none of these. Its mqtt threads ask each other instead (mqtt/session/standalone-ids.ts):
 *
 * SHARD_EVICT
 *   request: Eviction
 *   reply:   as for DICT_CLAIM; GONE if the thread has a newer claim, and OK once it has released all others
 */
export interface Ownership {
  tenant: string;
  clientId: string;
  /** The connection's number, which is unique within its mqtt thread. */
  connection: number;
  /** The cluster time of the CONNECT. Without it, or with 0, a claim counts from its arrival. */
  connectedMs?: number;
  /** The user who claims the id. Without it, the claim is UNCHECKED. */
  owner?: Owner;
}

export interface IdClaim extends Ownership {
  /** It may be true only in a claim without a will. */
  queuesQos0?: boolean;
}

/** At most one of the two flags is true ({@link RELEASE}). */
export interface IdRelease extends Ownership {
  defersWill?: boolean;
  isRefused?: boolean;
}

export interface Eviction {
  readonly tenant: string;
  readonly clientId: string;
  /** The position of the claim among all claims of the node. */
  readonly ticket: number;
  readonly owner: Owner;
}

/**
 * Clients have this long to reconnect after an orderly stop, and again after a single node restarts, before their wills
 * fire.
 */
export const STOP_GRACE_MS = 60_000;

/** The optional last byte of DICT_RELEASE. */
export const RELEASE = {
  /** The will of the claim is to be published unless the client returns within STOP_GRACE_MS. */
  DEFERS_WILL: 1,
  /** The stored session belongs to another user, so the claim has superseded none of that user's connections. */
  REFUSED: 2,
} as const;

/** The reasons for which a connection can be kicked. */
export const KICK = {
  /** Another connection has claimed the same client id. */
  TAKEN_OVER: 0,
  /** The other nodes declared this node dead, and one of them has published the connection's will. */
  HELD_FOR_DEAD: 1,
  /** The same, but that node may never have received the will, so the connection must publish it too. */
  HELD_FOR_DEAD_KEEP_WILL: 2,
} as const;

export function writeOwnership(writer: ByteWriter, ownership: Ownership): void {
  const { tenant, clientId, connection, connectedMs = 0, owner = UNCHECKED } = ownership;
  writer.text(tenant).text(clientId).u32(connection).u53(connectedMs).text(owner);
}

export function writeClaim(writer: ByteWriter, claim: IdClaim): void {
  writeOwnership(writer, claim);
  if (claim.queuesQos0) writer.u8(1);
}

export function writeRelease(writer: ByteWriter, release: IdRelease): void {
  writeOwnership(writer, release);
  if (release.defersWill) writer.u8(RELEASE.DEFERS_WILL);
  else if (release.isRefused) writer.u8(RELEASE.REFUSED);
}

export function readOwnership(reader: ByteReader): Ownership & { connectedMs: number; owner: Owner } {
  return {
    tenant: reader.text(),
    clientId: reader.text(),
    connection: reader.u32(),
    connectedMs: reader.u53(),
    owner: reader.text(),
  };
}

export function writeEviction(writer: ByteWriter, { tenant, clientId, ticket, owner }: Eviction): void {
  writer.text(tenant).text(clientId).u53(ticket).text(owner);
}

export function readEviction(reader: ByteReader): Eviction {
  return { tenant: reader.text(), clientId: reader.text(), ticket: reader.u53(), owner: reader.text() };
}
