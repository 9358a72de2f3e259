/** Decides what a sink does after a batch that was not stored: it pauses, sends smaller batches, or asks triage.ts. */

import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { ClusterEnv } from '../../common/base/env.js';
import type { Fifo } from '../../common/base/fifo.js';
import type { Stuck } from '../../common/contract/bridges.js';
import { Backoff } from '../connector/backoff.js';
import type { IfNoRoom } from '../connector/letter-writer.js';
import { PROBLEM_LENGTH_MAX } from '../connector/reporter.js';
import { BatchLimits } from './batch-limits.js';
import type { Failure, Rejection } from './outcome.js';
import { RejectionTime } from './rejection-time.js';
import { type Candidate, Triage } from './triage.js';

export interface Attempted extends Candidate {
  readonly bytes: number;
  /** The number of times that the target has rejected the message alone. */
  attempts: number;
  /** The last outcome that it has had alone. */
  problem: Rejection | Failure | undefined;
}

export interface FailuresOptions<Item> {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly env: ClusterEnv;
  /** The messages that are yet to be written, oldest first. */
  readonly waiting: Fifo<Item>;
  /** Returns false if the message is done, or its session has lost its connection meanwhile. */
  isCurrent(item: Item): boolean;
  /** Calls `onGone`, possibly at once, unless the message stays because its dead letter has no room. */
  giveUp(item: Item, reason: string, ifNoRoom: IfNoRoom, onGone: () => void): void;
  /** Called when `problem` or `hasProgressed` may have changed. */
  onChanged(): void;
}

export class Failures<Item extends Attempted> {
  readonly limits: BatchLimits;
  readonly triage: Triage<Item>;
  readonly rejectionTime: RejectionTime;
  /** The reason for the last pause, until the sink makes progress again. */
  problem: Rejection | Failure | undefined;
  hasProgressed = false;
  /** True after a pause, until the next write. */
  reconnects = false;
  private readonly options: FailuresOptions<Item>;
  private readonly backoff: Backoff;
  private urlIndex = 0;

  constructor(options: FailuresOptions<Item>) {
    const { settings, env, waiting } = options;
    this.options = options;
    this.backoff = new Backoff(settings, env);
    this.limits = new BatchLimits(settings, env.clock);
    this.triage = new Triage(waiting, new Backoff(settings, env), env.clock);
    this.rejectionTime = new RejectionTime(env.clock);
  }

  get url(): string {
    return this.options.settings.url[this.urlIndex]!;
  }

  get isFailing(): boolean {
    return this.problem !== undefined;
  }

  /** True while the sink must write one batch at a time, and without lingering. */
  get isRecovering(): boolean {
    return this.isFailing || this.limits.isBisecting || this.triage.isHolding;
  }

  /** True if messages of further topics could pass, or could show that the target works. */
  get needsMessages(): boolean {
    const { waiting, settings } = this.options;
    return this.triage.isHolding && waiting.length < settings.batchMessagesMax;
  }

  /** False during a pause. */
  get mayWrite(): boolean {
    return this.backoff.isDue;
  }

  /** A bad message is not reported unless it stays, because it takes three requests at most. */
  get stuck(): Stuck | undefined {
    const item = this.triage.oldest;
    if (item?.problem === undefined || (isDataError(item.problem) && item.failures <= 3)) return undefined;
    return {
      topic: item.publication.topicBytes.toString('utf8', 0, PROBLEM_LENGTH_MAX),
      reason: item.problem.reason.slice(0, PROBLEM_LENGTH_MAX),
    };
  }

  /** Takes the next batch from the waiting messages. It has the size that the failures allow. */
  takeBatch(): { readonly batch: Item[]; readonly bytes: number } {
    const { waiting } = this.options;
    const { messages: messagesMax, bytes: bytesMax } = this.limits;
    const batch: Item[] = [];
    let bytes = 0;
    while (waiting.length > 0 && batch.length < messagesMax) {
      if (bytes > 0 && bytes + waiting.at(0)!.bytes > bytesMax) break;
      bytes += waiting.at(0)!.bytes;
      batch.push(waiting.shift()!);
      this.triage.skim();
    }
    return { batch, bytes };
  }

