/**
 * Component `queue` keeps messages for a shared group, and hands each to one member until one has acknowledged it. Such a
 * message is called a job. This file is the pure core, which decides who gets which job.
 *
 * | file | contents |
 * | --- | --- |
 * | queue.ts | `JobQueue`: members, attempts, time-outs and age |
 * | crew.ts | what the members' answers show: which jobs they may have begun, and whether they are failing |
 * | waiting-list.ts | the jobs that wait, with a place for each member |
 * | serial-map.ts | the table of jobs or attempts by their numbers |
 * | key-order.ts | the keys of an ordered queue, and the members that hold them |
 * | key-backlogs.ts | which jobs of an ordered queue are in memory |
 * | takeover.ts | the wait of an ordered queue for the jobs that an earlier runner has sent |
 * | members.ts | the members on one mqtt thread: sends them jobs, and reports their acknowledgements |
 * | io/job-store.ts | the queue's session: which jobs it delivers, and when it learns that they are finished |
 * | io/runner.ts | joins a `JobQueue` with its store and its dead letters |
 * | io/thread-queues.ts | the runners and members of one mqtt thread, and the frames between threads (contract/queues.ts) |
 *
 * ops/queues/feature.ts chooses the thread that runs a queue. mqtt/subscriptions/queue-subscriptions.ts turns `$queue/NAME` into
 * a subscription of the shared group NAME, and a tap (mqtt/dispatch/taps.ts) keeps the queue's messages from that group.
 *
 * **A queue is a persistent session of the broker's own**, as a bridge's is. The session stores and replicates the jobs,
 * bounds their size, and admits one runner at a time. A job is acknowledged to the session when it is finished. All else is
 * in memory, so a new runner starts with the oldest unfinished job, and counts its attempts from 0.
 *
 * **Members** repeat their status every second, and are forgotten after five seconds of silence. A lost frame, thread or
 * node therefore needs no handling of its own: the attempt fails. A job never enters a member's own stored queue.
 *
 * Invariants
 * - A job is finished once: when a member acknowledges it, when its attempts or its age reach the limit, or when it expires.
 * - At most one attempt of a job is open. An acknowledgement still counts after its attempt has timed out.
 * - A member that gives a job back unsent, for lack of rights or capacity, uses up none of its attempts.
 * - A job loses an attempt only if its worker may have begun it. A response renews the time-outs of the jobs sent after it.
 * - A job loses one attempt at most while the crew is failing, and its pauses grow. Its last attempt waits
 *   until another job has passed, the crew is failing, or no member holds a job that has not failed.
 * - A job is a suspect if its member has died or hung. A member holds one suspect at a time, so a job that kills its
 *   workers does not use up the attempts of those that were sent with it.
 * - A member that has missed a time-out is stalled until it answers. It holds one job at a time, and gets a job that has
 *   failed before only if no other member could take it. The same holds for a failing member.
 * - In an ordered queue, the jobs of a key are finished in their order, and one member at a time holds unanswered jobs of
 *   it. A member that has missed a time-out keeps its attempts, and is disconnected.
 */
import type { ClusterClock, ClusterEnv } from '../../common/base/env.js';
import {
  type MemberReport,
  type MemberStatus,
  type OldestJob,
  OUTCOME,
  type Outcome,
  QUEUE_FRAME,
  type Queue,
  type QueueCounts,
  type WorkerProblem,
} from '../../common/contract/queues.js';
import { matchesBytes } from '../../common/topic/topic.js';
import { Crew, CrewMember, growingPauseMs, PAUSE_MS_MAX } from './crew.js';
import { type Key, KeyOrder } from './key-order.js';
import { SerialMap } from './serial-map.js';
import { Takeover } from './takeover.js';
import { WaitingList } from './waiting-list.js';

