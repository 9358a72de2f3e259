/**
 * Reads and checks the records of an export (contract/state.ts). A store imports nothing but the results, and the commands
 * check a backup with the same function.
 */
import { assert } from '../../../common/base/assert.js';
import { ByteReader } from '../../../common/base/bytes.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { readDelayedId } from '../../../common/contract/delayed.js';
import { Message, MessageHead, readMessage } from '../../../common/contract/message.js';
import {
  bodyId,
  isReference,
  messageOffset,
  REFERENCE_BYTES,
  splitBody,
} from '../../../common/contract/queue-entry.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { readStoredWill, readWillOrigin } from '../../../common/contract/will.js';
import {
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
  TOPIC_ERROR,
  topicNameError,
} from '../../../common/topic/topic.js';
import {
  readQueueExport,
  readSessionExport,
  type SessionExport,
} from '../../inbox/format/import-commands.js';
import { readWillValue } from '../../inbox/format/values.js';
import { referenceTo } from '../../inbox/state/bodies.js';
import { readSetter } from '../../retain/setter.js';

export type QueuePart = Pick<SessionExport, 'tenant' | 'clientId' | 'queue'>;

/** A retained or a delayed message. `value` is its stored form. */
export interface MessageRecord {
  readonly tenant: string;
  readonly message: Message;
  readonly value: Uint8Array;
}

export type CheckedRecord =
  | ({ readonly kind: typeof RECORD.RETAINED | typeof RECORD.DELAYED } & MessageRecord)
  | ({ readonly kind: typeof RECORD.SESSION } & SessionExport)
  | ({ readonly kind: typeof RECORD.QUEUE } & QueuePart);

/** Returns a record's contents as views of its body. Throws an error that gives the reason if no store may import it. */
export function readChecked({ kind, body }: StateRecord): CheckedRecord {
  const input = new ByteReader(body);
  const record = readBody(kind, input);
  checkEnd(input, 'the record');
  assert(isName(record.tenant), 'the tenant is not valid');
  if ('queue' in record) {
    assert(isName(record.clientId), 'the client id is not valid');
    for (const { value } of record.queue) checkEntry(record.tenant, value);
  }
  return record;
}

function readBody(kind: number, input: ByteReader): CheckedRecord {
  if (kind === RECORD.SESSION) return { kind, ...readSession(input) };
  if (kind === RECORD.QUEUE) {
    const { entries, ...client } = readQueueExport(input);
    return { kind, ...client, queue: entries };
  }
  assert(kind === RECORD.RETAINED || kind === RECORD.DELAYED, 'this release does not know that kind');
  const tenant = input.text();
  const value = input.bytes.subarray(input.position);
  return {
    kind,
    tenant,
    value,
    message: kind === RECORD.RETAINED ? readRetained(input) : readDelayed(input),
  };
}

function readSession(input: ByteReader): SessionExport {
  const session = readSessionExport(input);
  for (const { filter } of session.subscriptions)
    assert(parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid', 'a filter is not valid');
  if (session.will !== undefined) checkWill(session.will.value);
  return session;
}

function checkWill(value: Uint8Array): void {
  const { will } = readWillValue(value);
  checkTopic(readStoredWill(will).message);
  checkEnd(will, 'the will');
}

function readRetained(input: ByteReader): Message {
  const message = checkTopic(readMessage(input, new Message()));
  assert(message.payload.length > 0, 'the payload is empty');
  readSetter(input, message.publishedAtMs);
  return message;
}

function readDelayed(input: ByteReader): Message {
  assert(Object.values(readDelayedId(input)).every(Number.isSafeInteger), 'the id is too large');
  const message = checkTopic(readMessage(input, new Message()));
  readWillOrigin(input);
  return message;
}

function checkEntry(tenant: string, value: Uint8Array): void {
  if (!isReference(value)) return checkQueued(value, messageOffset(value));
  const [entry, body] = splitBody(value);
  assert(entry.length === messageOffset(entry) + REFERENCE_BYTES, 'a queued message is truncated');
  if (body.length === 0) return;
  checkQueued(body);
  assert(bodyId(referenceTo(tenant, body)) === bodyId(entry), 'a queued message does not match its digest');
}

const READER = new ByteReader();
const HEAD = new MessageHead();

function checkQueued(bytes: Uint8Array, start = 0): void {
  HEAD.read(READER.over(bytes, start));
  checkName(bytes, HEAD.topicStart, HEAD.topicEnd);
  checkEnd(READER, 'a queued message');
}

function checkTopic(message: Message): Message {
  checkName(message.topic, 0, message.topic.length);
  return message;
}

function checkName(bytes: Uint8Array, start: number, end: number): void {
  assert(
    topicNameError(bytes, start, end, PROTOCOL_TOPIC_LIMITS) === TOPIC_ERROR.none,
    'a topic is not valid',
  );
}

function checkEnd(reader: ByteReader, what: string): void {
  assert(reader.remaining === 0, `unknown bytes follow ${what}`);
}

function isName(text: string): boolean {
  return text.length > 0 && !text.includes('\0');
}

/** Names a record for the operator, as far as it can be read. */
export function recordName({ kind, body }: StateRecord): string {
  const input = new ByteReader(body);
  const unnamed = `a record of kind ${kind}`;
  try {
    const first = input.text();
    if (kind === RECORD.ENTRY) return `the map's entry ${first}`;
    if (kind === RECORD.DELAYED) return `a delayed message of the tenant ${first}`;
    if (kind === RECORD.SESSION) return `the session ${first}/${input.text()}`;
    if (kind === RECORD.QUEUE) return `queued messages of the session ${first}/${input.text()}`;
    if (kind !== RECORD.RETAINED) return unnamed;
    return `the retained message ${first}/${readUtf8(readMessage(input, new Message()).topic, 0)}`;
  } catch {
    return unnamed;
  }
}
