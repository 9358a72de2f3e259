/** Carries the entries of a stored queue between threads and nodes without losing any field, so that they can be moved. */
import { ByteReader, ByteWriter, bufferOf } from '../base/bytes.js';
import { Message, readMessage, writeMessage } from '../contract/message.js';

export interface NewEntry {
  /** The subscription identifiers. */
  readonly ids: readonly number[];
  readonly messageBase64: string;
}

export interface RawEntry extends NewEntry {
  readonly seq: number;
  /** The length of the whole payload, of which the message may have only the beginning. */
  readonly payloadBytes: number;
}

export interface RawEntries {
  readonly entries: readonly RawEntry[];
  /** The sequence number that the next queued message will get. */
  readonly endSeq: number;
}

/**
 * A full queue takes a message if it has `displaced` an older one, or has `overflowed` and makes its publishers wait. After
 * `failed` the message may be queued or not.
 */
export type Appended = 'queued' | 'displaced' | 'overflowed' | 'full' | 'gone' | 'failed';

export function isQueued(result: Appended): boolean {
  return result === 'queued' || result === 'displaced' || result === 'overflowed';
}

export function newEntry(message: Message, ids: readonly number[]): NewEntry {
  const writer = new ByteWriter(256 + message.payload.length);
  writeMessage(writer, message);
  return { ids, messageBase64: bufferOf(writer.view()).toString('base64') };
}

export function messageIn({ messageBase64 }: NewEntry): Message {
  return readMessage(new ByteReader(Buffer.from(messageBase64, 'base64')), new Message());
}
