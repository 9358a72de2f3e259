import { keyOfClient, weightOf } from './ordered-members.js';
import type { Subscriber } from './subscriber.js';
import type { Subscription } from './subscription.js';

/**
 * A busy member gets this many milliseconds' worth of its messages in a row, so that one write sends them and one
 * acknowledges them.
 */
const TOGETHER_MS = 10;
/** The most messages that a member gets in a row. */
const STREAK_MAX = 256; // @tiny 1 2
/** The interval at which a group's message rate is measured. */
const PACE_MS = 100;
/** The most members that are checked for capacity before another shard is asked or the message is queued. */
const MEMBERS_TRIED_MAX = 64; // @tiny 1 2
/** An idle member may queue this many moved messages within this time, so that it stays busy until it is offered more. */
const IDLE_CREDIT = 256; // @tiny 1 4
const IDLE_CREDIT_MS = 500;
/** A stored backlog stays on disk while every member has this much in memory. */
const SHORT_QUEUE_BYTES = 8 * 1024 * 1024; // @tiny 1024 16384

/** A shared group's members on this shard. */
export class LocalGroup {
  readonly key: string;
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  readonly members: Subscription[] = [];
  /** The key of each member, if the group is ordered. */
  private readonly keys: Map<Subscription, number> | null;
  private turn = 0;
  /** The number of messages that a member gets in a row. `streakLeft` is the remainder for the current member. */
  private streak = 1;
  private streakLeft = 0;
  /** The member that queues messages while none has capacity, and the remainder of its streak. */
  private busyTurn = 0;
  private busyLeft = 0;
  private counted = 0;
  private countedMs = 0;
  /** The members that `pickIdle` has found with capacity, in the order of their turns. */
  private credits: Map<Subscription, { left: number; readonly untilMs: number }> | null = null;

  constructor(key: string, filter: string, group: string, ordered: boolean) {
    this.key = key;
    this.filter = filter;
    this.group = group;
    this.ordered = ordered;
    this.keys = ordered ? new Map() : null;
  }

  get size(): number {
    return this.members.length;
  }

  add(member: Subscription): void {
    this.members.push(member);
    this.keys?.set(member, keyOfClient(member.subscriber.clientId));
  }

  /** Removes a subscriber from the group. Returns false if it was not a member. */
  remove(subscriber: Subscriber): boolean {
    const index = this.members.findIndex(member => member.subscriber === subscriber);
    if (index < 0) return false;
    this.credits?.delete(this.members[index]!);
    this.keys?.delete(this.members[index]!);
    this.members.splice(index, 1);
    return true;
  }

  /**
   * Returns the next member, round robin, that can take a message of this QoS now, or undefined if none of those tried
   * can. `nowMs` may come from any clock.
   */
  pickWithCapacity(qos: number, nowMs: number): Subscription | undefined {
    const { members } = this;
    this.count(nowMs);
    const last = members[this.turn];
    if (--this.streakLeft >= 0 && last !== undefined && hasCapacity(last, qos)) return last;
    const tries = Math.min(members.length, MEMBERS_TRIED_MAX);
    for (let i = 0; i < tries; i++) {
      const member = this.pickRoundRobin();
      if (!hasCapacity(member, qos)) continue;
      this.streakLeft = this.streak - 1;
      return member;
    }
    return undefined;
  }

  /** Returns a member although none has capacity. These turns are separate, because each search for capacity moves `turn`. */
  pickBusy(): Subscription | undefined {
    const { members } = this;
    if (members.length === 0) return undefined;
    if (--this.busyLeft < 0 || this.busyTurn >= members.length) {
      this.busyLeft = this.streak - 1;
      this.busyTurn = (this.busyTurn + 1) % members.length;
    }
    this.streakLeft = this.busyLeft;
    return members[this.busyTurn];
  }

  /** Returns how many of `count` messages the member gets that has just been picked for the first of them. */
  extendTurn(count: number): number {
    const more = Math.max(0, Math.min(count - 1, this.streakLeft));
    this.streakLeft -= more;
    this.busyLeft -= more;
    this.counted += more;
    return 1 + more;
  }

  /** Returns a member for a moved message: one with capacity, or else one that has just had some. */
  pickIdle(qos: number, costBytes: number, nowMs: number): Subscription | undefined {
    const credits = (this.credits ??= new Map());
    const free = this.pickWithCapacity(qos, nowMs);
    if (free !== undefined) {
      // A member at QoS 0 has no queue.
      if (free.qos > 0) credits.set(free, { left: IDLE_CREDIT, untilMs: nowMs + IDLE_CREDIT_MS });
      return free;
    }
    for (const [member, credit] of credits) {
      credits.delete(member);
      if (nowMs > credit.untilMs || !member.subscriber.hasSpareCapacity(costBytes)) continue;
      if (--credit.left > 0) credits.set(member, credit);
      return member;
    }
    return undefined;
  }

  /** Returns any member with capacity, and makes it the next one in turn. */
  findIdle(): Subscription | undefined {
    const at = this.members.findIndex(member => hasCapacity(member, 1));
    if (at >= 0) this.turn = (at || this.members.length) - 1;
    return this.members[at];
  }

  findWithCapacity(): Subscription | undefined {
    return this.members.find(({ subscriber }) => subscriber.hasShortQueue(SHORT_QUEUE_BYTES));
  }

  private count(nowMs: number): void {
    const elapsedMs = nowMs - this.countedMs;
    this.counted++;
    if (elapsedMs >= 0 && elapsedMs < PACE_MS) return;
    const perMember = this.counted / this.members.length;
    this.streak =
      elapsedMs < 0
        ? 1
        : Math.max(1, Math.min(STREAK_MAX, Math.floor((perMember * TOGETHER_MS) / elapsedMs)));
    this.countedMs = nowMs;
    this.counted = 0;
  }

  /** Returns the next member, round robin, whether or not it has capacity. */
  private pickRoundRobin(): Subscription {
    this.turn = (this.turn + 1) % this.members.length;
    return this.members[this.turn]!;
  }

  /** Returns the member of an ordered group that has the highest weight for a publisher (ordered-members.ts). */
  pickForSource(source: number): Subscription | undefined {
    let best: Subscription | undefined;
    let bestWeight = -1;
    for (const [member, key] of this.keys!) {
      const weight = weightOf(source, key);
      if (weight <= bestWeight) continue;
      bestWeight = weight;
      best = member;
    }
    return best;
  }
}

/** Returns whether a member could be sent a message of this QoS at once. */
function hasCapacity(member: Subscription, qos: number): boolean {
  return member.subscriber.hasCapacity(Math.min(qos, member.qos));
}
