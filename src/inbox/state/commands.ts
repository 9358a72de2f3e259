import { ByteWriter } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';

/**
 * What a range of sessions is asked: a u8, then the body of the request (contract/inbox.ts) unless something else is said. It
 * says the reply to that request, or what stands in brackets.
 */
export const INBOX_COMMAND = {
  /** u53 store, u53 its life, u32 claim, u53 newest number that was known of the range, body [u8 ATTACH, reply]. */
  ATTACH: 1,
  DETACH: 2,
  SUBSCRIBE: 3,
  UNSUBSCRIBE: 4,
  INSERT: 5,
  ACKED: 6,
  RECEIVED: 7,
  RELEASED: 8,
  /** Both: u53 nowMs, u32 n, n × (tenant, blob key). */
  EXPIRE: 9,
  WILLS_DUE: 10,
  /** Tenant, client id, u53 instance, [u53 number of the will]. */
  WILL_DONE: 11,
  /** u32 n, n × (tenant, blob key). */
  COLLECT: 12,
  /** u53 store, u53 its life, u53 nowMs, u8 isAlone. */
  DETACH_STORE: 13,
  /** Those of the node whose commands follow in the entry. */
  LIMITS: 14,
  /** Both: see import.ts. A range that does not have the client gets the step alone. */
  ADD: 15,
  ADD_QUEUED: 16,
  /** Text from, text to, body: for the clients from the one to before the other (service/chunked-fanout.ts). */
  INSERT_SHARE: 17,
  /** Placement, u53 nowMs: a step of a tenant's move (kv/coprocessor/placements.ts). */
  PLACE: 18,
  /** Tenant: see rekey.ts. */
  REKEY: 19,

  // Where there are several ranges (service/range-router.ts); for Stamp see publisher-dedup.ts.

  /** u32 count [u53 the last of so many attachments]. */
  NUMBERS: 20,
  /** u53 attachment, then as ATTACH. */
  ATTACH_AS: 21,
  /** Blob first key, blob end, Stamp, then as INSERT_SHARE with all members drawn, [DeliveredSet]: for the clients between those keys. */
  INSERT_PART: 22,
  /** Stamp, u16 packet id [u8 STATUS]. */
  RELEASE_PART: 23,
  /** Stamp, u16 packet id, u8 isReceived [u8 STATUS]. */
  MARK: 24,
  /** (blob name, blob value)…: what is known of publishers goes, unless it has changed. */
  FORGET: 25,
} as const;

/** Of an ATTACH, before the request: store, lane, claim, and the newest attachment that was known. */
export const OWNER_BYTES = 8 + 8 + 4 + 8;
/** What an INSERT is taken to have said, where that was lost. */
export const INSERTED = new ByteWriter(16).u8(STATUS.OK).u32(1).u32(0).u8(0).copy();

/** Commands that somebody waits for. */
export const WANTED: ReadonlySet<number> = new Set([
  INBOX_COMMAND.ATTACH,
  INBOX_COMMAND.SUBSCRIBE,
  INBOX_COMMAND.UNSUBSCRIBE,
  INBOX_COMMAND.INSERT,
  INBOX_COMMAND.INSERT_SHARE,
]);

export const COMMAND_OF: Readonly<Record<number, number>> = {
  [OP.INBOX_ATTACH]: INBOX_COMMAND.ATTACH,
  [OP.INBOX_DETACH]: INBOX_COMMAND.DETACH,
  [OP.INBOX_SUBSCRIBE]: INBOX_COMMAND.SUBSCRIBE,
  [OP.INBOX_UNSUBSCRIBE]: INBOX_COMMAND.UNSUBSCRIBE,
  [OP.INBOX_INSERT]: INBOX_COMMAND.INSERT,
  [OP.INBOX_ACKED]: INBOX_COMMAND.ACKED,
  [OP.INBOX_RECEIVED]: INBOX_COMMAND.RECEIVED,
  [OP.INBOX_RELEASED]: INBOX_COMMAND.RELEASED,
};
