import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP } from './contract.js';

/**
 * The frames that carry range sets. A range set holds the filters of the sessions in one range, as one leader announces
 * them (routes/range-sets.ts). None of the frames has a reply.
 *
 * | op | from → to | body |
 * | --- | --- | --- |
 * | ROUTES_RANGE | store ↔ match | u8 RANGE_EVENT, u32 the store's number of the set, and the fields listed there |
 * | INTEREST_RANGE | match → match of another node | u8 version, u32 part or 0, RangePart |
 * | INTEREST_REQUEST | match → match of another node | u8 version |
 *
 * RangePart   RangeSetId, u8 PLACE, Changes (contract/interest.ts)
 * RangeSetId  u53 key-space id, u53 epoch, u53 term, blob start, blob end
 */
export const RANGE_EVENT = {
  /** The store has begun to lead a range. A RangeSetId follows. */
  BEGIN: 1,
  /** Changes follow that list a part of the range's filters. */
  LIST: 2,
  /** All filters have been listed. */
  LISTED: 3,
  /** Changes follow for filters whose subscriptions have changed. */
  CHANGE: 4,
  /** The store no longer leads the range in this epoch and term. */
  END: 5,
  /** The match thread asks whether the store is still the leader. A u32 ticket follows. */
  VERIFY: 6,
  /** The store was the leader after it was asked, and has sent all changes up to then. The u32 ticket follows. */
  VERIFIED: 7,
  /** The store asks to be told when all nodes have some filters. A u32 ticket and their Changes follow. */
  AWAIT: 8,
  /** The store asks to be told when all nodes have the whole set. A u32 ticket follows. */
  AWAIT_ALL: 9,
  /** The match thread answers AWAIT or AWAIT_ALL. The u32 ticket follows. */
  SEEN: 10,
} as const;

export interface RangeSetId {
  /** The bootstrap that the range descends from. It identifies the key space, of which each group of tenants has one. */
  readonly keySpaceId: number;
  readonly epoch: number;
  /** The Raft term of the leader. */
  readonly term: number;
  readonly boundary: { readonly start: Uint8Array; readonly end: Uint8Array };
}

export function isSameSet(one: RangeSetId, other: RangeSetId): boolean {
  return (
    one.term === other.term &&
    one.epoch === other.epoch &&
    one.keySpaceId === other.keySpaceId &&
    Buffer.compare(one.boundary.start, other.boundary.start) === 0
  );
}

export function writeRangeSetId(
  writer: ByteWriter,
  { keySpaceId, epoch, term, boundary }: RangeSetId,
): ByteWriter {
  return writer.u53(keySpaceId).u53(epoch).u53(term).blob(boundary.start).blob(boundary.end);
}

/** Reads a RangeSetId, and copies its keys. */
export function readRangeSetId(reader: ByteReader): RangeSetId {
  return {
    keySpaceId: reader.u53(),
    epoch: reader.u53(),
    term: reader.u53(),
    boundary: { start: new Uint8Array(reader.blob()), end: new Uint8Array(reader.blob()) },
  };
}

/** This bit joins FIRST and LAST (PLACE in contract/interest.ts) in a RangePart. It says that the leader has resigned. */
export const PLACE_ENDED = 4;

export function beginRangeEvent(writer: ByteWriter, event: number, set: number): ByteWriter {
  return writer.reset().u8(OP.ROUTES_RANGE).u32(0).u8(event).u32(set);
}
