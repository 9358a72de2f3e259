import { OP } from '../../contract/contract.js';

/**
 * The commands of a session range. Unless its comment says otherwise, a command is this byte followed by the body of
 * the request of the same name (contract/inbox.ts), and its output is that request's reply. Other outputs are given in
 * brackets.
 */
export const INBOX_COMMAND = {
  /**
   * Layout: u53 store, u53 store incarnation, u32 claim, u53 newest known number of the range, body [u8 ATTACH, reply].
   */
  ATTACH: 1,
  DETACH: 2,
  SUBSCRIBE: 3,
  UNSUBSCRIBE: 4,
  INSERT: 5,
  ACKED: 6,
  RECEIVED: 7,
  RELEASED: 8,
  /** EXPIRE and WILLS_DUE have the layout u53 nowMs, u32 n, n × (tenant, blob key). */
  EXPIRE: 9,
  WILLS_DUE: 10,
  /** Removes a will that has been published. Layout: tenant, client id, u53 instance, optional u53 deduplication id. */
  WILL_DONE: 11,
  /** Deletes more entries of ended sessions. Layout: u32 n, n × (tenant, blob key). */
  COLLECT: 12,
  /**
   * Detaches the sessions of a store that died or restarted. Layout: u53 store, u53 incarnation, u53 nowMs, u8 isAlone.
   */
  DETACH_STORE: 13,
  /**
   * Sets the proposing node's queue limits for the commands that follow in the same log entry. Layout: u53 messages, u53
   * bytes, u8 drops the oldest, from version 8 on u53 budget, u53 its part for stalled clients, and from
   * version 9 on u32 backlogAwaySecondsMax, u8 backlogWhileConnected.
   */
  LIMITS: 14,
  /**
   * ADD and ADD_QUEUED import sessions (import.ts). A range that does not hold the client gets only the step header.
   */
  ADD: 15,
  ADD_QUEUED: 16,
  /**
   * Inserts a message for the client ids in [from, to) (inbox/insert/chunked-fanout.ts). Layout: text from, text to,
   * body.
   */
  INSERT_CHUNK: 17,
  /** Takes one step of a tenant's move (kv/coprocessor/placements.ts). Layout: Placement, u53 nowMs. */
  PLACE: 18,
  /** Converts some of a tenant's sessions to the current key layout (rekey.ts). Layout: tenant. */
  REKEY: 19,

  // The remaining commands serve several ranges (inbox/insert/range-router.ts). publisher-dedup.ts defines Stamp.

  /**
   * Advances the range's counter. Gateways of release 0.3.0 reserve attachment numbers with it. Layout: u32 count [u53
   * last number].
   */
  NUMBERS: 20,
  /** Attaches under the gateway's number. Layout: u53 attachment, then the fields of ATTACH. */
  ATTACH_AS: 21,
  /**
   * Inserts a message for the clients between two keys. Layout: blob start, blob end, Stamp, the fields of INSERT_CHUNK
   * with all group members already chosen, optional Progress (progress.ts).
   */
  INSERT_PART: 22,
  /**
   * Removes a range's note of a QoS 2 message. Layout: Stamp, u16 packet id, from version 7 on the message's u53 number
   * [u8 STATUS].
   */
  RELEASE_PART: 23,
  /** Sets or clears a session's QoS 2 received mark. Layout: Stamp, u16 packet id, u8 isReceived [u8 STATUS]. */
  MARK: 24,
  /** Deletes publisher entries unless their values have changed. Layout: any number of (blob name, blob value). */
  FORGET: 25,
  /**
   * Numbers a QoS 2 message and records its members of shared groups, unless an earlier attempt has. Layout: u53
   * attachment, u16 packet id, Members [u8 STATUS, Progress unless the mark is complete].
   */
  BEGIN: 26,
  /**
   * Records a will's members of shared groups in the first range of its tenant, unless an earlier attempt has. Layout:
   * tenant, u53 deduplication id, u53 nowMs, Members [u8 STATUS, Progress].
   */
  BEGIN_WILL: 27,

  // The commands for the messages of shared groups (group-messages.ts) exist from range version 8 on.

  /**
   * Returns messages of a detached session, unless it has had another connection. Layout: tenant, client id, u53
   * lastAttachment, u32 n, n × u53 seq.
   */
  RETURN: 30,
  /** Deletes returned messages that their groups have got. Layout: tenant, client id, u32 n, n × u53 number. */
  RETURN_DONE: 31,

  // The commands for delayed messages (delayed-messages.ts) exist from range version 8 on.

  DELAYED_DELETE: 32,
  /** Imports a delayed message, as a step like ADD. Layout: tenant, text DELAYED_ADDRESS, DelayedMessage. */
  ADD_DELAYED: 33,

  // The commands for the bodies of an import (body-pins.ts) exist from range version 9 on.

  /** Pins a body in all ranges of its tenant. It is no step. Layout: tenant, Entry with a Reference, Message. */
  PIN: 34,
  /** Removes some of the range's pins. */
  UNPIN: 35,

  /** Grants room to backlogs (backlog-room.ts), from range version 9 on. Layout: u53 range, RoomGrant. */
  ROOM: 45,
} as const;
export type CommandKind = (typeof INBOX_COMMAND)[keyof typeof INBOX_COMMAND];

/** The size of the ATTACH fields before the request: store, incarnation, claim and newest known number. */
export const OWNER_BYTES = 8 + 8 + 4 + 8;

/** Commands that express a request and may be refused or dropped. All others record facts and must be applied. */
export const CANCELLABLE: ReadonlySet<number> = new Set([
  INBOX_COMMAND.ATTACH,
  INBOX_COMMAND.SUBSCRIBE,
  INBOX_COMMAND.UNSUBSCRIBE,
  INBOX_COMMAND.INSERT,
  INBOX_COMMAND.INSERT_CHUNK,
]);

export const COMMAND_OF: Readonly<Record<number, CommandKind>> = {
  [OP.INBOX_ATTACH]: INBOX_COMMAND.ATTACH,
  [OP.INBOX_DETACH]: INBOX_COMMAND.DETACH,
  [OP.INBOX_SUBSCRIBE]: INBOX_COMMAND.SUBSCRIBE,
  [OP.INBOX_UNSUBSCRIBE]: INBOX_COMMAND.UNSUBSCRIBE,
  [OP.INBOX_INSERT]: INBOX_COMMAND.INSERT,
  [OP.INBOX_ACKED]: INBOX_COMMAND.ACKED,
  [OP.INBOX_RECEIVED]: INBOX_COMMAND.RECEIVED,
  [OP.INBOX_RELEASED]: INBOX_COMMAND.RELEASED,
  [OP.INBOX_DELAYED_DELETE]: INBOX_COMMAND.DELAYED_DELETE,
};