export const TICK_MS = 100;
/** Members repeat their status at this interval. */
export const STATUS_EACH_MS = 1_000;
export const SILENCE_MS_MAX = 5_000;
/** After a failed attempt, the job is left to the other members for this long. */
const FAILED_PAUSE_MS = 1_000;
/** A member that was unfit for a job is offered it again after this time, because its rights may have changed. */
const UNFIT_PAUSE_MS = 10_000;
const SWEEP_EACH_MS = 1_000;
/** Workers that are started on demand or redeployed may be away for this long. */
const UNATTENDED_MS = 300_000;
/** So many fresh jobs keep busy members supplied. Further ones in memory would only burden the garbage collector. */
const STOCK_JOBS = 256;
/** With this reason code, a worker says that it is throttled. */
const QUOTA_EXCEEDED = 0x97;

export interface Job {
  readonly topic: Buffer;
  /** These two are cluster times. `expiresAtMs` is infinite for a message without an expiry. */
  readonly publishedAtMs: number;
  readonly expiresAtMs: number;
  /** These two concern an ordered queue. An earlier runner may have sent a job that is a redelivery. */
  readonly key: string;
  readonly isRedelivery: boolean;
}

export type Fate = 'acknowledged' | 'deadLettered' | 'expired';

export type Rules = Pick<
  Queue,
  'order' | 'ageSecondsMax' | 'attemptsMax' | 'ackTimeoutSeconds' | 'inflightMax'
>;

export interface JobQueueOptions<J extends Job, Address> {
  readonly env: Pick<ClusterEnv, 'clock' | 'random'>;
  readonly counts: QueueCounts;
  /** The callbacks must not call the queue. */
  send(address: Address, member: number, token: number, job: J, follows: number): void;
  /** Disconnects a member. */
  dismiss(address: Address, member: number): void;
  /** `reason` says why the job is a dead letter, and is empty for the other fates. `onDeadLetterStored` must follow one. */
  finish(job: J, fate: Fate, reason: string): void;
}

interface Entry<J, Address> {
  /** The job's position in the order of arrival. */
  readonly index: number;
  job: J;
  /** The job's place in its waiting list. */
  ticket: number;
  /** The attempts that the job has lost. */
  failures: number;
  /** `Crew.passed` at the job's last failure, or -1. */
  passedAtFailure: number;
  /** True once a delivery of the job to a worker has failed. */
  isRetry: boolean;
  /** No member gets the job before this time. It is 0 if the job has no such pause. */
  retryDueMs: number;
  isSuspect: boolean;
  attempt: Attempt<J, Address> | undefined;
  /** The members that do not get the job, by id, with the time until which that holds. */
  paused: Map<number, number> | undefined;
  key: Key<Entry<J, Address>, Member<J, Address>> | undefined;
  isAcknowledged: boolean;
}

interface Attempt<J, Address> {
  readonly token: number;
  readonly entry: Entry<J, Address>;
  readonly member: Member<J, Address>;
  /** True if the attempt began as a repeat during an outage. It then costs nothing, even if it fails after the outage. */
  readonly isFree: boolean;
  dueMs: number;
}

type Member<J, Address> = CrewMember<Entry<J, Address>, Attempt<J, Address>, Address>;

interface Failure {
  readonly reason: string;
  readonly isSuspect: boolean;
  /** True if the job cannot be the cause. */
  readonly isBlameless: boolean;
}

const DISCONNECTED: Failure = { reason: 'the member disconnected', isSuspect: true, isBlameless: false };
const SILENT: Failure = { reason: "the member's node did not answer", isSuspect: true, isBlameless: true };

/** Returns a random start for numbers that must differ from those of other threads and earlier runs. */
export function randomStart({ random }: Pick<ClusterEnv, 'random'>): number {
  return random.u32() * 2 ** 20;
}

