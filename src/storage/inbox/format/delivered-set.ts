import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ANSWER, type Answer, higherAnswer } from '../../../common/contract/inbox.js';
import type { InsertTarget } from '../../../common/contract/inbox-messages.js';
import { copyOf } from '../../kv/keys.js';
import { type Boundary, covers, union } from '../../kv/kv.js';

/**
 * The clients that already have a message which must arrive once but may be submitted again: a will, or a QoS 2 message
 * that takes several log entries. The set names keys instead of ranges, so it stays valid across splits, merges and
 * moves to another store group.
 *
 * Layout: u32 n, n × (blob start, blob end), text…, [text ANSWER_PREFIX and the digit of the answer]
 */
export interface DeliveredSet {
  /** The key spans in which every matching subscriber has the message. */
  readonly spans: readonly Boundary[];
  /** The members of shared groups that have the message, as named by {@link memberName}. */
  readonly named: readonly string[];
  /** The answer of these clients to a QoS 2 message, if its publisher can be told. */
  readonly answer?: Answer;
}

/** No name begins like this. */
const ANSWER_PREFIX = '\0\0';

export const NO_RECEIVERS: DeliveredSet = { spans: [], named: [] };

export function hasNoReceivers({ spans, named }: DeliveredSet): boolean {
  return spans.length + named.length === 0;
}

/** Takes the place of a set's count if the header of a Progress (progress.ts) precedes the set. */
export const HAS_HEADER = 0xffff_ffff;

export function readDeliveredSet(value: Uint8Array | undefined): DeliveredSet {
  if (value === undefined || value.length === 0) return NO_RECEIVERS;
  const reader = new ByteReader(copyOf(value));
  if (reader.u32() === HAS_HEADER) reader.blob();
  else reader.position = 0;
  const spans = Array.from({ length: reader.u32() }, () => ({ start: reader.blob(), end: reader.blob() }));
  const named: string[] = [];
  while (reader.remaining > 0) named.push(reader.text());
  if (!named.at(-1)?.startsWith(ANSWER_PREFIX)) return { spans, named };
  return { spans, named, answer: Number(named.pop()!.slice(ANSWER_PREFIX.length)) as Answer };
}

/** Encodes a delivered set. The result is never empty, and is valid until the next call. */
export function bytesOf({ spans, named, answer }: DeliveredSet): Uint8Array {
  VALUE.reset().u32(spans.length);
  for (const { start, end } of spans) VALUE.blob(start).blob(end);
  for (const name of named) VALUE.text(name);
  if (answer) VALUE.text(`${ANSWER_PREFIX}${answer}`);
  return VALUE.view();
}

const VALUE = new ByteWriter(128);

export function join(one: DeliveredSet, other: DeliveredSet): DeliveredSet {
  if (hasNoReceivers(other)) return one;
  const spans = [...one.spans];
  for (const span of other.spans) {
    if (spans.some(known => covers(known, span))) continue;
    const beside = spans.findIndex(known => union(known, span) !== undefined);
    if (beside < 0) spans.push(span);
    else spans[beside] = union(spans[beside]!, span)!;
  }
  const named = [...new Set([...one.named, ...other.named])];
  const answer = higherAnswer(one.answer ?? ANSWER.NONE, other.answer ?? ANSWER.NONE);
  return answer === ANSWER.NONE ? { spans, named } : { spans, named, answer };
}

/**
 * Returns the name of a group member in a delivered set. Read as a client id, the name falls in the member's own range.
 */
export function memberName({ clientId, group }: InsertTarget): string {
  return group === '' ? clientId : `${clientId}\0${group}`;
}

export function hasServed({ named }: DeliveredSet, { group }: InsertTarget): boolean {
  return named.some(name => name.endsWith(`\0${group}`));
}

/**
 * Returns the targets whose shared group has not received the message yet. Old entries recorded members
 * without their groups, so they can only be counted.
 */
export function unserved(delivered: DeliveredSet, all: readonly InsertTarget[]): readonly InsertTarget[] {
  if (delivered.named.length === 0) return all;
  const isCounted = delivered.named.filter(name => !name.includes('\0')).length >= all.length;
  return isCounted ? [] : all.filter(one => !hasServed(delivered, one));
}
