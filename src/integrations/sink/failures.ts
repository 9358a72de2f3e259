/** Decides what a sink does after a batch that was not stored: it pauses, sends smaller batches, or gives a message up. */

import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { ClusterEnv } from '../../common/base/env.js';
import type { Fifo } from '../../common/base/fifo.js';
import { Backoff } from '../connector/backoff.js';
import { BatchLimits } from './batch-limits.js';
import type { Failure, Problem, Rejection } from './outcome.js';
import { RejectionTime } from './rejection-time.js';
import { type Candidate, type ErrorKind, LONE_MS, Triage } from './triage.js';

export interface Attempted extends Candidate {
  readonly bytes: number;
  /** The number of times that the target has rejected the message alone. */
  attempts: number;
  /** The number of messages that the target had stored when this one first failed alone. */
  storedBefore: number | undefined;
}

export interface FailuresOptions<Item> {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly env: ClusterEnv;
  /** The messages that are yet to be written, oldest first. */
  readonly waiting: Fifo<Item>;
  storedCount(): number;
  /** Returns false if the message's session has lost its connection meanwhile. */
  isCurrent(item: Item): boolean;
  giveUp(item: Item, reason: string): void;
  /** Called when `problem` or `hasProgressed` may have changed. */
  onChanged(): void;
}

export class Failures<Item extends Attempted> {
  readonly limits: BatchLimits;
  readonly triage: Triage<Item>;
  readonly rejectionTime: RejectionTime;
  /** The reason for the last pause, until the sink makes progress again. */
  problem: Problem | undefined;
  hasProgressed = false;
  /** True after a pause, until the next write. */
  reconnects = false;
  private readonly options: FailuresOptions<Item>;
  private readonly backoff: Backoff;
  /** The end of the triage's wait for a further message, or 0. */
  private loneDueMs = 0;
  private urlIndex = 0;

  constructor(options: FailuresOptions<Item>) {
    const { settings, env, waiting } = options;
    this.options = options;
    this.backoff = new Backoff(settings, env);
    this.limits = new BatchLimits(settings, env.clock);
    this.triage = new Triage(waiting, env.clock);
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
    return this.isFailing || this.limits.isBisecting || this.triage.hasSuspects;
  }

  /** True if further messages could show that the target works. After a mere failure, one of them is enough. */
  get needsMessages(): boolean {
    return this.triage.needsMessage || (this.triage.hasRejected && this.isFailing);
  }

  /** False during a pause, and while a rejected message waits for another to be compared with. */
  get mayWrite(): boolean {
    return this.backoff.isDue && this.options.env.clock.monotonicMs() >= this.loneDueMs;
  }

  /** Takes the next batch from the waiting messages. It has the size that the failures allow, and a suspect goes alone. */
  takeBatch(): { readonly batch: Item[]; readonly bytes: number } {
    const { waiting } = this.options;
    const { triage, limits } = this;
    const { messages: messagesMax, bytes: bytesMax } = limits;
    const batch: Item[] = [];
    let bytes = 0;
    while (waiting.length > 0 && batch.length < messagesMax) {
      if (bytes > 0 && bytes + waiting.at(0)!.bytes > bytesMax) break;
      if (bytes > 0 && (triage.isSuspect(batch[0]!) || triage.isSuspect(waiting.at(0)!))) break;
      bytes += waiting.at(0)!.bytes;
      batch.push(waiting.shift()!);
    }
    return { batch, bytes };
  }

  /** Ends the wait for a further message, and returns whether there was one. */
  endLoneWait(): boolean {
    const wasWaiting = this.loneDueMs !== 0;
    this.loneDueMs = 0;
    return wasWaiting;
  }

  /** Returns whether the target has stored another message since this one began to fail. */
  hasStoredSince({ storedBefore = 0 }: Item): boolean {
    return this.options.storedCount() > storedBefore;
  }

  onStored(batch: readonly Item[], tookMs: number): void {
    this.limits.onStored(batch.length, tookMs);
    this.triage.onStored(batch);
    this.onProgress();
  }

  /** The items are the part of the batch that was not stored, and are waiting again. */
  onProblem(items: readonly Item[], bytes: number, tookMs: number, outcome: Rejection | Failure): void {
    if (outcome.kind === 'rejected') this.rejectionTime.add(tookMs);
    const kind = errorKindOf(outcome);
    if (items.length === 0 || kind === undefined) this.pause(outcome);
    else if (items.length === 1) this.onFailedAlone(items[0]!, kind, outcome);
    else if (kind === 'timeout') {
      this.limits.onTimeout(bytes, tookMs);
      this.pause(outcome);
    } else if (outcome.kind === 'rejected' && outcome.isTooLarge) this.limits.onTooLarge(bytes);
    // Most connections break for other reasons, so the whole batch gets a second attempt.
    else if (kind === 'abort' && !this.isRecovering && !this.triage.hasFoundBad) this.pause(outcome);
    else this.limits.onRejected(items.length);
  }

  private onFailedAlone(item: Item, kind: ErrorKind, outcome: Rejection | Failure): void {
    const { options, limits } = this;
    const isRejection = outcome.kind === 'rejected';
    if (limits.isBisecting) limits.onRejected(1);
    if (!options.isCurrent(item)) return isRejection ? undefined : this.pause(outcome);
    item.storedBefore ??= options.storedCount();
    const isLast = isRejection && ++item.attempts === options.settings.attemptsMax;
    const verdict = isLast ? 'give-up' : this.triage.onFailed(item, kind);
    if (verdict === 'give-up') this.giveUp(item, outcome.reason);
    else if (verdict === 'wait') this.loneDueMs = options.env.clock.monotonicMs() + LONE_MS;
    else if (verdict === 'pause')
      this.pause(isRejection ? { ...outcome, remedy: outcome.remedy ?? remedyFor(options.name) } : outcome);
  }

  private giveUp(item: Item, reason: string): void {
    this.options.giveUp(item, reason);
    this.triage.onGivenUp(item);
    this.backoff.reset();
    this.onProgress();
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

/** Returns undefined if no record can have caused the outcome. */
function errorKindOf(outcome: Rejection | Failure): ErrorKind | undefined {
  if (outcome.kind === 'rejected') return outcome.isAmbiguous ? 'ambiguous' : 'data';
  if (outcome.retryAfterMs !== undefined) return undefined;
  if (outcome.isTimeout) return 'timeout';
  return outcome.isAborted ? 'abort' : undefined;
}

function remedyFor(name: string): string {
  return `Repair the target, which takes no message. The messages are kept meanwhile. If they are at fault, set bridges.${name}.attemptsMax to give them up.`;
}
