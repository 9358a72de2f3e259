import type { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { OUTCOME, type Outcome } from '../replicated/commands.js';
import { type Attempt, CALL_KIND, type CallKind } from './client.js';
import type { RangeLocation } from './range-cache.js';

/** A store's response to one attempt. */
export interface AttemptResponse {
  /** The sequence number of the attempt. */
  readonly sequence: number;
  readonly outcome: Outcome;
  readonly output: Uint8Array;
  /** Range locations with which the client can correct its cache. */
  readonly locations: readonly RangeLocation[];
}

/** A response lists at most this many locations, such as both halves of a split or the target of a merge. */
const LOCATIONS_MAX = 16;
const STORES_MAX = 128;
/** The minimum encoded sizes of an attempt, a response and a location. */
const ATTEMPT_BYTES_MIN = 7;
const RESPONSE_BYTES_MIN = 4;
const LOCATION_BYTES_MIN = 9;

/** Appends an attempt to a batch. A batch is a plain sequence of attempts that all belong to one session. */
export function writeAttempt(
  writer: VarintWriter,
  { range, epoch, callKind, sequence, lowest, body }: Attempt,
): void {
  writer
    .number(range)
    .number(epoch)
    .byte(callKind)
    .number(sequence)
    .number(sequence - lowest)
    .blob(body);
}

/** Reads an attempt, whose `body` is a view. For malformed input it marks the reader `broken` and returns undefined. */
export function readAttempt(reader: VarintReader, session: number): Attempt | undefined {
  if (reader.remaining < ATTEMPT_BYTES_MIN - 1) reader.broken = true;
  const range = reader.number();
  const epoch = reader.number();
  const callKind = reader.byte() as CallKind;
  const sequence = reader.number();
  const lowest = sequence - reader.number();
  const body = reader.blob();
  if (range === 0 || epoch === 0 || lowest <= 0 || callKind > CALL_KIND.QUERY) reader.broken = true;
  return reader.broken ? undefined : { range, epoch, callKind, session, sequence, lowest, body };
}

/** Appends a response to a batch. */
export function writeResponse(
  writer: VarintWriter,
  { sequence, outcome, output, locations }: AttemptResponse,
): void {
  writer.number(sequence).byte(outcome).blob(output).number(locations.length);
  for (const { range, epoch, boundary, keySpaceId, isEmpty, term, leader, stores } of locations) {
    writer.number(range).number(epoch).blob(boundary.start).blob(boundary.end).number(keySpaceId);
    writer
      .byte(isEmpty ? 1 : 0)
      .number(term)
      .number(leader)
      .number(stores.length);
    for (const store of stores) writer.number(store);
  }
}

/**
 * Reads a response, whose `output` is a view and whose locations are copies. For malformed input it marks the reader
 * `broken` and returns undefined.
 */
export function readResponse(reader: VarintReader): AttemptResponse | undefined {
  if (reader.remaining < RESPONSE_BYTES_MIN) reader.broken = true;
  const sequence = reader.number();
  const outcome = reader.byte() as Outcome;
  const output = reader.blob();
  const count = reader.count(LOCATION_BYTES_MIN);
  if (outcome > OUTCOME.FORGOTTEN || count > LOCATIONS_MAX) reader.broken = true;
  const locations: RangeLocation[] = [];
  for (let at = 0; at < count && !reader.broken; at++) locations.push(readLocation(reader));
  return reader.broken ? undefined : { sequence, outcome, output, locations };
}

function readLocation(reader: VarintReader): RangeLocation {
  const location = {
    range: reader.number(),
    epoch: reader.number(),
    boundary: { start: new Uint8Array(reader.blob()), end: new Uint8Array(reader.blob()) },
    keySpaceId: reader.number(),
    isEmpty: reader.flag(),
    term: reader.number(),
    leader: reader.number(),
  };
  const count = reader.count(1);
  if (count > STORES_MAX || Buffer.compare(location.boundary.start, location.boundary.end) >= 0)
    reader.broken = true;
  const stores: number[] = [];
  for (let at = 0; at < count && !reader.broken; at++) stores.push(reader.number());
  return { ...location, stores };
}
