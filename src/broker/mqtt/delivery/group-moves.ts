/**
 * Moves the messages of transient sessions to other members of their shared groups. Ranges do the same for persistent
 * sessions (inbox/background/group-returns.ts).
 *
 * A move sends a window of messages, and more as members take them, so it follows the pace of the links and the stores.
 * The rest stays in the queue budget, which may drop it like any queue that lags. Each message has the id of a returned
 * one, so a stored queue takes it beyond its limits, and only once if it is repeated.
 */

import { MOVING_MESSAGES } from '../../../common/base/metrics.js';
import { STATUS } from '../../../common/contract/contract.js';
import { TAKE } from '../../../common/contract/remote.js';
import { AMOUNT } from '../../tenants/tenants.js';
import type { Io } from '../connection/connection-output.js';
import type { Publication } from '../message/publication.js';
import { MovePublisher } from '../publish/broker-publisher.js';
import { markReturned } from '../publish/returned-messages.js';
import type { QueueBudget } from './queue-budget.js';
import { QueuedMessage, SendQueue } from './send-queue.js';
import { ownerOf, type QueueOwner } from './session-queue.js';

/** A move has at most this many unanswered messages, and sends no further one above this size. */
export const WINDOW_MESSAGES = 512; // @tiny 1 4
export const WINDOW_BYTES = 512 * 1024; // @tiny 256 4096
/** A move repeats failed messages at this interval, in ticks of 100 ms. It gives up a minute after its last success. */
const REPEAT_TICKS = 10;
const FAILING_TICKS_MAX = 600;

export class GroupMoves {
  private readonly io: Io;
  private readonly budget: QueueBudget;
  private readonly moves = new Set<Move>();
  /** The messages that `offerToIdle` has taken out of queues. */
  private offeredCount = 0;

  constructor(io: Io, budget: QueueBudget) {
    this.io = io;
    this.budget = budget;
  }

  /** The number of messages that have left one member, and have not reached another. */
  get count(): number {
    let count = this.offeredCount;
    for (const move of this.moves) count += move.count;
    return count;
  }

  /** Gives messages that have left a session's queue to any other members, in order. */
  move(session: QueueOwner, messages: readonly QueuedMessage[]): void {
    if (messages.length === 0) return;
    const move = new Move(session, messages, this.budget);
    move.advance();
    if (move.count > 0) this.moves.add(move);
    this.io.counters.values[MOVING_MESSAGES]! += move.count;
  }

  /** Offers a queue's oldest messages of the group `key` to idle members, and puts back those that nobody takes. */
  offerToIdle(waiting: SendQueue, key: string, done: () => void): void {
    const { session } = waiting;
    const messages = waiting.takeOfGroup(key, WINDOW_MESSAGES, WINDOW_BYTES);
    if (messages.length === 0) return done();
    const refused: QueuedMessage[] = [];
    const failed: QueuedMessage[] = [];
    let responded = 0;
    const publisher = new MovePublisher(session.dispatcher, publication => {
      const message = messages[responded++]!;
      if (publication.status === STATUS.LIMIT) refused.push(message);
      else if (publication.mustBeRepeated) failed.push(toRepeat(message, publication));
      if (responded < messages.length) return;
      this.offeredCount -= messages.length;
      this.move(session, failed);
      if (session.ended) this.move(session, refused);
      else waiting.putBack(refused);
      session.queue.resume();
      done();
    });
    this.offeredCount += messages.length;
    for (const message of messages) publisher.publish(session.tenant, returnedCopy(message, true, TAKE.IDLE));
  }

  tick(): void {
    for (const move of this.moves) {
      move.tick();
      if (move.count === 0) this.moves.delete(move);
    }
    this.io.counters.values[MOVING_MESSAGES] = this.count;
  }

  /** Logs the messages that are lost because the thread ends. */
  close(): void {
    if (this.count === 0) return;
    this.io.log.warn(
      { messages: this.count },
      'the node stops before all messages of its shared groups have moved; run "shoalmq node drain" before a stop, or raise shutdown.timeoutMs',
    );
  }
}

class Move {
  private readonly unsent: SendQueue;
  private readonly pending: QueuedMessage[] = [];
  /** The messages whose store or link has failed. Nothing else is sent until they are repeated. */
  private readonly failed: QueuedMessage[] = [];
  private readonly publisher: MovePublisher;
  private ticksSinceSuccess = 0;
  private isAdvancing = false;

  constructor(session: QueueOwner, messages: readonly QueuedMessage[], budget: QueueBudget) {
    this.publisher = new MovePublisher(session.dispatcher, publication => this.onResponse(publication));
    this.unsent = new SendQueue(session);
    if (session.connection.policy.limits.connectedQueuesBytesMax > 0) this.unsent.useBudget(budget);
    for (const message of messages) this.unsent.add(message, 0);
  }

  get count(): number {
    return this.unsent.count + this.pending.length + this.failed.length;
  }

  advance(): void {
    if (this.isAdvancing) return;
    this.isAdvancing = true;
    const { unsent, pending, failed, publisher } = this;
    const { tenant } = unsent.session;
    while (unsent.count > 0 && failed.length === 0) {
      if (pending.length >= WINDOW_MESSAGES || publisher.pendingBytes > WINDOW_BYTES) break;
      const message = unsent.shift();
      // As a returned message, it would be exempt from a quota that has not counted it yet.
      const publication = returnedCopy(
        message,
        tenant.account?.hasCapacityFor(AMOUNT.QUEUED_BYTES) !== false,
      );
      pending.push(message);
      publisher.publish(tenant, publication);
    }
    this.isAdvancing = false;
  }

  private onResponse(publication: Publication): void {
    const message = this.pending.shift()!;
    if (publication.mustBeRepeated) this.failed.push(toRepeat(message, publication));
    else this.ticksSinceSuccess = 0;
    this.advance();
  }

  tick(): void {
    const { unsent, pending, failed } = this;
    if (++this.ticksSinceSuccess % REPEAT_TICKS !== 0 || failed.length === 0 || pending.length > 0) return;
    unsent.putBack(failed.splice(0));
    if (this.ticksSinceSuccess < FAILING_TICKS_MAX) return this.advance();
    const { io, tenant, clientId } = unsent.session;
    io.drops.count('store_unavailable', unsent.count, unsent.session.identity);
    io.log.warn(
      { tenant: tenant.name, clientId, messages: unsent.count },
      'the messages that a member has left to its shared group are dropped, because their node or store has been unreachable for a minute',
    );
    while (unsent.count > 0) unsent.pop();
  }
}

/** Returns the message to publish. It keeps the id of an earlier attempt, and otherwise gets one if `getsId` is true. */
function returnedCopy(
  { publication, subscription }: QueuedMessage,
  getsId: boolean,
  take: number | null = null,
): Publication {
  const { deduplicationIds, clusterMs } = ownerOf(subscription).dispatcher;
  const id = publication.deduplicationId || (getsId ? deduplicationIds.nextReturned() : 0);
  return markReturned(publication.cloneForRepublish(), subscription.group!.key, id, clusterMs(), take);
}

/** Returns a message that keeps the deduplication id of a failed attempt. */
function toRepeat({ subscription, qos, retain }: QueuedMessage, attempt: Publication): QueuedMessage {
  return new QueuedMessage(attempt, subscription, qos, retain);
}