export class JobQueue<J extends Job, Address> {
  private readonly rules: Rules;
  private readonly options: JobQueueOptions<J, Address>;
  private readonly clock: ClusterClock;
  /** All unfinished jobs, by index. Each is in one of the three waiting lists, has an attempt, or waits in `order`. */
  private readonly entries = new SerialMap<Entry<J, Address>>();
  private readonly fresh = new WaitingList<Entry<J, Address>>();
  private readonly suspects = new WaitingList<Entry<J, Address>>();
  private readonly returned = new WaitingList<Entry<J, Address>>();
  private readonly attempts = new SerialMap<Attempt<J, Address>>();
  private readonly members = new Map<number, Member<J, Address>>();
  /** The members that may have capacity, with the one that has waited longest first. */
  private readonly idle = new Set<Member<J, Address>>();
  /** The lowest token that each member has answered since the last tick. */
  private readonly responded = new Map<Member<J, Address>, number>();
  private readonly crew = new Crew();
  /** These two are undefined unless the queue is ordered. */
  private readonly order: KeyOrder<Entry<J, Address>, Member<J, Address>> | undefined;
  private readonly takeover: Takeover<Member<J, Address>> | undefined;
  /** The last time at which the queue had a member or no job. */
  private attendedMs: number;
  private lastIndex = 0;
  private lastToken: number;
  private sweepDueMs = 0;
  private tickedMs = 0;

  constructor(rules: Rules, options: JobQueueOptions<J, Address>) {
    this.rules = rules;
    this.options = options;
    this.clock = options.env.clock;
    this.attendedMs = this.clock.monotonicMs();
    this.lastToken = randomStart(options.env);
    if (rules.order === 'none') return;
    this.order = new KeyOrder(entry => this.listOf(entry).push(entry));
    this.takeover = new Takeover();
  }

  get memberCount(): number {
    return this.members.size;
  }

  get inflight(): number {
    return this.attempts.size + (this.takeover?.jobs ?? 0);
  }

  /** The number of jobs that wait for their first attempt. In an ordered queue, it includes the few that have had one. */
  private get freshCount(): number {
    return this.order === undefined ? this.fresh.size : this.entries.size - this.attempts.size;
  }

  /** True if no member would get a job sooner if more were added. A failing crew needs many, to find one that passes. */
  get isStocked(): boolean {
    if (this.freshCount < STOCK_JOBS || this.members.size === 0) return false;
    if (this.takeover === undefined) return this.idle.size === 0 && this.crew.isPassing;
    // A failure leaves its member idle, because the rest of the key waits.
    return this.idle.size === 0 || this.takeover.isWaiting;
  }

  /** True if a member of an ordered queue has capacity, and no key. */
  get hasMemberWithoutKey(): boolean {
    return !this.takeover?.isWaiting && this.idle.values().some(({ keysHeld }) => keysHeld === 0);
  }

  /** Returns the first job of each key of an ordered queue, with the number of the key's jobs. */
  *keys(): Iterable<{ readonly first: J; readonly hasFailed: boolean; readonly jobs: number }> {
    for (const { jobs } of this.order?.keys.values() ?? []) {
      const entry = jobs.at(0);
      if (entry !== undefined)
        yield { first: entry.job, hasFailed: entry.passedAtFailure >= 0, jobs: jobs.length };
    }
  }

  get workerProblem(): WorkerProblem | undefined {
    if (this.entries.size === 0) return undefined;
    if (this.clock.monotonicMs() - this.attendedMs > UNATTENDED_MS) return 'absent';
    return this.crew.isFailing ? 'failing' : undefined;
  }

  get oldest(): OldestJob | undefined {
    const entry = this.entries.from(0);
    if (entry === undefined) return undefined;
    const { topic, publishedAtMs } = entry.job;
    const isWaiting = entry.attempt === undefined && !entry.isRetry && this.members.size > 0;
    const isWanted = [...this.members.values()].some(member => suits(member, entry));
    return { topic: topic.toString(), publishedAtMs, isUnwanted: isWaiting && !isWanted };
  }

  add(job: J): void {
    const index = ++this.lastIndex;
    const entry = {
      index,
      job,
      ticket: 0,
      failures: 0,
      passedAtFailure: -1,
      isRetry: false,
      retryDueMs: 0,
      isSuspect: false,
      attempt: undefined,
      paused: undefined,
      key: undefined,
      isAcknowledged: false,
    };
    this.entries.add(index, entry);
    if (this.order === undefined) this.fresh.push(entry);
    else this.order.add(entry, job.key);
    if (job.isRedelivery) this.takeover?.onRedelivery(this.clock.monotonicMs());
    this.endIfOld(entry);
    this.handOut();
  }

