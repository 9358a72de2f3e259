/**
 * Encodes the small values that a session range stores under the keys of keys.ts and under its own. A function that takes
 * a `scratch` writer overwrites it, and returns a view of it.
 */
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import type { StoredSubscription } from '../../../common/contract/subscription.js';
import { readStoredWill } from '../../../common/contract/will.js';
import { rawText } from '../../kv/keys.js';
import type { Client, SessionInstance } from './keys.js';
import type { CapacityGrant } from './queue-commands.js';
import { readGrant, writeGrant } from './queue-commands.js';

const READER = new ByteReader();

/** A subscription has its filter in the key, and the value u8 options, u32 subscription id, [blob cursor]. */
export function subscriptionValue(
  scratch: ByteWriter,
  { options, subscriptionId }: StoredSubscription,
  cursor: Uint8Array = NO_BYTES,
): Uint8Array {
  scratch.reset().u8(options).u32(subscriptionId);
  return (cursor.length > 0 ? scratch.blob(cursor) : scratch).view();
}

export function readSubscriptionValue(filter: string, value: Uint8Array): StoredSubscription {
  READER.over(value);
  return { filter, options: READER.u8(), subscriptionId: READER.u32() };
}

/** Returns the cursor of a subscription's retained messages, which is empty if the value has none. */
export function readSubscriptionCursor(value: Uint8Array): Uint8Array {
  readSubscriptionValue('', value);
  return READER.remaining > 0 ? READER.blob() : NO_BYTES;
}

/** The value of a will is text client id, StoredWill (contract/will.ts). */
export function willValue(scratch: ByteWriter, clientId: string, will: ByteReader): Uint8Array {
  return scratch.reset().text(clientId).raw(will.bytes, will.position, will.end).view();
}

/** Returns the client id, and a reader at the StoredWill. */
export function readWillValue(value: Uint8Array): { readonly clientId: string; readonly will: ByteReader } {
  const will = new ByteReader(value);
  return { clientId: will.text(), will };
}

/** If a stored will has no id, the time of its CONNECT identifies it. */
export function deduplicationIdOfWill(value: Uint8Array): number {
  const { willId, message } = readStoredWill(readWillValue(value).will);
  return willId || message.publishedAtMs;
}

/** The value of a `v` or `x` entry is the client id in UTF-8, without a length. */
export function deadlineValue(scratch: ByteWriter, clientId: string): Uint8Array {
  return rawText(scratch.reset(), clientId).view();
}

export function readDeadlineValue(value: Uint8Array): string {
  return readUtf8(value, 0);
}

/** An ended session whose queue may hold messages of shared groups. */
export interface EndedMember {
  readonly clientId: string;
  readonly sentSeq: number;
}

/** The value of a `g` entry is text client id, u53 sentSeq, or empty if the session has nothing to return. */
export function garbageValue(member: EndedMember | undefined): Uint8Array {
  return member === undefined
    ? NO_BYTES
    : new ByteWriter(64).text(member.clientId).u53(member.sentSeq).view();
}

export function readGarbageValue(value: Uint8Array): EndedMember | undefined {
  return value.length === 0 ? undefined : { clientId: READER.over(value).text(), sentSeq: READER.u53() };
}

/** The totals of one tenant's delayed messages. */
export interface DelayedTotals {
  readonly messages: number;
  readonly bytes: number;
  readonly firstDueMs: number;
}

/** DelayedTotals: u53 messages, u53 bytes, u53 firstDueMs. */
export function delayedTotalsValue({ messages, bytes, firstDueMs }: DelayedTotals): Uint8Array {
  return new ByteWriter(24).u53(messages).u53(bytes).u53(firstDueMs).view();
}

export function readDelayedTotalsValue(value: Uint8Array): DelayedTotals {
  READER.over(value);
  return { messages: READER.u53(), bytes: READER.u53(), firstDueMs: READER.u53() };
}

/** The disk space of a range's backlogs (inbox/state/backlog-capacity.ts): u53 chargedBytes, CapacityGrant. */
export function chargesValue(scratch: ByteWriter, chargedBytes: number, grant: CapacityGrant): Uint8Array {
  return writeGrant(scratch.reset().u53(chargedBytes), grant).view();
}

export function readChargesValue(value: Uint8Array): {
  readonly chargedBytes: number;
  readonly grant: CapacityGrant;
} {
  return { chargedBytes: READER.over(value).u53(), grant: readGrant(READER) };
}

// -- Publisher entries (state/publisher-dedup.ts) ----------------------------------------------------------------

/** The name of a publisher's entry is tenant, client id. That of a note continues with u53 instance, u16 packet id. */
export function writePublisherName(writer: ByteWriter, { tenant, clientId }: Client): ByteWriter {
  return writer.text(tenant).text(clientId);
}

export function writeNoteName(writer: ByteWriter, publisher: SessionInstance, packetId: number): ByteWriter {
  return writePublisherName(writer, publisher).u53(publisher.instance).u16(packetId);
}

/** Reads either name from the offset `at` of a key. The instance is 0 unless the entry holds a note. */
export function readName(key: Uint8Array, at: number): SessionInstance & { readonly packetId: number } {
  const client = { tenant: READER.over(key, at).text(), clientId: READER.text() };
  if (READER.remaining === 0) return { ...client, instance: 0, packetId: 0 };
  return { ...client, instance: READER.u53(), packetId: READER.u16() };
}

/** A publisher's latest connection: u53 lastAttachment, u53 the time at which the range learned of it. */
export function publisherValue(scratch: ByteWriter, lastAttachment: number, sinceMs: number): Uint8Array {
  return scratch.reset().u53(lastAttachment).u53(sinceMs).view();
}

/** Returns 0 for a missing entry. */
export function lastAttachmentOf(value: Uint8Array | undefined): number {
  return value === undefined ? 0 : READER.over(value).u53();
}

export function knownSinceMsOf(value: Uint8Array): number {
  return READER.over(value, 8).u53();
}
