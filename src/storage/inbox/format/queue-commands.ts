/** Encodes the commands that bound queues or make room for them, and those that return messages to their shared groups. */
import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { QueueSettings } from '../../../common/base/queue-policy.js';
import { readSeqList, writeSeqList } from '../../../common/contract/inbox-messages.js';
import { SHORTAGES, type ShortageKind } from '../../../common/contract/shortages.js';
import { BACKLOG_VERSION, CAPACITY_VERSION, ROOM_VERSION } from '../../kv/migrate/old-rules.js';
import { INBOX_COMMAND } from './commands.js';
import type { Client } from './keys.js';

export interface EntryLimits extends QueueSettings {
  /** The part of the budget for stalled clients. Both may vary from one log entry to the next. */
  readonly stalledBytes: number;
}

/**
 * LIMITS gives the proposing node's settings to the commands that follow in its log entry: u53 messages, u53 bytes, u8
 * drops the oldest, from storage format 8 on u53 budget, u53 stalledBytes, and from format 9 on u32
 * backlogAwaySecondsMax, u8 backlogWhileConnected. From version 15 on, u8 strictLimits may follow, and then u53 budget, u32
 * backlogAwaySecondsMax and u8 backlogWhileConnected in place of the earlier ones. An older range ignores the newer fields.
 */
export function limitsCommand(limits: EntryLimits): Buffer {
  const {
    strictLimits,
    connectedQueuesBytesMax = 0,
    backlogAwaySecondsMax = 0,
    backlogWhileConnected = false,
  } = limits;
  const writer = new ByteWriter(64)
    .u8(INBOX_COMMAND.LIMITS)
    .u53(limits.queueMessagesMax)
    .u53(limits.queueBytesMax)
    .u8(limits.queueDropPolicy === 'newest' ? 0 : 1)
    .u53(connectedQueuesBytesMax)
    .u53(limits.stalledBytes)
    .u32(backlogAwaySecondsMax)
    .u8(Number(backlogWhileConnected));
  if (strictLimits !== undefined)
    writer
      .u8(strictLimits)
      .u53(connectedQueuesBytesMax)
      .u32(backlogAwaySecondsMax)
      .u8(Number(backlogWhileConnected));
  return writer.copy();
}

export function readLimits(reader: ByteReader, version: number): EntryLimits {
  const queueMessagesMax = reader.u53();
  const queueBytesMax = reader.u53();
  const queueDropPolicy = reader.u8() === 0 ? 'newest' : 'oldest';
  const hasBudget = reader.remaining > 0 && version >= BACKLOG_VERSION;
  const budgetBytes = hasBudget ? reader.u53() : 0;
  const stalledBytes = hasBudget ? reader.u53() : 0;
  const hasGrowth = reader.remaining > 0 && version >= CAPACITY_VERSION;
  const awaySeconds = hasGrowth ? reader.u32() : 0;
  const growsWhileConnected = hasGrowth && reader.u8() === 1;
  const hasStrictLimits = reader.remaining > 0 && version >= ROOM_VERSION;
  return {
    queueMessagesMax,
    queueBytesMax,
    queueDropPolicy,
    stalledBytes,
    strictLimits: hasStrictLimits ? reader.u8() : undefined,
    connectedQueuesBytesMax: hasStrictLimits ? reader.u53() : budgetBytes,
    backlogAwaySecondsMax: hasStrictLimits ? reader.u32() : awaySeconds,
    backlogWhileConnected: hasStrictLimits ? reader.u8() === 1 : growsWhileConnected,
  };
}

// -- Backlogs, from storage format 9 on ---------------------------------------------------------------------------

/** Says how the connected sessions of the leader's node share `limits.connectedQueuesBytesMax`. */
export interface BudgetShares {
  /** A session whose client reads may hold the budget divided by this number. */
  readonly readers: number;
  /** True if the sessions whose clients have stopped reading get no more of the budget. */
  readonly stopsStalled: boolean;
}

export const WHOLE_BUDGET: BudgetShares = { readers: 1, stopsStalled: false };

export interface CapacityGrant {
  /** The range's `chargedBytes` when the leader measured, so that the messages under way count against the grant. */
  readonly baseBytes: number;
  /** The unused part of the backlogs' share, on the fullest disk among the range's replicas. */
  readonly capacityBytes: number;
  /** The part of that capacity which this range may use before its next grant, because other ranges use it too. */
  readonly creditBytes: number;
  /** WHOLE_BUDGET takes no bytes. */
  readonly shares: BudgetShares;
  /** The part of the capacity that sessions may not use once they have been offline for long. From storage format 15 on. */
  readonly reservedBytes?: number | undefined;
  /** The room that such sessions have left in their tenants' quotas, where it is tight. From the same version on. */
  readonly quotaLeftBytes?: ReadonlyMap<string, number> | undefined;
}

/**
 * CapacityGrant: u53 baseBytes, u53 capacityBytes, u53 creditBytes, [u32 readers, u8 stopsStalled, [u53 reservedBytes, and
 * up to the end (tenant, u53 quotaLeftBytes)]].
 */
export function writeGrant(writer: ByteWriter, grant: CapacityGrant): ByteWriter {
  const { shares, reservedBytes = 0, quotaLeftBytes } = grant;
  const hasOfflineRoom = reservedBytes > 0 || Boolean(quotaLeftBytes?.size);
  writer.u53(grant.baseBytes).u53(grant.capacityBytes).u53(grant.creditBytes);
  if (shares.readers > 1 || shares.stopsStalled || hasOfflineRoom)
    writer.u32(shares.readers).u8(Number(shares.stopsStalled));
  if (hasOfflineRoom) writer.u53(reservedBytes);
  for (const [tenant, bytes] of quotaLeftBytes ?? []) writer.text(tenant).u53(bytes);
  return writer;
}

