import { OP } from '../../../common/contract/contract.js';

/**
 * The first byte of each command of a session range. Each command has a writer, which starts with this byte, and next to
 * it a reader, which starts behind it. Their comment gives the layout, and the command's output in brackets.
 */
export const INBOX_COMMAND = {
  // These have the body and the reply of the request of the same name (contract/inbox.ts, contract/delayed.ts).
  DETACH: 2,
  SUBSCRIBE: 3,
  UNSUBSCRIBE: 4,
  INSERT: 5,
  ACKED: 6,
  RECEIVED: 7,
  RELEASED: 8,
  DELAYED_DELETE: 32,
  PASS: 60,

  // See session-commands.ts.
  ATTACH: 1,
  EXPIRE: 9,
  WILLS_DUE: 10,
  WILL_DONE: 11,
  COLLECT: 12,
  DETACH_STORE: 13,
  PLACE: 18,
  REKEY: 19,
  NUMBERS: 20,
  ATTACH_AS: 21,
  DETACH_LOST: 46,
  ALIVE: 65,

  // See queue-commands.ts.
  LIMITS: 14,
  RETURN: 30,
  RETURN_DONE: 31,
  CAPACITY: 45,
  EVICT: 50,
  EXPIRE_MESSAGES: 55,
  SKIP_MEMBER: 70,

  // See message-commands.ts.
  INSERT_CHUNK: 17,
  INSERT_PART: 22,
  RELEASE_PART: 23,
  MARK: 24,
  FORGET: 25,
  BEGIN: 26,
  BEGIN_WILL: 27,

  // See import-commands.ts.
  ADD: 15,
  ADD_QUEUED: 16,
  ADD_DELAYED: 33,
  PIN: 34,
  UNPIN: 35,
} as const;
export type CommandKind = (typeof INBOX_COMMAND)[keyof typeof INBOX_COMMAND];

/** Commands that express a request and may be refused or dropped. All others record facts and must be applied. */
export const CANCELLABLE: ReadonlySet<number> = new Set([
  INBOX_COMMAND.ATTACH,
  INBOX_COMMAND.PASS,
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
  [OP.INBOX_PASS]: INBOX_COMMAND.PASS,
};
