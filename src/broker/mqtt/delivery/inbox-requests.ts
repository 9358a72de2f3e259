import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { OP, type Op, STATUS } from '../../../common/contract/contract.js';
import {
  hasStoredFlags,
  queueFlagsOf,
  readNextSeq,
  writeAttachment,
  writeFindQueueEnd,
  writeSetLimits,
} from '../../../common/contract/inbox.js';
import { writeReleased } from '../../../common/contract/inbox-messages.js';
import { type Qos0Change, readQos0Reply, writeQos0Change } from '../../../common/contract/qos0.js';
import {
  type Repair,
  readStoredDebt,
  type StoredDebt,
  writeRepair,
} from '../../../common/contract/queue-repair.js';
import {
  type RetainedCursor,
  readCursors,
  type StoredSubscription,
  writeCursors,
  writeFilters,
  writeSubscriptions,
} from '../../../common/contract/subscription.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import { type Call, callback } from '../peers/caller.js';
import { lossOf, STORE_LOSS, type StoreLoss } from '../peers/store-loss.js';
import type { QueueOwner } from './session-queue.js';

/** The requests about a persistent session that concern no queued message (contract/inbox.ts). */

/** A connection's hold on its stored session. */
export interface Attachment {
  readonly session: QueueOwner;
  readonly store: number;
  readonly attachment: number;
}

/** The end of the inbox's queue at one moment. */
export interface QueueMark {
  /** It is -1 if the inbox has not said where its queue ends. */
  readonly lastSeq: number;
  /** From this monotonic time on, a missing message is taken to have expired. */
  readonly dueMs: number;
}

/**
 * Stores subscriptions. `done` receives the sequence number of the first message that is queued under them, or infinity
 * if the inbox does not say.
 */
export function storeSubscriptions(
  to: Attachment,
  subscriptions: readonly StoredSubscription[],
  done: (firstSeq: number) => void,
): void {
  const call = orDisconnect(to, body => done((body && readNextSeq(body)) ?? Number.POSITIVE_INFINITY));
  send(to, OP.INBOX_SUBSCRIBE, call, frame =>
    writeSubscriptions(writeAttachment(frame, to.attachment), subscriptions),
  );
}

/** Stores subscriptions again without `OPTION.AWAITS_RETAINED`. A failure only makes the next connection repeat a page. */
export function unmarkSubscriptions(to: Attachment, subscriptions: readonly StoredSubscription[]): void {
  send(to, OP.INBOX_SUBSCRIBE, null, frame =>
    writeSubscriptions(writeAttachment(frame, to.attachment), subscriptions),
  );
}

/** Stores the cursors that are not empty. `done` receives the stored ones in place of the empty ones, if the range keeps any. */
export function exchangeCursors(
  to: Attachment,
  cursors: readonly RetainedCursor[],
  done: ((stored: readonly RetainedCursor[]) => void) | null,
): void {
  const call = done && orDisconnect(to, body => done(body === undefined ? [] : readCursors(body)));
  send(to, OP.INBOX_UNSUBSCRIBE, call, frame => {
    writeFilters(writeAttachment(frame, to.attachment), []);
    writeCursors(frame, cursors);
  });
}

/** Stores the state of a repair. `done` is not called if the inbox fails, which ends the session. */
export function reportRepair(
  to: Attachment,
  repair: Repair,
  done: ((debt: StoredDebt) => void) | null,
): void {
  const call = done && orDisconnect(to, body => body && done(readStoredDebt(body)));
  send(to, OP.INBOX_UNSUBSCRIBE, call, frame => writeRepair(frame, to.attachment, repair));
}

/** Deletes subscriptions, and calls `done` when they are no longer in effect. */
export function deleteSubscriptions(to: Attachment, filters: readonly string[], done: () => void): void {
  send(to, OP.INBOX_UNSUBSCRIBE, orDisconnect(to, done), frame =>
    writeFilters(writeAttachment(frame, to.attachment), filters),
  );
}

/**
 * Gives the session the queue limits of its policy, or takes them away if it has none. `onFlagsIgnored` is called if
 * the range is too old for a part of them.
 */
export function setQueueLimits(to: Attachment, isStalled: boolean, onFlagsIgnored: () => void): void {
  const limits = to.session.connection.policy.queueLimits;
  const flags = queueFlagsOf(limits);
  const call = orDisconnect(to, body => {
    if (flags !== 0 && body !== undefined && !hasStoredFlags(body)) onFlagsIgnored();
  });
  send(to, OP.INBOX_SUBSCRIBE, call, frame => writeSetLimits(frame, to.attachment, limits, isStalled));
}

/** Changes the session's mode of QoS 0. `done` receives the next sequence number, or undefined if nothing has changed. */
export function changeQos0Mode(to: Attachment, change: Qos0Change, done: (nextSeq?: number) => void): void {
  const { connection, dispatcher } = to.session;
  const call = orDisconnect(to, body => {
    const nextSeq = body && readQos0Reply(body);
    if (body !== undefined && nextSeq === undefined) dispatcher.dropLog.qos0Unsupported();
    done(nextSeq);
  });
  send(to, OP.INBOX_SUBSCRIBE, call, frame =>
    writeQos0Change(frame, to.attachment, connection.policy.queueLimits, change),
  );
}

/** Asks where the queue ends. After a failure, the mark is already reached. */
export function markQueueEnd(to: Attachment, done: (mark: QueueMark) => void): void {
  const mark = (nextSeq = 0) =>
    done({ lastSeq: nextSeq - 1, dueMs: to.session.turns.monotonicMs() + REPLY_TIMEOUT_MS });
  const call = callback(
    (status, body) => mark(status === STATUS.OK ? readNextSeq(body) : undefined),
    () => mark(),
  );
  send(to, OP.INBOX_SUBSCRIBE, call, frame => writeFindQueueEnd(frame, to.attachment));
}

/** Deletes the store's record that the client has published a QoS 2 message with this id. */
export function releaseReceived(
  { session, store, attachment }: Attachment,
  packetIds: readonly number[],
  done: (loss: StoreLoss | undefined) => void,
): void {
  const { caller } = session.router;
  const call = callback(status => done(status === STATUS.OK ? undefined : lossOf(status)), done);
  writeReleased(caller.begin(OP.INBOX_RELEASED, call), attachment, ...packetIds);
  caller.send(store);
}

/** Asks a majority whether the connection has lost its session. The request changes nothing, because no packet has the id 0. */
export function checkAttached(to: Attachment, done: (isLost: boolean) => void): void {
  releaseReceived(to, [0], loss => done(loss === STORE_LOSS.DETACHED));
}

function send(
  { session, store }: Attachment,
  op: Op,
  call: Call | null,
  write: (frame: ByteWriter) => void,
): void {
  write(session.router.caller.begin(op, call));
  session.router.caller.send(store);
}

/** Returns a call that runs `done` when the inbox has replied. If the inbox fails, the client is disconnected first. */
function orDisconnect({ session }: Attachment, done: (body?: ByteReader) => void): Call {
  const lost = (reason: StoreLoss) => {
    session.onStoreLost(reason);
    done();
  };
  return callback((status, body) => (status === STATUS.OK ? done(body) : lost(lossOf(status))), lost);
}