  /** Lets the next job of a key follow one that was given up. */
  onDeadLetterStored({ key }: J): void {
    this.order?.onDeadLetterStored(key);
    this.handOut();
  }

  /** Forgets all jobs, because the session will deliver them again. The members stay. */
  clear(): void {
    for (const attempt of this.attempts.values()) this.close(attempt);
    for (const jobs of [this.entries, this.fresh, this.suspects, this.returned]) jobs.clear();
    this.order?.clear();
    this.takeover?.onSessionLost();
  }

  /** `handOut` must follow, and serves a whole batch of reports. */
  onReport(address: Address, id: number, report: MemberReport): void {
    if (report.kind === QUEUE_FRAME.STATUS) return this.onStatus(address, id, report);
    const member = this.members.get(id);
    if (member === undefined) return;
    if (report.kind === QUEUE_FRAME.LEAVING) this.takeBackUnsent(member, report.token);
    else if (report.kind === QUEUE_FRAME.LEFT)
      this.remove(member, this.order && member.isStalled ? this.timedOut : DISCONNECTED);
    else this.onOutcome(member, report.token, report.outcome, report.reasonCode);
  }

  private onStatus(address: Address, id: number, status: MemberStatus): void {
    const { filter, window, unacknowledged = 0, takesFollowers = false } = status;
    const member = this.members.getOrInsertComputed(id, () => new CrewMember(id, address, filter));
    const nowMs = this.clock.monotonicMs();
    member.address = address;
    member.window = window;
    member.takesFollowers = takesFollowers;
    member.heardMs = this.attendedMs = nowMs;
    this.idle.add(member);
    const wasWaiting = this.takeover?.isWaiting;
    this.takeover?.onStatus(member, unacknowledged - member.attempts.size, this.dueMsFrom(nowMs));
    // Thousands of members may repeat their status, and each of them can change only its own share.
    if (wasWaiting) this.handOut();
    else this.fill(member);
  }

  private dueMsFrom(nowMs: number): number {
    return nowMs + this.rules.ackTimeoutSeconds * 1_000;
  }

  /** Checks the time-outs. Call it every `TICK_MS`. */
  tick(): void {
    const nowMs = this.clock.monotonicMs();
    const inflight = this.attempts.size;
    for (const attempt of this.attempts.values()) {
      const { token, member } = attempt;
      if (token > (this.responded.get(member) ?? token)) attempt.dueMs = this.dueMsFrom(nowMs);
      else if (attempt.dueMs <= nowMs) this.timeOut(attempt);
    }
    this.responded.clear();
    for (const member of this.members.values()) member.fitBatch(Math.max(TICK_MS, nowMs - this.tickedMs));
    this.tickedMs = nowMs;
    if (nowMs >= this.sweepDueMs) this.sweep(nowMs);
    else if (this.attempts.size === inflight) return;
    this.handOut();
  }

  private sweep(nowMs: number): void {
    this.sweepDueMs = nowMs + SWEEP_EACH_MS;
    if (this.entries.size === 0) this.attendedMs = nowMs;
    for (const member of this.members.values())
      if (nowMs - member.heardMs > SILENCE_MS_MAX) this.remove(member, SILENT);
    for (const member of this.takeover?.tick(nowMs) ?? []) this.dismiss(member);
    const clusterMs = this.clock.clusterMs();
    const mayBeOutage = this.mayBeOutage();
    for (const entry of this.entries.values()) {
      if (entry.attempt !== undefined || this.endIfOld(entry, clusterMs) || entry.paused === undefined)
        continue;
      const isLast = entry.failures === this.rules.attemptsMax - 1;
      const isHeld = mayBeOutage && isLast && this.hasFailedSincePass(entry);
      if (entry.retryDueMs <= nowMs && !isHeld) entry.retryDueMs = 0;
      for (const [id, untilMs] of entry.paused) if (untilMs <= nowMs) entry.paused.delete(id);
    }
    // A job that a member has passed over may suit it now.
    this.suspects.renew();
    this.returned.renew();
  }

