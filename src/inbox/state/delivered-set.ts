import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Addressee } from '../../contract/inbox-messages.js';
import { copyOf } from '../../kv/keys.js';
import { type Boundary, covers, union } from '../../kv/kv.js';

/**
 * Who has a message that is to come once, and may be brought again: a will, or QoS 2 that takes more than one entry. It is about
 * keys, not ranges, so it stays true when they divide and merge, and in another group of stores.
 *
 * Layout: u32 n, n × (blob start, blob end), text…
 */
export interface DeliveredSet {
  /** All who subscribe among the clients of these keys. */
  readonly spans: readonly Boundary[];
  /** Members of shared groups, by {@link memberName}. */
  readonly named: readonly string[];
}

export const NOBODY: DeliveredSet = { spans: [], named: [] };

export function isNobody({ spans, named }: DeliveredSet): boolean {
  return spans.length + named.length === 0;
}

export function readDeliveredSet(value: Uint8Array | undefined): DeliveredSet {
  if (value === undefined || value.length === 0) return NOBODY;
  const reader = new ByteReader(copyOf(value));
  const spans = Array.from({ length: reader.u32() }, () => ({ start: reader.blob(), end: reader.blob() }));
  const named: string[] = [];
  while (reader.remaining > 0) named.push(reader.text());
  return { spans, named };
}

/** Never empty; valid until the next call. */
export function bytesOf({ spans, named }: DeliveredSet): Uint8Array {
  VALUE.reset().u32(spans.length);
  for (const { start, end } of spans) VALUE.blob(start).blob(end);
  for (const name of named) VALUE.text(name);
  return VALUE.view();
}

const VALUE = new ByteWriter(128);

export function join(one: DeliveredSet, other: DeliveredSet): DeliveredSet {
  if (isNobody(other)) return one;
  const spans = [...one.spans];
  for (const span of other.spans) {
    if (spans.some(known => covers(known, span))) continue;
    const beside = spans.findIndex(known => union(known, span) !== undefined);
    if (beside < 0) spans.push(span);
    else spans[beside] = union(spans[beside]!, span)!;
  }
  return { spans, named: [...new Set([...one.named, ...other.named])] };
}

/** Taken for a client id, it lies in the same range as the member. */
export function memberName({ clientId, group }: Addressee): string {
  return group === '' ? clientId : `${clientId}\0${group}`;
}

export function hasServed({ named }: DeliveredSet, { group }: Addressee): boolean {
  return named.some(name => name.endsWith(`\0${group}`));
}

/** Those of whose groups no member has the message. Below ONCE_VERSION members are noted without groups, and can only be counted. */
export function unserved(reach: DeliveredSet, all: readonly Addressee[]): readonly Addressee[] {
  if (reach.named.length === 0) return all;
  const isCounted = reach.named.filter(name => !name.includes('\0')).length >= all.length;
  return isCounted ? [] : all.filter(one => !hasServed(reach, one));
}