export function readGrant(reader: ByteReader): CapacityGrant {
  const grant = {
    baseBytes: reader.u53(),
    capacityBytes: reader.u53(),
    creditBytes: reader.u53(),
    shares:
      reader.remaining === 0 ? WHOLE_BUDGET : { readers: reader.u32(), stopsStalled: reader.u8() === 1 },
  };
  if (reader.remaining === 0) return grant;
  const reservedBytes = reader.u53();
  const quotaLeftBytes = new Map<string, number>();
  while (reader.remaining > 0) quotaLeftBytes.set(reader.text(), reader.u53());
  return { ...grant, reservedBytes, quotaLeftBytes };
}

/** CAPACITY grants disk space to a range's backlogs (inbox/state/backlog-capacity.ts): u53 range, CapacityGrant. */
export function grantCommand(range: number, grant: CapacityGrant): Uint8Array {
  return writeGrant(new ByteWriter(64).u8(INBOX_COMMAND.CAPACITY).u53(range), grant).view();
}

export function readGrantCommand(reader: ByteReader): {
  readonly range: number;
  readonly grant: CapacityGrant;
} {
  return { range: reader.u53(), grant: readGrant(reader) };
}

// -- Evictions (background/evictions.ts), from storage format 15 on -----------------------------------------------

export interface Evict {
  readonly nowMs: number;
  /** Undefined if an operator has asked for the end. */
  readonly kind: ShortageKind | undefined;
  readonly clients: readonly Client[];
}

const NO_SHORTAGE = 5;

/** EVICT ends abandoned sessions: u53 nowMs, u8 position in SHORTAGES or NO_SHORTAGE, u32 n, n × (tenant, client id). */
export function evictCommand({ nowMs, kind, clients }: Evict): Uint8Array {
  const writer = new ByteWriter(1024).u8(INBOX_COMMAND.EVICT).u53(nowMs);
  writer.u8(kind === undefined ? NO_SHORTAGE : SHORTAGES.indexOf(kind)).u32(clients.length);
  for (const { tenant, clientId } of clients) writer.text(tenant).text(clientId);
  return writer.view();
}

export function readEvict(reader: ByteReader): Evict {
  const readClient = () => ({ tenant: reader.text(), clientId: reader.text() });
  return {
    nowMs: reader.u53(),
    kind: SHORTAGES[reader.u8()],
    clients: Array.from({ length: reader.u32() }, readClient),
  };
}

/**
 * EXPIRE_MESSAGES removes the listed messages from a detached session's queue, if they have expired and were never sent:
 * tenant, client id, u53 nowMs, u32 n, n × u53 seq. It needs storage format 15.
 */
export function expireMessagesCommand(client: Client, nowMs: number, seqs: readonly number[]): Uint8Array {
  const writer = new ByteWriter(256).u8(INBOX_COMMAND.EXPIRE_MESSAGES);
  writeSeqList(writer.text(client.tenant).text(client.clientId).u53(Math.floor(nowMs)), seqs);
  return writer.view();
}

export function readExpireMessages(reader: ByteReader) {
  const client = { tenant: reader.text(), clientId: reader.text() };
  return { client, nowMs: reader.u53(), seqs: readSeqList(reader) };
}

// -- Returned messages (state/group-messages.ts), from storage format 8 on ----------------------------------------

/**
 * RETURN takes messages out of a detached session's queue, unless the session has had another connection: tenant, client
 * id, u53 lastAttachment, u32 n, n × u53 seq.
 */
export function returnCommand(client: Client, lastAttachment: number, seqs: readonly number[]): Uint8Array {
  const writer = new ByteWriter(256).u8(INBOX_COMMAND.RETURN).text(client.tenant).text(client.clientId);
  writeSeqList(writer.u53(lastAttachment), seqs);
  return writer.view();
}

export function readReturn(reader: ByteReader) {
  const client = { tenant: reader.text(), clientId: reader.text() };
  return { client, lastAttachment: reader.u53(), seqs: readSeqList(reader) };
}

/**
 * SKIP_MEMBER gives a detached member's publishers to the rest of an ordered group, unless the session has had another
 * connection: tenant, client id, u53 lastAttachment, text key of the group.
 */
export function skipMemberCommand(client: Client, lastAttachment: number, group: string): Uint8Array {
  const writer = new ByteWriter(256).u8(INBOX_COMMAND.SKIP_MEMBER).text(client.tenant).text(client.clientId);
  return writer.u53(lastAttachment).text(group).view();
}

export function readSkipMember(reader: ByteReader) {
  const client = { tenant: reader.text(), clientId: reader.text() };
  return { client, lastAttachment: reader.u53(), group: reader.text() };
}

/** RETURN_DONE deletes returned messages that have reached their groups: tenant, client id, u32 n, n × u53 number. */
export function returnDoneCommand(client: Client, numbers: readonly number[]): Uint8Array {
  const writer = new ByteWriter(256).u8(INBOX_COMMAND.RETURN_DONE).text(client.tenant).text(client.clientId);
  writeSeqList(writer, numbers);
  return writer.view();
}

export function readReturnDone(reader: ByteReader) {
  return { client: { tenant: reader.text(), clientId: reader.text() }, numbers: readSeqList(reader) };
}
