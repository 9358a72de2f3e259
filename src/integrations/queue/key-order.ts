/**
 * Keeps the jobs of each key in their order. Only a key's first job waits in the queue's lists, and only while no member
 * holds the key. The member that takes it holds the key, and may get the following jobs too, which are called *followers*.
 *
 * Only the first job can fail or finish. A key is released when its holder has answered all its jobs, and the unfinished
 * ones are then sent again, even if they were acknowledged. A member passes no follower on to its worker once it has given
 * an earlier one back (members.ts).
 */

import { Fifo } from '../../common/base/fifo.js';

export interface Keyed<Job, Member> {
  key: Key<Job, Member> | undefined;
  /** True while a follower is acknowledged, and waits for the jobs before it. */
  isAcknowledged: boolean;
  /** A job that has failed gets no followers. */
  readonly isRetry: boolean;
}

export interface Holder<Job, Member> {
  keysHeld: number;
  /** The held keys that may have a follower to send. */
  readonly keysToFollow: Set<Key<Job, Member>>;
}

/** The unfinished jobs of one key that are in memory. */
export class Key<Job, Member> {
  readonly name: string;
  readonly jobs = new Fifo<Job>();
  holder: Member | undefined;
  /** The number of jobs from the first on that the holder has been sent, and the number that it has not answered. */
  sent = 0;
  unanswered = 0;
  /** The token of the last attempt. */
  lastToken = 0;
  /** True while the first job is in a waiting list. */
  isListed = false;
  /** The jobs that were given up, and are still stored. A new runner would send them again, so the next job waits. */
  deadLetters = 0;

  constructor(name: string) {
    this.name = name;
  }
}

export class KeyOrder<Job extends Keyed<Job, Member>, Member extends Holder<Job, Member>> {
  readonly keys = new Map<string, Key<Job, Member>>();
  /** The members that may be able to take followers. */
  readonly toFill = new Set<Member>();
  /** The number of members that hold a key. */
  private holders = 0;
  private readonly list: (job: Job) => void;

  /** `list` puts a job into a waiting list. */
  constructor(list: (job: Job) => void) {
    this.list = list;
  }

  add(job: Job, name: string): void {
    const key = this.keys.getOrInsertComputed(name, newKey<Job, Member>);
    job.key = key;
    key.jobs.push(job);
    if (key.holder === undefined) this.advance(key);
    else this.offerFollowers(key, key.holder);
  }

  isFirst(job: Job): boolean {
    return job.key!.jobs.at(0) === job;
  }

  /**
   * Returns a follower for a member. While another member has no key, one with several gets none, so that its keys become
   * free and spread over all members.
   */
  followerFor(
    member: Member,
    members: number,
    suits: (member: Member, job: Job) => boolean,
  ): Job | undefined {
    if (member.keysHeld > 1 && this.holders < members) return undefined;
    for (const key of member.keysToFollow) {
      member.keysToFollow.delete(key);
      const job = key.jobs.at(key.sent);
      if (job !== undefined && !key.jobs.at(0)!.isRetry && suits(member, job)) return job;
    }
    return undefined;
  }

  /** Records an attempt. Returns the token of the attempt that it follows, or 0. */
  onSent(job: Job, member: Member, token: number): number {
    const key = job.key!;
    const follows = key.holder === undefined ? 0 : key.lastToken;
    if (key.holder === undefined && member.keysHeld++ === 0) this.holders++;
    key.holder = member;
    key.isListed = false;
    key.lastToken = token;
    key.unanswered++;
    if (++key.sent < key.jobs.length) this.offerFollowers(key, member);
    return follows;
  }

  /** Records the end of an attempt that has not finished its job. */
  onAnswered(job: Job, isAcknowledged: boolean): void {
    const key = job.key!;
    job.isAcknowledged = isAcknowledged;
    key.unanswered--;
    this.advance(key);
  }

  /** Removes the first job of a key. Returns the next one if that is acknowledged too, and must be finished now. */
  onFinished(job: Job, wasOut: boolean, isDeadLetter: boolean): Job | undefined {
    const key = job.key!;
    key.jobs.shift();
    key.isListed = false;
    if (key.sent > 0) key.sent--;
    if (wasOut) key.unanswered--;
    if (isDeadLetter) key.deadLetters++;
    const next = key.jobs.at(0);
    if (next?.isAcknowledged && key.deadLetters === 0) return next;
    this.advance(key);
    return undefined;
  }

  onDeadLetterStored(name: string): void {
    const key = this.keys.get(name)!;
    key.deadLetters--;
    this.advance(key);
  }

  clear(): void {
    for (const key of this.keys.values()) this.release(key);
    this.keys.clear();
    this.toFill.clear();
  }

  private offerFollowers(key: Key<Job, Member>, member: Member): void {
    member.keysToFollow.add(key);
    this.toFill.add(member);
  }

  private advance(key: Key<Job, Member>): void {
    if (key.unanswered > 0) return;
    this.release(key);
    if (key.isListed || key.deadLetters > 0) return;
    const first = key.jobs.at(0);
    key.isListed = first !== undefined;
    if (first === undefined) this.keys.delete(key.name);
    else this.list(first);
  }

  private release(key: Key<Job, Member>): void {
    const { holder } = key;
    if (holder === undefined) return;
    if (--holder.keysHeld === 0) this.holders--;
    holder.keysToFollow.delete(key);
    for (; key.sent > 0; key.sent--) key.jobs.at(key.sent - 1)!.isAcknowledged = false;
    key.holder = undefined;
  }
}

function newKey<Job, Member>(name: string): Key<Job, Member> {
  return new Key(name);
}