  onStored(batch: readonly Item[], tookMs: number): void {
    if (batch.length === 0 && this.triage.isHolding) return;
    this.limits.onStored(batch.length, tookMs);
    if (batch.length > 0) this.triage.onStored(batch[0]!);
    if (batch.length > 0 && this.problem !== undefined && isDataError(this.problem)) this.backoff.reset();
    this.onProgress();
  }

  /** The items are the part of the batch that was not stored, and are waiting or held again. */
  onProblem(items: readonly Item[], bytes: number, tookMs: number, outcome: Rejection | Failure): void {
    if (outcome.kind === 'rejected') this.rejectionTime.add(tookMs);
    if (items.length === 0 || !mayBeAboutRecord(outcome)) this.pause(outcome);
    else if (items.length === 1) this.onFailedAlone(items[0]!, outcome);
    else if (outcome.kind === 'failed' && outcome.isTimeout) {
      this.limits.onTimeout(bytes, tookMs);
      this.pause(outcome);
    } else if (outcome.kind === 'rejected' && outcome.isTooLarge) this.limits.onTooLarge(bytes);
    // Most connections break for other reasons, so the whole batch gets a second attempt.
    else if (outcome.kind === 'failed' && !this.isRecovering) this.pause(outcome);
    else this.limits.onRejected(items.length);
  }

  /** Lets the sink go on at once with the messages behind one that is given up. */
  onGivenUp(item: Item, isOverdue = false): void {
    this.triage.onGivenUp(item, isOverdue);
    this.backoff.reset();
  }

  private onFailedAlone(item: Item, outcome: Rejection | Failure): void {
    const { options, limits, triage } = this;
    const { attemptsMax, whenFull } = options.settings;
    const isRejection = outcome.kind === 'rejected';
    if (limits.isBisecting) limits.onRejected(1);
    if (!options.isCurrent(item)) return isRejection ? undefined : this.pause(outcome);
    item.problem = outcome;
    if (!triage.holds(item)) this.yieldToOtherTenants(item);
    const verdict = triage.onFailed(item, isDataError(outcome));
    const isLast = isRejection && ++item.attempts >= attemptsMax && attemptsMax > 0;
    if (verdict === 'pause' && !isLast) return this.pause(outcome);
    if (verdict === 'continue' && !isLast) return;
    options.giveUp(item, outcome.reason, verdict === 'bad' && whenFull !== 'wait' ? 'drop' : 'return', () => {
      // The pauses keep growing while the target rejects everything.
      if (verdict === 'unproven' && !isLast) triage.onGivenUp(item, false);
      else this.onGivenUp(item, verdict === 'overdue');
    });
  }

  /** One tenant's run of failing topics must not make the target seem to fail for all. */
  private yieldToOtherTenants(first: Item): void {
    if (first.tenant === undefined) return;
    const { waiting } = this.options;
    const rankOf = (item: Item) => Number(item !== first && item.tenant === first.tenant);
    waiting.prepend(waiting.takeAll().sort((one, other) => rankOf(one) - rankOf(other)));
  }

  private onProgress(): void {
    if (this.isFailing || !this.hasProgressed) this.backoff.onConnected();
    this.problem = undefined;
    this.hasProgressed = true;
    this.options.onChanged();
  }

  private pause(problem: Rejection | Failure): void {
    this.problem = problem;
    this.reconnects = true;
    this.options.onChanged();
    this.triage.onPause();
    this.backoff.onFailed(problem.kind === 'failed' ? problem.retryAfterMs : undefined);
    this.urlIndex = (this.urlIndex + 1) % this.options.settings.url.length;
  }
}

function mayBeAboutRecord(outcome: Rejection | Failure): boolean {
  if (outcome.kind === 'rejected') return true;
  return outcome.retryAfterMs === undefined && (outcome.isTimeout === true || outcome.isAborted === true);
}

function isDataError(outcome: Rejection | Failure): boolean {
  return outcome.kind === 'rejected' && !outcome.isAmbiguous;
}