  /** Returns whether several attempts have failed in a row, and open ones will show if the workers are the cause. */
  private mayBeOutage(): boolean {
    const { crew, attempts } = this;
    return (
      crew.isInDoubt &&
      !crew.isFailing &&
      attempts.values().some(({ entry }) => !this.hasFailedSincePass(entry))
    );
  }

  private hasFailedSincePass(entry: Entry<J, Address>): boolean {
    return entry.passedAtFailure === this.crew.passed;
  }

  // -- The end of an attempt -------------------------------------------------------------------------------------

  private onOutcome(member: Member<J, Address>, token: number, outcome: Outcome, reasonCode: number): void {
    const attempt = member.attempts.get(token);
    const entry = attempt?.entry ?? this.entries.get(member.overdue.get(token) ?? 0);
    member.overdue.delete(token);
    if (outcome === OUTCOME.BUSY) member.window = 0;
    else if (outcome !== OUTCOME.UNFIT) this.onResponse(member, token, outcome === OUTCOME.ACKNOWLEDGED);
    this.idle.add(member);
    if (attempt !== undefined && this.order?.isFirst(attempt.entry) === false)
      return this.endFollower(attempt, outcome === OUTCOME.ACKNOWLEDGED);
    if (entry !== undefined && outcome === OUTCOME.ACKNOWLEDGED) return this.finish(entry, 'acknowledged');
    if (attempt === undefined) return;
    if (outcome !== OUTCOME.REFUSED)
      return this.giveBack(attempt, outcome === OUTCOME.UNFIT ? UNFIT_PAUSE_MS : 0);
    member.refusals++;
    const reason = `the member refused it with reason code 0x${reasonCode.toString(16)}`;
    this.fail(attempt, { reason, isSuspect: false, isBlameless: reasonCode === QUOTA_EXCEEDED });
  }

  private onResponse(member: Member<J, Address>, token: number, isAcknowledged: boolean): void {
    member.onResponse(token, isAcknowledged);
    if (isAcknowledged) this.crew.onPassed();
    if (token <= (this.responded.get(member) ?? token)) this.responded.set(member, token);
  }

  private timeOut(attempt: Attempt<J, Address>): void {
    const { member, token, entry } = attempt;
    if (this.order !== undefined) {
      // The frame may be lost.
      attempt.dueMs = this.clock.monotonicMs() + STATUS_EACH_MS;
      return this.dismiss(member);
    }
    member.overdue.set(token, entry.index);
    member.isStalled = true;
    if (member.abandon(token, this.lastToken)) this.fail(attempt, this.timedOut);
    else this.retry(attempt, entry.isSuspect);
  }

  private get timedOut(): Failure {
    const reason = `the member did not acknowledge it within ${this.rules.ackTimeoutSeconds} s`;
    return { reason, isSuspect: true, isBlameless: false };
  }

  /** A connected worker may still be at work on its keys, so no other gets them before it has left. */
  private dismiss(member: Member<J, Address>): void {
    member.isStalled = true;
    this.options.dismiss(member.address, member.id);
  }

  /** Ends the attempt of a job that is not the first of its key. It costs the job nothing, because the job before it may be the cause. */
  private endFollower(attempt: Attempt<J, Address>, isAcknowledged: boolean): void {
    this.close(attempt);
    this.order!.onAnswered(attempt.entry, isAcknowledged);
  }

  /** The jobs after `lastToken` were still on their way when the member left, so its worker has seen none of them. */
  private takeBackUnsent(member: Member<J, Address>, lastToken: number): void {
    member.window = 0;
    for (const attempt of member.attempts.values()) if (attempt.token > lastToken) this.giveBack(attempt, 0);
  }

  private remove(member: Member<J, Address>, failure: Failure): void {
    // A worker that is started for one job does not begin the next, and often exits without a DISCONNECT.
    const wasForOneJob = failure === DISCONNECTED && member.acknowledged === 1;
    for (const attempt of member.attempts.values()) {
      if (this.order?.isFirst(attempt.entry) === false) {
        this.endFollower(attempt, false);
        continue;
      }
      // A worker that runs its jobs concurrently may have died of any of them, so all become suspects.
      const mayBeBegun = member.abandon(attempt.token, this.lastToken) || attempt.entry.isSuspect;
      if (mayBeBegun && !wasForOneJob) this.fail(attempt, failure);
      else this.retry(attempt, true);
    }
    this.members.delete(member.id);
    this.takeover?.onStatus(member, 0, 0);
    this.order?.toFill.delete(member);
    this.idle.delete(member);
  }

