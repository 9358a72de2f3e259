/**
 * Encodes the commands that import sessions (state/import.ts). ADD, ADD_QUEUED and ADD_DELAYED are steps
 * (kv/coprocessor/import-progress.ts): a step header precedes the bodies below, which begin with a tenant and a client id.
 * A range that does not hold that client gets only the header. A backup has the same bodies for sessions and queues.
 */
import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import type { QueueLimits } from '../../../common/base/queue-limits.js';
import { DELAYED_ADDRESS } from '../../../common/contract/delayed.js';
import { readQueueLimits, writeQueueLimits } from '../../../common/contract/inbox.js';
import { NOBODY, type Owner } from '../../../common/contract/owner.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import { readSubscriptions, writeSubscriptions } from '../../../common/contract/subscription.js';
import { STEP_END } from '../../kv/coprocessor/import-progress.js';
import { INBOX_COMMAND } from './commands.js';
import type { DeliveredSet } from './delivered-set.js';
import { bytesOf, readDeliveredSet } from './delivered-set.js';
import type { Client } from './keys.js';

/** A queued message in its stored form, with its sequence number. */
export interface QueuedEntry {
  readonly seq: number;
  readonly value: Uint8Array;
}

/** A session in portable form, read from a backup, another store group or a node's old data directory. */
export interface SessionExport {
  readonly tenant: string;
  readonly clientId: string;
  readonly expirySeconds: number;
  readonly detachedAtMs: number;
  readonly nextSeq: number;
  readonly sentSeq: number;
  readonly will: WillExport | undefined;
  readonly subscriptions: readonly StoredSubscription[];
  /** The packet ids of the client's unreleased QoS 2 messages. */
  readonly received: readonly number[];
  /** The sequence numbers of the messages whose PUBREL must be sent again. */
  readonly pendingPubrels: readonly number[];
  /** The first queued messages, in order. ADD_QUEUED commands may bring more. */
  readonly queue: readonly QueuedEntry[];
  /** The client's QoS 2 messages that only some receivers have, by packet id. It is set only for a tenant's move. */
  readonly partlyDelivered?: ReadonlyMap<number, DeliveredSet>;
  /** The session's own limits. Only ranges from version 9 on can read them. */
  readonly queueLimits?: QueueLimits | undefined;
  /** Only ranges from version 15 on can read it. */
  readonly owner?: Owner | undefined;
}

/** Takes the place of a packet id in `partlyDelivered`, and is followed by the session's last fields. */
const LIMITS_TAG = 0;

export interface WillExport {
  readonly delaySeconds: number;
  /** The time at which the will fires, or 0 if its delay has not started. */
  readonly dueMs: number;
  /** The will in its stored form: client id and StoredWill. */
  readonly value: Uint8Array;
}

/**
 * The body of ADD: tenant, client id, u32 expirySeconds, u53 detachedAtMs, u53 nextSeq, u53 sentSeq, u8 hasWill, [u32
 * delaySeconds, u53 dueMs, blob value], u32 n, n × Subscription, u32 r, r × u16 packet id, u32 p, p × u53 seq, the
 * entries as in ADD_QUEUED, any number of (u16 packet id, blob DeliveredSet), [u16 LIMITS_TAG, QueueLimits,
 * [text Owner]].
 */
export function writeSessionExport(writer: ByteWriter, session: SessionExport): void {
  const { tenant, clientId, expirySeconds, detachedAtMs, nextSeq, sentSeq, will, received, pendingPubrels } =
    session;
  writer.text(tenant).text(clientId);
  writer.u32(expirySeconds).u53(detachedAtMs).u53(nextSeq).u53(sentSeq);
  writer.u8(will === undefined ? 0 : 1);
  if (will !== undefined) writer.u32(will.delaySeconds).u53(will.dueMs).blob(will.value);
  writeSubscriptions(writer, session.subscriptions);
  writer.u32(received.length);
  for (const packetId of received) writer.u16(packetId);
  writer.u32(pendingPubrels.length);
  for (const seq of pendingPubrels) writer.u53(seq);
  writeEntries(writer, session.queue);
  for (const [packetId, delivered] of session.partlyDelivered ?? [])
    writer.u16(packetId).blob(bytesOf(delivered));
  const { queueLimits, owner = NOBODY } = session;
  if (queueLimits !== undefined || owner !== NOBODY) writeQueueLimits(writer.u16(LIMITS_TAG), queueLimits);
  if (owner !== NOBODY) writer.text(owner);
}

