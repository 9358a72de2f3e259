/** Publishes the wills that dead and stopped nodes have left with this one. */
import { STATUS, type Status } from '../../common/contract/contract.js';
import { type Claims, ENTRIES_PER_TURN } from './claims.js';
import { type PendingWills, WILL_PEER } from './pending-wills.js';
import type { Registrars } from './registrars.js';
import type { ThreadCalls } from './thread-calls.js';

export class LeftWills {
  readonly pending: PendingWills;
  private readonly claims: Claims;
  private readonly registrars: Registrars;
  private readonly threads: ThreadCalls;

  constructor(pending: PendingWills, claims: Claims, registrars: Registrars, threads: ThreadCalls) {
    this.pending = pending;
    this.claims = claims;
    this.registrars = registrars;
    this.threads = threads;
  }

  /** Begins to publish some of the wills that are due. A node that stops leaves the deferred ones to the others. */
  turn(isStopping: boolean): void {
    const { registrars, pending } = this;
    const count = Math.min(ENTRIES_PER_TURN, pending.capacity);
    const isMore = registrars.willBackup.sweep(count, (key, message, isRetry) =>
      this.claim(key, message, isRetry),
    );
    if (isMore && count > 0) registrars.wake();
    if (isStopping) return;
    registrars.deferredWills.takeDue(registrars.nowMs, pending.capacity, (key, message) =>
      this.claim(key, message, false),
    );
  }

  /** Holds the client id until the will is published, so that a returning client waits. A client of this node keeps it. */
  private claim(key: string, message: string, isRetry: boolean): void {
    if (this.claims.ownerOf(key) !== undefined) return;
    const callId = this.threads.nextCall();
    this.pending.add(callId, key, message, isRetry);
    this.claims.claimForWill(key, callId);
  }

  /** Handles the reply to an INBOX_WILL call, and ignores the replies to other calls. */
  onPublished(callId: number, status: Status): void {
    const { claims, registrars } = this;
    const will = this.pending.end(callId);
    const owner = will && claims.ownerAt(will.key, WILL_PEER, callId);
    if (will === undefined || owner === undefined) return;
    claims.release(will.key, owner);
    if (registrars.hasParted) return;
    if (status !== STATUS.OK && !will.isRetry) registrars.willBackup.retryLater(will.key, will.message);
    registrars.wake();
  }
}
