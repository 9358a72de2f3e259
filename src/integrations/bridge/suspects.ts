import type { MonotonicClock } from '../../common/base/env.js';
import { type KeepAlive, transferMs } from '../connector/keep-alive.js';
import type { Message } from '../connector/packets.js';
import { canWait, topicKeyOf } from './held-topics.js';
import { HoldTimes } from './hold-times.js';

/** A topic gets trials once it was unconfirmed at the end of this many connections, and fails after this many in a row. */
const LOSSES_BEFORE_TRIAL = 2;
const TRIALS = 3;
const QUIET_MS_MIN = 1_000;
/** A message can be the cause of a close that comes at most this long after it has reached the broker. */
const CLOSE_MS_MAX = 2_000;
/** The closes that one message causes come after delays that differ by at most this time and this share. */
const JITTER_MS = 500;
const JITTER_SHARE = 0.2;
/** A message that is unanswered for this long has not ended the connection, and no trial waits for it any more. */
const RESPONSE_MS_MAX = 20_000;
/** The wait for the next trial of a failing topic doubles up to this time. Each trial may cost a connection. */
const RETRY_MS_MAX = { held: 30_000, dropped: 300_000 };
/** Following QoS 0 costs pings. It begins when two connections end within this time. Suspects are remembered as long. */
const MEMORY_MS = 600_000;
const SUSPECTS_MAX = 100_000;

interface Suspect {
  losses: number;
  /** The number of its messages that were unconfirmed at the last loss, and still are. */
  unconfirmed: number;
  failedTrials: number;
  /** The time between the message and the close in the last failed trial. */
  delayMs: number;
  reason: string;
  /** The time of the next trial. It is undefined until the topic counts as failing. */
  dueMs?: number;
  times?: HoldTimes;
}

/**
 * Finds the topics on which the receiving broker closes the connection, and tells them from an outage.
 *
 * In a trial, the connection stays idle for a while, and then carries one message alone. The trial fails if the broker
 * closes the connection soon afterwards. The idle time doubles, and is at least twice the delay of the last close, so that
 * a link which breaks by itself also breaks while it is idle. That, or a different delay, starts the trials anew.
 *
 * A failing topic is held, so that the others can pass, and its oldest message gets further trials. hold-times.ts says when
 * that message is given up. Messages at QoS 0 cannot wait, and are dropped.
 */
export class Suspects {
  /** True while unretained messages at QoS 0 must be confirmed too, because the connection has ended repeatedly. */
  followsQos0 = false;
  private readonly clock: MonotonicClock;
  private readonly byTopic = new Map<string, Suspect>();
  private readonly notOvertaken = new Set<HoldTimes>();
  private keepAlive: KeepAlive | undefined;
  private connectedAtMs = 0;
  private seenAtMs = 0;
  private lostAtMs = Number.NEGATIVE_INFINITY;
  /** The failing topics share this wait for a trial, so that many of them cost no more connections than one. */
  private dueMs = 0;
  /** The ping that confirms all output before the next trial. */
  private pause: { readonly ping: number; readonly atMs: number } | undefined;
  private trial: { readonly message: Message; readonly suspect: Suspect; readonly atMs: number } | undefined;

  constructor(clock: MonotonicClock) {
    this.clock = clock;
  }

  /** No other message may be sent while this is true. */
  get isInTrial(): boolean {
    return this.trial !== undefined;
  }

  onConnected(keepAlive: KeepAlive): void {
    this.keepAlive = keepAlive;
    this.connectedAtMs = this.seenAtMs = this.clock.monotonicMs();
    this.pause = this.trial = undefined;
  }

  /** Returns the cause of the last failure of a message whose topic gets trials. */
  reasonOf(message: Message): string | undefined {
    return this.triedOf(message)?.reason;
  }

  /** Returns whether a message's topic is failing, and its next trial is not due. */
  blocks(message: Message): boolean {
    const dueMs = this.triedOf(message)?.dueMs;
    return dueMs !== undefined && this.clock.monotonicMs() < Math.max(dueMs, this.dueMs);
  }

  isOverdue(message: Message): boolean {
    return this.triedOf(message)?.times?.isOverdue(message) === true;
  }

  onHeld(message: Message): void {
    const suspect = this.triedOf(message);
    if (suspect === undefined) return;
    (suspect.times ??= new HoldTimes(this.clock)).onHeld(message);
    this.notOvertaken.add(suspect.times);
  }

  /** Notes that a message is given up, or else stays because its dead letter has no room. */
  onTriedLetter(message: Message, isGone: boolean, isReplayed: boolean): void {
    const suspect = this.triedOf(message);
    // Each trial of a message that the source replays at every connect would bring a further copy.
    if (!isGone || !isReplayed) suspect?.times?.onTriedLetter();
    if (isGone && this.trial?.message === message) this.trial = undefined;
    if (isGone && suspect?.dueMs !== undefined) suspect.dueMs = this.dueMs = 0;
  }

  /** Returns whether a message needs a trial for which the connection has not been idle long enough. */
  mustWait(message: Message, hasUnacknowledged: () => boolean): boolean {
    const suspect = this.triedOf(message);
    if (suspect === undefined || this.blocks(message)) return false;
    const keepAlive = this.keepAlive!;
    const nowMs = this.clock.monotonicMs();
    if (this.pause === undefined) {
      keepAlive.ping();
      this.pause = { ping: keepAlive.sent, atMs: nowMs };
    }
    const isIdle = keepAlive.responded >= this.pause.ping && !hasUnacknowledged();
    const doublings = suspect.dueMs === undefined ? suspect.failedTrials : 0;
    const quietMs = Math.max(QUIET_MS_MIN * 2 ** doublings, 2 * suspect.delayMs);
    return nowMs - this.connectedAtMs < quietMs || (!isIdle && nowMs - this.pause.atMs <= RESPONSE_MS_MAX);
  }