/** Reads only the first fields of a session. */
export function readSessionHead(
  input: ByteReader,
): Client & Pick<SessionExport, 'expirySeconds' | 'detachedAtMs'> {
  return {
    tenant: input.text(),
    clientId: input.text(),
    expirySeconds: input.u32(),
    detachedAtMs: input.u53(),
  };
}

/** Reads a session that {@link writeSessionExport} wrote. Its byte arrays are views of the input. */
export function readSessionExport(input: ByteReader): SessionExport {
  const head = readSessionHead(input);
  const numbers = { nextSeq: input.u53(), sentSeq: input.u53() };
  const will =
    input.u8() === 0 ? undefined : { delaySeconds: input.u32(), dueMs: input.u53(), value: input.blob() };
  const subscriptions = readSubscriptions(input);
  const received = Array.from({ length: input.u32() }, () => input.u16());
  const pendingPubrels = Array.from({ length: input.u32() }, () => input.u53());
  const queue = readEntries(input);
  const partlyDelivered = new Map<number, DeliveredSet>();
  let queueLimits: QueueLimits | undefined;
  let owner: Owner | undefined;
  while (input.remaining > 0) {
    const packetId = input.u16();
    if (packetId === LIMITS_TAG) {
      queueLimits = readQueueLimits(input);
      if (input.remaining > 0) owner = input.text();
    } else partlyDelivered.set(packetId, readDeliveredSet(input.blob()));
  }
  return {
    ...head,
    ...numbers,
    will,
    subscriptions,
    received,
    pendingPubrels,
    queue,
    partlyDelivered,
    queueLimits,
    owner,
  };
}

/** The body of ADD_QUEUED, which continues a queue: tenant, client id, u32 n, n × (u53 seq, blob Entry). */
export function writeQueueExport(
  writer: ByteWriter,
  { tenant, clientId }: Client,
  entries: readonly QueuedEntry[],
): void {
  writeEntries(writer.text(tenant).text(clientId), entries);
}

export function readQueueExport(input: ByteReader): Client & { readonly entries: readonly QueuedEntry[] } {
  return { tenant: input.text(), clientId: input.text(), entries: readEntries(input) };
}

function readEntries(input: ByteReader): QueuedEntry[] {
  return Array.from({ length: input.u32() }, () => ({ seq: input.u53(), value: input.blob() }));
}

function writeEntries(writer: ByteWriter, entries: readonly QueuedEntry[]): void {
  writer.u32(entries.length);
  for (const { seq, value } of entries) writer.u53(seq).blob(value);
}

/** The body of ADD_DELAYED, from storage format 8 on: tenant, text DELAYED_ADDRESS, DelayedMessage. */
export function writeAddDelayed(writer: ByteWriter, tenant: string, delayed: Uint8Array): void {
  writer.text(tenant).text(DELAYED_ADDRESS).raw(delayed);
}

export function readAddDelayed(reader: ByteReader): Client & { readonly delayed: Uint8Array } {
  return { tenant: reader.text(), clientId: reader.text(), delayed: reader.raw(reader.remaining) };
}

/** Returns the client to whose range a whole step belongs. */
export function clientOfStep(command: Uint8Array): Client {
  const reader = new ByteReader(command, STEP_END);
  return { tenant: reader.text(), clientId: reader.text() };
}

/**
 * PIN keeps a body in all ranges of its tenant (state/body-pins.ts): tenant, Entry with a Reference, Message. UNPIN has no
 * fields. Both exist from storage format 9 on.
 */
export function writePin(writer: ByteWriter, tenant: string, value: Uint8Array): void {
  writer.u8(INBOX_COMMAND.PIN).text(tenant).raw(value);
}

export function readPin(reader: ByteReader): { readonly tenant: string; readonly value: Uint8Array } {
  return { tenant: reader.text(), value: reader.raw(reader.remaining) };
}