  private fail(attempt: Attempt<J, Address>, { reason, isSuspect, isBlameless }: Failure): void {
    const { entry } = attempt;
    this.options.counts.failedAttempts++;
    this.retry(attempt, isSuspect);
    const isCounted = this.judge(entry, isBlameless || attempt.isFree);
    if (isCounted && ++entry.failures >= this.rules.attemptsMax)
      this.finish(entry, 'deadLettered', `attempt ${entry.failures} was the last, and ${reason}`);
  }

  /** Pauses a job that has failed, and returns whether the failure counts against it. */
  private judge(entry: Entry<J, Address>, isBlameless: boolean): boolean {
    const { crew } = this;
    crew.onFailed(entry.index);
    const isOutage = crew.isFailing && this.hasFailedSincePass(entry);
    entry.passedAtFailure = crew.passed;
    const pauseMs = isOutage ? PAUSE_MS_MAX : growingPauseMs(entry.failures);
    if (pauseMs > 0) entry.retryDueMs = this.clock.monotonicMs() + pauseMs;
    return !isOutage && !isBlameless;
  }

  private retry(attempt: Attempt<J, Address>, isSuspect: boolean): void {
    attempt.entry.isRetry = true;
    this.giveBack(attempt, FAILED_PAUSE_MS, isSuspect);
  }

  private giveBack(attempt: Attempt<J, Address>, pauseMs: number, isSuspect = attempt.entry.isSuspect): void {
    const { entry, member } = attempt;
    this.close(attempt);
    if (pauseMs > 0) (entry.paused ??= new Map()).set(member.id, this.clock.monotonicMs() + pauseMs);
    entry.isSuspect = isSuspect;
    if (this.order === undefined) (isSuspect ? this.suspects : this.returned).push(entry);
    else this.order.onAnswered(entry, false);
  }

  private listOf({ isSuspect, paused }: Entry<J, Address>): WaitingList<Entry<J, Address>> {
    if (isSuspect) return this.suspects;
    return paused === undefined ? this.fresh : this.returned;
  }

  private close(attempt: Attempt<J, Address>): void {
    const { entry, member, token } = attempt;
    entry.attempt = undefined;
    if (entry.isSuspect) member.hasSuspect = false;
    member.attempts.delete(token);
    this.attempts.delete(token);
    this.idle.add(member);
    this.order?.toFill.add(member);
  }

  private endIfOld(entry: Entry<J, Address>, clusterMs = this.clock.clusterMs()): boolean {
    const { ageSecondsMax = Number.POSITIVE_INFINITY } = this.rules;
    if (this.order?.isFirst(entry) === false) return false;
    if (clusterMs >= entry.job.expiresAtMs) this.finish(entry, 'expired');
    else if (clusterMs - entry.job.publishedAtMs > ageSecondsMax * 1_000)
      this.finish(
        entry,
        'deadLettered',
        `no member acknowledged it within ${ageSecondsMax} s of its arrival`,
      );
    else return false;
    return true;
  }

  private finish(entry: Entry<J, Address>, fate: Fate, reason = ''): void {
    let next = this.finishOne(entry, fate, reason);
    while (next !== undefined) next = this.finishOne(next, 'acknowledged', '');
  }

  /** Returns the next job of the key if that has been acknowledged already. */
  private finishOne(entry: Entry<J, Address>, fate: Fate, reason: string): Entry<J, Address> | undefined {
    const { attempt } = entry;
    if (attempt !== undefined) this.close(attempt);
    else for (const list of [this.fresh, this.suspects, this.returned]) list.delete(entry);
    this.entries.delete(entry.index);
    if (fate !== 'expired') this.options.counts[fate]++;
    this.options.finish(entry.job, fate, reason);
    return this.order?.onFinished(entry, attempt !== undefined, fate === 'deadLettered');
  }

