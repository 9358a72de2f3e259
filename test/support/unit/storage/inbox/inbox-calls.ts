import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { DELAYED_ADDRESS, writeEnvelope } from '../../../../../src/common/contract/delayed.js';
import {
  type Attached,
  type AttachRequest,
  readAttached,
  WILL,
  writeAttach,
  writeAttachment,
  writeDetach,
  writeWill,
} from '../../../../../src/common/contract/inbox.js';
import {
  type Inserted,
  insertTarget,
  readInserted,
  writeInsert,
  writeReleased,
  writeSeqs,
  writeTargets,
} from '../../../../../src/common/contract/inbox-messages.js';
import { BatchReader, writePull } from '../../../../../src/common/contract/inbox-push.js';
import { Message, readMessage } from '../../../../../src/common/contract/message.js';
import { EntryHead, REFERENCE_BYTES } from '../../../../../src/common/contract/queue-entry.js';
import {
  type StoredSubscription,
  writeFilters,
  writeSubscriptions,
} from '../../../../../src/common/contract/subscription.js';
import type { StoredWill } from '../../../../../src/common/contract/will.js';
import { message, type StoreHarness, TENANT } from '../kv/store-harness.js';

// These helpers send the requests of an mqtt thread to an inbox.

export const FOREVER = 0xffff_ffff;

export interface Attach extends Partial<Omit<AttachRequest, 'hasWill'>> {
  readonly clientId: string;
  readonly will?: StoredWill & { readonly delaySeconds: number };
}

/** `nowMs` has to be given where it matters. */
export function attachRequest({ will, ...request }: Attach): (writer: ByteWriter) => void {
  const defaults = { tenant: TENANT, cleanStart: false, expirySeconds: FOREVER, nowMs: 1000 };
  return writer => {
    writeAttach(writer, { ...defaults, ...request, hasWill: will !== undefined });
    if (will !== undefined) writeWill(writer, will.delaySeconds, will);
  };
}

/** Reads the reply to an ATTACH. Only the status is present unless it is OK. */
export function readAttachReply(reply: ByteReader): Attached & { readonly status: number } {
  const status = reply.u8();
  return { status, ...(reply.remaining > 0 ? readAttached(reply) : ({} as Attached)) };
}

export function attach(store: StoreHarness, request: Attach, peer = 1): ReturnType<typeof readAttachReply> {
  return readAttachReply(
    store.call(peer, OP.INBOX_ATTACH, attachRequest({ nowMs: store.nowMs, ...request })),
  );
}

export interface Detach {
  readonly expirySeconds?: number;
  readonly will?: number;
  readonly sentSeq?: number;
}

export function detach(store: StoreHarness, attachment: number, request: Detach = {}): number {
  const defaults = { expirySeconds: FOREVER, nowMs: store.nowMs, will: WILL.KEEP, sentSeq: 0 };
  const write = (writer: ByteWriter) => writeDetach(writer, { ...defaults, ...request, attachment });
  return store.call(1, OP.INBOX_DETACH, write).u8();
}

export function subscribeRequest(
  attachment: number,
  ...subscriptions: StoredSubscription[]
): (writer: ByteWriter) => void {
  return writer => writeSubscriptions(writeAttachment(writer, attachment), subscriptions);
}

export function subscribe(
  store: StoreHarness,
  attachment: number,
  ...subscriptions: StoredSubscription[]
): number {
  return store.call(1, OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, ...subscriptions)).u8();
}

export function unsubscribe(store: StoreHarness, attachment: number, ...filters: string[]): number {
  const write = (writer: ByteWriter) => writeFilters(writeAttachment(writer, attachment), filters);
  return store.call(1, OP.INBOX_UNSUBSCRIBE, write).u8();
}

export function to(filter: string, options = 1, subscriptionId = 0): StoredSubscription {
  return { filter, options, subscriptionId };
}

/** Describes an INSERT, which goes to all matching subscribers unless `targets` or `groups` are given. */
export interface Insert {
  readonly targets?: readonly { readonly clientId: string; readonly qos?: number; readonly group?: string }[];
  /** Keys, as `$share/group/filter`, and the number that draws a member. */
  readonly groups?: readonly (readonly [key: string, draw: number])[];
  readonly will?: number;
  readonly source?: number;
  readonly packetId?: number;
  readonly publisher?: string;
  readonly tenant?: string;
}