  onSent(message: Message): void {
    const suspect = this.triedOf(message);
    this.pause = undefined;
    if (suspect !== undefined) this.trial = { message, suspect, atMs: this.clock.monotonicMs() };
  }

  /** Notes that the broker has kept the connection after a message, and has not asked for it again. */
  onConfirmed(message: Message, isStored: boolean): void {
    const { byTopic, notOvertaken } = this;
    if (this.trial?.message === message) this.trial = undefined;
    if (byTopic.size === 0) return;
    if (isStored) {
      for (const times of notOvertaken) times.onOvertaken();
      notOvertaken.clear();
    }
    const suspect = byTopic.get(topicKeyOf(message));
    if (suspect === undefined) return;
    if (suspect.dueMs === undefined && --suspect.unconfirmed > 0) suspect.failedTrials = 0;
    else byTopic.delete(topicKeyOf(message));
    if (suspect.dueMs === undefined) return;
    // The repair of one topic has often repaired the others too.
    this.dueMs = 0;
    for (const other of byTopic.values()) if (other.dueMs !== undefined) other.dueMs = 0;
  }

  /** Notes a refusal that says nothing about the message. */
  onRefused(message: Message, reason: string): void {
    const suspect = this.add(message);
    if (this.trial?.message === message) this.trial = undefined;
    else if (suspect.dueMs !== undefined) return;
    suspect.losses = LOSSES_BEFORE_TRIAL;
    suspect.failedTrials++;
    this.onFailed(message, suspect, reason);
  }

  tick(): void {
    const { trial } = this;
    const nowMs = this.clock.monotonicMs();
    if (
      trial !== undefined &&
      nowMs - trial.atMs > RESPONSE_MS_MAX + transferMs(trial.message.payload.length)
    )
      this.onConfirmed(trial.message, false);
    if (nowMs - this.lostAtMs > MEMORY_MS) this.followsQos0 = false;
    if (nowMs - this.seenAtMs <= MEMORY_MS) return;
    this.byTopic.clear();
    this.notOvertaken.clear();
  }

  /** Notes the end of a connection. Returns the message that has failed its trial thereby, if any. */
  onLost(reason: string, mayBeAboutMessage: boolean, unconfirmed: readonly Message[]): Message | undefined {
    const { trial } = this;
    const nowMs = this.clock.monotonicMs();
    this.trial = undefined;
    if (mayBeAboutMessage) [this.followsQos0, this.lostAtMs] = [nowMs - this.lostAtMs <= MEMORY_MS, nowMs];
    if (mayBeAboutMessage && trial !== undefined) {
      const { message, suspect } = trial;
      const delayMs = nowMs - trial.atMs;
      const isAlike = Math.abs(delayMs - suspect.delayMs) <= JITTER_MS + JITTER_SHARE * delayMs;
      const isSoon = delayMs <= CLOSE_MS_MAX + transferMs(message.payload.length);
      const isFailing = suspect.dueMs !== undefined;
      if (isFailing || (isSoon && (isAlike || suspect.failedTrials === 0))) {
        if (isFailing) this.dueMs = nowMs + RETRY_MS_MAX.held;
        else suspect.delayMs = delayMs;
        if (++suspect.failedTrials >= TRIALS || isFailing) this.onFailed(message, suspect, reason);
        return message;
      }
    }
    for (const suspect of this.byTopic.values())
      if (suspect.dueMs === undefined) suspect.failedTrials = suspect.delayMs = 0;
    if (!mayBeAboutMessage) return undefined;
    for (const messages of Map.groupBy(unconfirmed, topicKeyOf).values()) {
      const suspect = this.add(messages[0]!);
      suspect.losses++;
      suspect.unconfirmed = canWait(messages[0]!) ? messages.length : 1;
      suspect.reason = reason;
    }
    return undefined;
  }

  private onFailed(message: Message, suspect: Suspect, reason: string): void {
    const nowMs = this.clock.monotonicMs();
    const waitMsMax = RETRY_MS_MAX[canWait(message) ? 'held' : 'dropped'];
    suspect.reason = reason;
    suspect.dueMs = nowMs + Math.min(QUIET_MS_MIN * 2 ** suspect.failedTrials, waitMsMax);
    suspect.times?.onFailed(message);
  }

  private add(message: Message): Suspect {
    const { byTopic } = this;
    this.seenAtMs = this.clock.monotonicMs();
    if (byTopic.size >= SUSPECTS_MAX) byTopic.delete(byTopic.keys().next().value!);
    const fresh = { losses: 0, unconfirmed: 0, failedTrials: 0, delayMs: 0, reason: '' };
    return byTopic.getOrInsert(topicKeyOf(message), fresh);
  }

  private triedOf(message: Message): Suspect | undefined {
    const suspect = this.byTopic.size === 0 ? undefined : this.byTopic.get(topicKeyOf(message));
    if (suspect === undefined || suspect.losses < LOSSES_BEFORE_TRIAL) return undefined;
    this.seenAtMs = this.clock.monotonicMs();
    return suspect;
  }
}