  // -- The beginning of an attempt -------------------------------------------------------------------------------

  /** Gives the idle members one job each in turn. One that gets a job moves to the end, where the loop meets it again. */
  handOut(): void {
    if (this.takeover?.isWaiting) return;
    for (const member of this.idle) {
      if (this.fresh.size + this.suspects.size + this.returned.size === 0) break;
      if (this.idle.size === 1) this.fill(member);
      else this.handOne(member);
    }
    if (!this.order?.toFill.size) return;
    for (const member of this.order.toFill) this.fill(member);
    this.order.toFill.clear();
  }

  private fill(member: Member<J, Address>): void {
    while (this.handOne(member));
  }

  private handOne(member: Member<J, Address>): boolean {
    const window = Math.min(
      member.window,
      member.isHealthy ? (this.rules.inflightMax ?? member.batchJobs) : 1,
    );
    // A failing member's status makes it idle again each second.
    if (
      member.attempts.size >= window ||
      (member.isFailing && this.clock.monotonicMs() < member.probeDueMs)
    ) {
      this.idle.delete(member);
      return false;
    }
    const entry = this.takeover?.isWaiting ? undefined : (this.takeFor(member) ?? this.followerFor(member));
    if (entry === undefined) return false;
    if (member.isFailing) member.onProbe(this.clock.monotonicMs());
    const dueMs = this.dueMsFrom(this.clock.monotonicMs());
    const isFree = this.crew.isFailing && this.hasFailedSincePass(entry);
    const attempt = { token: ++this.lastToken, entry, member, isFree, dueMs };
    entry.attempt = attempt;
    member.hasSuspect ||= entry.isSuspect;
    member.attempts.add(attempt.token, attempt);
    this.attempts.add(attempt.token, attempt);
    if (this.idle.size > 1 && this.idle.delete(member)) this.idle.add(member);
    const follows = this.order?.onSent(entry, member, attempt.token) ?? 0;
    this.options.send(member.address, member.id, attempt.token, entry.job, follows);
    return true;
  }

  private followerFor(member: Member<J, Address>): Entry<J, Address> | undefined {
    return member.takesFollowers ? this.order?.followerFor(member, this.members.size, suits) : undefined;
  }

  private takeFor(member: Member<J, Address>): Entry<J, Address> | undefined {
    const mayTake = (entry: Entry<J, Address>) =>
      entry.retryDueMs === 0 &&
      suits(member, entry) &&
      (member.isHealthy || !entry.isRetry || !this.hasHealthyMemberFor(entry));
    return (
      (member.isFailing || this.crew.isInDoubt ? this.takeProbe(member, mayTake) : undefined) ??
      (member.hasSuspect ? undefined : this.suspects.take(member.inSuspects, mayTake)) ??
      this.returned.take(member.inReturned, mayTake) ??
      this.fresh.take(member.inFresh, mayTake)
    );
  }

  /**
   * Takes the oldest and the newest fresh job in turn, so that a long run of bad jobs does not hide the good ones. Without
   * a fresh job, it takes a returned one that has not failed since the last pass, such as one that was only sent ahead.
   */
  private takeProbe(
    member: Member<J, Address>,
    mayTake: (entry: Entry<J, Address>) => boolean,
  ): Entry<J, Address> | undefined {
    const { fresh, returned } = this;
    return (
      (member.probes % 2 === 0 ? fresh.take(member.inFresh, mayTake) : fresh.takeLast(mayTake)) ??
      returned.take(member.inUntried, entry => !this.hasFailedSincePass(entry) && mayTake(entry))
    );
  }

  private hasHealthyMemberFor(entry: Entry<J, Address>): boolean {
    for (const member of this.members.values())
      if (member.isHealthy && member.window > 0 && suits(member, entry)) return true;
    return false;
  }
}

function suits<J extends Job, Address>(
  { id, filter }: Member<J, Address>,
  { paused, job }: Entry<J, Address>,
): boolean {
  return paused?.has(id) !== true && matchesBytes(filter, job.topic);
}
