import type { Timed } from '../deadline-heap.js';
import type { UnderlayTiming } from '../machine.js';
import type { HostId } from '../message.js';
import type { Member } from '../view/members.js';

/** Suspicion time-out of a small cluster in probe intervals; grows with the logarithm of the size. */
const SUSPICION_MULTIPLIER = 4;

/** The factor by which an unconfirmed suspicion lasts longer. */
const MAX_FACTOR = 6;

/** Independent confirmations that bring the time-out down to its minimum (Lifeguard's k). */
export const CONFIRMATIONS = 2;

/**
 * The range of probe intervals between reminders to a suspect, whose first accusation may have been lost. Small
 * clusters remind more often, because fewer hosts do it.
 */
const REMIND_INTERVALS_MIN = 2;
const REMIND_INTERVALS_MAX = 5;
const HOSTS_PER_INTERVAL = 4;

/** The expected number of hosts that send the first reminder. Each further round has REMINDERS_GROWTH times as many. */
const REMINDERS = 16;
const REMINDERS_GROWTH = 4;

/** The times of the last reminders, in probe time-outs before the end of the suspicion. */
const LAST_REMINDERS: readonly number[] = [3, 1.5];

/** Accusers that are remembered for one suspicion, the first one included. */
const ACCUSERS_MAX = CONFIRMATIONS + 1;

/** Shortest time from suspicion to failure, for a cluster of `hosts`, milliseconds (memberlist's scale: log10). */
function suspicionMinMs(hosts: number, probeIntervalMs: number): number {
  return SUSPICION_MULTIPLIER * Math.max(1, Math.log10(hosts)) * probeIntervalMs;
}

/**
 * One host under suspicion: its time-out shrinks from six times the minimum to the minimum as independent hosts
 * accuse it, logarithmically, so that the first confirmation tells most (Lifeguard, section 4.2). A slow host that
 * is alone with its suspicion therefore waits long enough to hear the refutation.
 *
 * Nobody is given up without having been reminded at the end, by a ping that says that it is suspected: the suspicion
 * may stem from a time when this host, or the suspect, was cut off. A host whose reminder gets no reply confirms the
 * suspicion; so that of a host that is really dead soon has all its confirmations, also when half the cluster died.
 */
export class Suspicion implements Timed {
  readonly member: Member;
  /** The newest incarnation that is accused; a newer one of the host itself refutes. */
  incarnation: number;
  dueMs = 0;
  heapIndex = -1;
  private readonly timing: UnderlayTiming;
  private startMs: number;
  private remindedMs: number;
  private reminders = 0;
  private lastReminders = 0;
  /** A reminder was sent, and its reply has not been checked yet. */
  private awaitsPingReply = false;
  private readonly remindEachMs: number;
  private readonly minMs: number;
  /** The number of confirmations to wait for. It is below {@link CONFIRMATIONS} if there are too few healthy hosts. */
  private wanted: number;
  private readonly accusers: HostId[];

  constructor(
    member: Member,
    incarnation: number,
    by: HostId,
    startMs: number,
    hosts: number,
    wanted: number,
    timing: UnderlayTiming,
  ) {
    this.member = member;
    this.incarnation = incarnation;
    this.accusers = [by];
    this.timing = timing;
    this.startMs = startMs;
    this.remindedMs = startMs;
    this.minMs = suspicionMinMs(hosts, timing.probeIntervalMs);
    this.wanted = wanted;
    const intervals = Math.max(REMIND_INTERVALS_MIN, hosts / HOSTS_PER_INTERVAL);
    this.remindEachMs = timing.probeIntervalMs * Math.min(REMIND_INTERVALS_MAX, intervals);
  }

  /** Records a confirmation. Returns false if this host has confirmed before, or there are enough. */
  confirm(by: HostId): boolean {
    if (this.accusers.length >= ACCUSERS_MAX || this.accusers.includes(by)) return false;
    this.accusers.push(by);
    return true;
  }

  /** There are at most this many hosts left that could confirm. False when that changes nothing. */
  limitConfirmations(possible: number): boolean {
    if (possible >= this.wanted) return false;
    this.wanted = possible;
    return true;
  }

  /** Time in which this host was not awake does not count. */
  postpone(byMs: number): void {
    this.startMs += byMs;
    this.remindedMs += byMs;
  }

  /** Returns the time of the next check or reminder. If {@link isOver} is true at that time, the suspect has failed. */
  nextMs(): number {
    const { probeTimeoutMs } = this.timing;
    if (this.awaitsPingReply) return this.remindedMs + probeTimeoutMs;
    const endMs = this.endMs();
    const last = LAST_REMINDERS[this.lastReminders];
    if (last === undefined) return Math.max(endMs, this.remindedMs + probeTimeoutMs);
    const lastMs = Math.max(endMs - last * probeTimeoutMs, this.remindedMs + probeTimeoutMs);
    return Math.min(lastMs, this.remindedMs + this.remindEachMs);
  }

  /** Returns true if the suspect has not responded to its last reminder. */
  isOver(nowMs: number): boolean {
    return !this.awaitsPingReply && this.lastReminders === LAST_REMINDERS.length && nowMs >= this.nextMs();
  }

  /** Returns true, only once, if the suspect has sent nothing since it was reminded. `heardMs` is the time of its last packet. */
  isSilent(nowMs: number, heardMs: number): boolean {
    if (!this.awaitsPingReply || nowMs < this.nextMs()) return false;
    this.awaitsPingReply = false;
    return heardMs < this.remindedMs;
  }

  /** A reminder is due. True when it is one of the last, which are never left out. */
  isEnding(nowMs: number): boolean {
    const last = LAST_REMINDERS[this.lastReminders];
    return last !== undefined && nowMs >= this.endMs() - last * this.timing.probeTimeoutMs;
  }

  /**
   * The number of hosts that should remind the suspect now. All hosts hold a fresh suspicion, so a few suffice. An old
   * one may be held only by a host that missed the refutation.
   */
  get remindersWanted(): number {
    return REMINDERS * REMINDERS_GROWTH ** this.reminders;
  }

  /** Records a reminder. `awaitsPingReply` is true if this host was one of its senders. */
  onReminded(nowMs: number, awaitsPingReply: boolean): void {
    if (this.isEnding(nowMs)) this.lastReminders += 1;
    this.awaitsPingReply = awaitsPingReply;
    this.remindedMs = nowMs;
    this.reminders += 1;
  }

  /** Returns the monotonic time at which the suspicion becomes a failure. */
  private endMs(): number {
    const { minMs, wanted } = this;
    const confirmed = this.accusers.length - 1;
    if (confirmed >= wanted) return this.startMs + minMs;
    const share = Math.log(confirmed + 1) / Math.log(wanted + 1);
    return this.startMs + minMs * (MAX_FACTOR - (MAX_FACTOR - 1) * share);
  }
}
