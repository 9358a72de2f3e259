import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { ANSWER, type Answer } from '../../../common/contract/inbox.js';
import { type InsertTarget, readTarget, writeTarget } from '../../../common/contract/inbox-messages.js';
import {
  bytesOf,
  type DeliveredSet,
  HAS_HEADER,
  hasNoReceivers,
  join,
  NO_RECEIVERS,
  readDeliveredSet,
} from './delivered-set.js';

/**
 * The stored progress of a QoS 2 message or a will that takes several log entries. Three kinds of entries hold one: the
 * partial mark in the publisher's session, the note of a range that has received a part (publisher-dedup.ts), and a
 * range's record of a will.
 *
 * Layout: optional (u32 HAS_HEADER, blob (u53 number, Members)), DeliveredSet. Ranges below version 7 store no header.
 * Members: any number of (Target, text key of its shared group).
 */
export interface Progress {
  /** Tells a QoS 2 message from the others with its packet id. It is 0 until a BEGIN has numbered the message. */
  readonly number: number;
  /** The members of shared groups that were chosen for the message, whether or not they have it yet. */
  readonly members: readonly InsertTarget[];
  readonly delivered: DeliveredSet;
}

/** A range's note of the clients in its keys that have a QoS 2 message. */
export type Note = Pick<Progress, 'number' | 'delivered'>;

export const NO_PROGRESS: Progress = { number: 0, members: [], delivered: NO_RECEIVERS };

export function readProgress(value: Uint8Array | undefined): Progress {
  if (value === undefined || value.length === 0) return NO_PROGRESS;
  const delivered = readDeliveredSet(value);
  const reader = new ByteReader(value);
  if (reader.u32() !== HAS_HEADER) return { ...NO_PROGRESS, delivered };
  const header = new ByteReader(reader.blob());
  return { number: header.u53(), members: readMembers(header), delivered };
}

/** Encodes a progress. The result is never empty, and is valid until the next call of this function or `bytesOf`. */
export function progressBytes({ number, members, delivered }: Progress): Uint8Array {
  if (number === 0 && members.length === 0) return bytesOf(delivered);
  const header = writeMembers(HEADER.reset().u53(number), members).view();
  return VALUE.reset().u32(HAS_HEADER).blob(header).raw(bytesOf(delivered)).view();
}

const HEADER = new ByteWriter(128);
const VALUE = new ByteWriter(128);

/** Encodes a complete mark. It is empty, unless it is a progress that has nothing but another answer than TAKEN. */
export function markBytes(answer: Answer): Uint8Array {
  return answer === ANSWER.NONE || answer === ANSWER.TAKEN ? NO_BYTES : bytesOf({ ...NO_RECEIVERS, answer });
}

/** Returns the answer of a complete mark that is not empty, or undefined for a partial mark. */
export function answerOfMark({ number, delivered }: Progress): Answer | undefined {
  return number === 0 && hasNoReceivers(delivered) ? delivered.answer : undefined;
}

/** Returns the progress from which an attempt goes on. After a complete mark, it begins anew. */
export function readPartialMark(value: Uint8Array | undefined): Progress {
  const mark = readProgress(value);
  return answerOfMark(mark) === undefined ? mark : NO_PROGRESS;
}

export function writeMembers(writer: ByteWriter, members: readonly InsertTarget[]): ByteWriter {
  for (const member of members) {
    writeTarget(writer, member);
    writer.text(member.group);
  }
  return writer;
}

/** Reads members up to the end of `reader`. */
export function readMembers(reader: ByteReader): InsertTarget[] {
  const members: InsertTarget[] = [];
  while (reader.remaining > 0) members.push({ ...readTarget(reader), group: reader.text() });
  return members;
}

/** Adds the proposed members of those groups for which none was chosen before. */
export function addMembers(
  chosen: readonly InsertTarget[],
  proposed: readonly InsertTarget[],
): InsertTarget[] {
  return [...chosen, ...proposed.filter(({ group }) => !chosen.some(one => one.group === group))];
}

/** Combines two records of the same message. */
export function joinProgress(one: Progress, other: Progress): Progress {
  return {
    number: Math.max(one.number, other.number),
    members: addMembers(one.members, other.members),
    delivered: join(one.delivered, other.delivered),
  };
}

/**
 * Returns the clients that have the message `number`, according to a note of its packet id. A note with another number
 * is left over from an earlier message. A note without a number was written below version 7, where it is removed before
 * its packet id is released, so it counts for any number.
 */
export function deliveredIn(note: Note, number: number): DeliveredSet {
  return note.number === 0 || note.number === number ? note.delivered : NO_RECEIVERS;
}

/**
 * Returns the clients that have a QoS 2 message whose mark is not empty, with their answer, or undefined if there is
 * neither. `mark` is that mark, if there is one, and `notes` are the notes of all ranges for the same session and packet id.
 */
export function foldNotes(mark: Note | undefined, notes: readonly Note[]): DeliveredSet | undefined {
  const { number, delivered } = mark ?? NO_PROGRESS;
  const all = notes.reduce((sum, note) => join(sum, deliveredIn(note, number)), delivered);
  return hasNoReceivers(all) && !all.answer ? undefined : all;
}