export function insertRequest(inserted: Message, insert: Insert = {}): (writer: ByteWriter) => void {
  const { targets = [], groups = [], source = 0, packetId = 0, publisher = '', tenant = TENANT } = insert;
  const isForAll = insert.targets === undefined && insert.groups === undefined;
  return writer => {
    writeInsert(writer, tenant, source, packetId, publisher, isForAll, inserted);
    const all = [
      ...targets.map(one => ({ qos: 1, ...one })),
      ...groups.map(([group, draw]) => ({ group, draw })),
    ];
    writeTargets(writer, all.map(insertTarget), insert.will);
  };
}

export function readInsertReply(reply: ByteReader): Inserted & { readonly status: number } {
  return { status: reply.u8(), ...readInserted(reply) };
}

export function insert(
  store: StoreHarness,
  inserted: Message | string,
  request: Insert = {},
): ReturnType<typeof readInsertReply> {
  const made = typeof inserted === 'string' ? message('a/b', inserted) : inserted;
  return readInsertReply(store.call(2, OP.INBOX_INSERT, insertRequest(made, request)));
}

export function pull(
  store: StoreHarness,
  attachment: number,
  fromSeq: number,
  credit: number,
  peer = 1,
): void {
  store.tell(peer, OP.INBOX_PULL, writer => writePull(writer, attachment, fromSeq, credit));
  store.settle();
}

/** Sends INBOX_ACKED without running a turn. */
export function acked(store: StoreHarness, attachment: number, ...seqs: number[]): void {
  store.tell(1, OP.INBOX_ACKED, writer => writeSeqs(writer, attachment, seqs));
}

export function received(store: StoreHarness, attachment: number, ...seqs: number[]): number {
  return store.call(1, OP.INBOX_RECEIVED, writer => writeSeqs(writer, attachment, seqs)).u8();
}

export function released(store: StoreHarness, attachment: number, packetId: number): number {
  return store.call(1, OP.INBOX_RELEASED, writer => writeReleased(writer, attachment, packetId)).u8();
}

export interface Pushed {
  readonly peer: number;
  readonly attachment: number;
  readonly recipient: number;
  readonly seq: number;
  readonly qos: number;
  readonly retain: boolean;
  readonly ids: readonly number[];
  readonly payload: string;
}

/** Stands for the payload of a push that has only the Reference of its message. */
export const REFERENCE = '(reference)';

function readEntry(reader: ByteReader) {
  const { qos, retain, ids, isReference } = new EntryHead(reader);
  if (isReference) reader.skip(REFERENCE_BYTES);
  return {
    qos,
    retain: retain === 1,
    ids: ids ?? [],
    payload: isReference ? REFERENCE : readPayload(reader),
  };
}

function readPayload(reader: ByteReader): string {
  return Buffer.from(readMessage(reader, new Message()).payload).toString();
}

/** The messages that were pushed. Those of one connection are in their order. */
export function pushed(store: StoreHarness): Pushed[] {
  const out: Pushed[] = [];
  const batch = new BatchReader();
  for (const { peer, body } of store.take(OP.INBOX_BATCH)) {
    batch.over(new ByteReader(body));
    while (batch.nextConnection())
      while (batch.nextDelivery()) {
        const { attachment, recipient, seq, entry } = batch;
        out.push({ peer, attachment, recipient, seq, ...readEntry(entry) });
      }
  }
  return out;
}

export function read(store: StoreHarness, attachment: number, ...seqs: number[]): (string | undefined)[] {
  return readReadReply(store.call(1, OP.INBOX_READ, writer => writeSeqs(writer, attachment, seqs)));
}

/** Returns the payloads in the reply to INBOX_READ, with undefined for a message that is gone. */
export function readReadReply(reply: ByteReader): (string | undefined)[] {
  if (reply.u8() !== STATUS.OK) throw new Error('the read has failed');
  const found: (string | undefined)[] = [];
  while (reply.remaining > 0) found.push(reply.u32() === 0 ? undefined : readPayload(reply));
  return found;
}

/** Returns each pushed message as `seq:payload`. */
export function payloads(store: StoreHarness): string[] {
  return pushed(store).map(({ seq, payload }) => `${seq}:${payload}`);
}

/** Stores a delayed message, and returns the STATUS. */
export function delay(store: StoreHarness, dueMs: number, deduplicationId: number, tenant = TENANT): number {
  const limits = { delayedMessagesMax: 1000, delayedBytesMax: 2 ** 20 };
  const delayed = { dueMs, deduplicationId, message: message('t', `${deduplicationId}`), origin: undefined };
  const payload = writeEnvelope(new ByteWriter(), limits, delayed).view();
  const envelope = Object.assign(message('t', ''), { payload });
  return insert(store, envelope, { tenant, targets: [{ clientId: DELAYED_ADDRESS }] }).status;
}
