import type { MonotonicClock } from '../../common/base/env.js';
import { type KeepAlive, transferMs } from '../connector/keep-alive.js';
import { hashOfPayload, type Message } from '../connector/packets.js';
import { type BadTopics, bytesOf } from './bad-topics.js';

/** A message is sent alone once it was unconfirmed at the end of this many connections. */
const LOSSES_BEFORE_TRIAL = 2;
/** A message is skipped after this many failed trials in a row. */
const TRIALS = 3;
const QUIET_MS_MIN = 1_000;
/** A message can be the cause of a close that comes at most this long after it has reached the broker. */
const CLOSE_MS_MAX = 2_000;
/** The closes that one message causes come after delays that differ by at most this time and this share. */
const JITTER_MS = 500;
const JITTER_SHARE = 0.2;
/** A message that is unanswered for this long has not ended the connection, and no trial waits for it any more. */
const RESPONSE_MS_MAX = 20_000;
/** All suspects are forgotten after this time without a trial, because the broker may take an equal message by then. */
const MEMORY_MS = 60_000;
/**
 * Each trial's reconnect adds a replay of the retained messages. While their copies keep coming, the suspects are kept up to
 * this long, because new trials would add more replays than the bridge can work off.
 */
const REPLAYED_MEMORY_MS = 600_000;
/** Following QoS 0 costs pings. It begins when two connections end within this time, and lasts as long after the second. */
const FOLLOW_MS = 600_000;
const SUSPECTS_MAX = 100_000;

interface Suspect {
  losses: number;
  failedTrials: number;
  /** The time between the message and the close in the last failed trial. */
  delayMs: number;
  /** True if the message tests whether its blocked topic has been repaired. */
  readonly isRetry?: true;
}

/**
 * Finds a message on which the receiving broker closes the connection, and tells it from an outage.
 *
 * A message that was in flight at the end of two connections is a suspect, and gets trials: the connection stays idle for
 * a while, and then carries this message alone. A trial fails if the broker closes the connection soon afterwards. The
 * idle time doubles, and is at least twice the delay of the last close, so that a link which breaks by itself also
 * breaks while it is idle. That, or a close after a different delay, starts the trials anew.
 *
 * Messages are known by their content, because a retained message comes back with another packet id. The messages of a
 * topic that is known to be poison get no trials, apart from an occasional one (bad-topics.ts).
 *
 * An unretained message at QoS 0 never comes back, so its topic is the suspect, and each trial takes that topic's next
 * message. The trials go on until the topic is known to be poison.
 */
export class Suspects {
  /** True while unretained messages at QoS 0 must be confirmed too, because the connection has ended repeatedly. */
  followsQos0 = false;
  private readonly clock: MonotonicClock;
  private readonly badTopics: BadTopics;
  private readonly byContent = new Map<string, Suspect>();
  private readonly byTopic = new Map<string, Suspect>();
  private keepAlive: KeepAlive | undefined;
  private connectedAtMs = 0;
  private lastTrialAtMs = 0;
  private retainedSkippedAtMs = 0;
  private lostAtMs = Number.NEGATIVE_INFINITY;
  /** The ping that confirms all output before the next trial. */
  private pause: { readonly ping: number; readonly atMs: number } | undefined;
  private trial: { readonly message: Message; readonly suspect: Suspect; readonly atMs: number } | undefined;

  constructor(clock: MonotonicClock, badTopics: BadTopics) {
    this.clock = clock;
    this.badTopics = badTopics;
  }

  /** No other message may be sent while this is true. */
  get isInTrial(): boolean {
    return this.trial !== undefined;
  }

  onConnected(keepAlive: KeepAlive): void {
    this.keepAlive = keepAlive;
    this.connectedAtMs = this.lastTrialAtMs = this.clock.monotonicMs();
    this.pause = this.trial = undefined;
  }

  hasFailedTrials(message: Message): boolean {
    return this.find(message)?.failedTrials === TRIALS;
  }

  isPoison(message: Message): boolean {
    const isPoison = this.hasFailedTrials(message) || this.isBlocked(message);
    if (isPoison && message.retain === 1) this.retainedSkippedAtMs = this.clock.monotonicMs();
    return isPoison;
  }

  /** Returns whether a message needs a trial for which the connection has not been idle long enough. */
  mustWait(message: Message, hasUnacknowledged: () => boolean): boolean {
    if (this.isBlocked(message) && !this.hasFailedTrials(message) && !this.beginRetry(message)) return false;
    const suspect = this.dueForTrial(message);
    if (suspect === undefined) return false;
    const keepAlive = this.keepAlive!;
    const nowMs = (this.lastTrialAtMs = this.clock.monotonicMs());
    if (this.pause === undefined) {
      keepAlive.ping();
      this.pause = { ping: keepAlive.sent, atMs: nowMs };
    }
    const isIdle = keepAlive.responded >= this.pause.ping && !hasUnacknowledged();
    const quietMs = Math.max(QUIET_MS_MIN * 2 ** suspect.failedTrials, 2 * suspect.delayMs);
    return nowMs - this.connectedAtMs < quietMs || (!isIdle && nowMs - this.pause.atMs <= RESPONSE_MS_MAX);
  }

  onSent(message: Message): void {
    const suspect = this.dueForTrial(message);
    this.pause = undefined;
    if (suspect !== undefined) this.trial = { message, suspect, atMs: this.clock.monotonicMs() };
  }

  onConfirmed(message: Message): void {
    this.forget(message);
    this.badTopics.onConfirmed(message);
    if (this.trial?.message === message) this.trial = undefined;
  }

  forget(message: Message): void {
    const suspects = this.suspectsOf(message);
    if (suspects.size > 0) suspects.delete(keyOf(message));
  }

  tick(): void {
    const { trial } = this;
    const nowMs = this.clock.monotonicMs();
    if (trial === undefined) this.forgetOld(nowMs);
    else if (nowMs - trial.atMs > RESPONSE_MS_MAX + transferMs(trial.message.payload.length))
      this.onConfirmed(trial.message);
  }

  private forgetOld(nowMs: number): void {
    const memoryMs = nowMs - this.retainedSkippedAtMs < MEMORY_MS ? REPLAYED_MEMORY_MS : MEMORY_MS;
    if (nowMs - this.lastTrialAtMs > memoryMs) this.byContent.clear();
    if (nowMs - this.lostAtMs <= FOLLOW_MS) return;
    this.followsQos0 = false;
    if (nowMs - this.lastTrialAtMs > MEMORY_MS) this.byTopic.clear();
  }

  /** Notes the end of a connection. Returns the message that has failed its trial thereby, if any. */
  onLost(mayBeAboutMessage: boolean, unconfirmed: readonly Message[]): Message | undefined {
    const { trial } = this;
    const nowMs = this.clock.monotonicMs();
    this.trial = undefined;
    if (mayBeAboutMessage) [this.followsQos0, this.lostAtMs] = [nowMs - this.lostAtMs <= FOLLOW_MS, nowMs];
    if (mayBeAboutMessage && trial !== undefined) {
      const { message, suspect } = trial;
      const delayMs = nowMs - trial.atMs;
      const isAlike = Math.abs(delayMs - suspect.delayMs) <= JITTER_MS + JITTER_SHARE * delayMs;
      if (
        delayMs <= CLOSE_MS_MAX + transferMs(message.payload.length) &&
        (isAlike || suspect.failedTrials === 0)
      ) {
        suspect.failedTrials++;
        suspect.delayMs = delayMs;
        if (suspect.failedTrials === TRIALS) this.onPoison(message, suspect);
        return message;
      }
    }
    for (const suspect of [...this.byContent.values(), ...this.byTopic.values()])
      if (suspect.failedTrials < TRIALS) suspect.failedTrials = suspect.delayMs = 0;
    if (!mayBeAboutMessage) return undefined;
    for (const [key, message] of new Map(unconfirmed.map(one => [keyOf(one), one]))) {
      const suspects = this.suspectsOf(message);
      const suspect = suspects.get(key);
      if (suspect !== undefined) suspect.losses++;
      else if (suspects.size < SUSPECTS_MAX) suspects.set(key, { losses: 1, failedTrials: 0, delayMs: 0 });
    }
    return undefined;
  }

  private onPoison(message: Message, suspect: Suspect): void {
    this.badTopics.onPoison(message, suspect.delayMs);
    if (!isSentOnce(message)) return;
    if (this.badTopics.blocks(message)) this.forget(message);
    else suspect.failedTrials--;
  }

  private isBlocked(message: Message): boolean {
    return this.badTopics.blocks(message) && !this.find(message)?.isRetry;
  }

  /** One more failed trial confirms that the topic is still poison. Returns false if none is due. */
  private beginRetry(message: Message): boolean {
    const delayMs = this.badTopics.beginRetry(message);
    if (delayMs === undefined) return false;
    const suspect = {
      losses: LOSSES_BEFORE_TRIAL,
      failedTrials: TRIALS - 1,
      delayMs,
      isRetry: true,
    } as const;
    this.suspectsOf(message).set(keyOf(message), suspect);
    return true;
  }

  private dueForTrial(message: Message): Suspect | undefined {
    const suspect = this.find(message);
    if (suspect === undefined || suspect.losses < LOSSES_BEFORE_TRIAL) return undefined;
    return suspect.failedTrials < TRIALS ? suspect : undefined;
  }

  private find(message: Message): Suspect | undefined {
    const suspects = this.suspectsOf(message);
    return suspects.size === 0 ? undefined : suspects.get(keyOf(message));
  }

  private suspectsOf(message: Message): Map<string, Suspect> {
    return isSentOnce(message) ? this.byTopic : this.byContent;
  }
}

/** Returns whether no broker repeats a message after its connection has ended. */
export function isSentOnce({ qos, leavesAtQos0, retain }: Message): boolean {
  return retain === 0 && (qos === 0 || leavesAtQos0 === true);
}

function keyOf(message: Message): string {
  if (isSentOnce(message)) return `${sizeClassOf(message)} ${message.topic.toString('latin1')}`;
  // A dead letter that is sent again gets trials of its own, because the broker may have been repaired.
  const { topic, qos, retain, properties, resent = '' } = message;
  return `${qos} ${retain} ${resent} ${properties.length} ${hashOfPayload(message)} ${topic.toString('latin1')}`;
}

/** A topic's small messages must not clear its large ones, so sizes that differ by a power of two have different keys. */
function sizeClassOf(message: Message): number {
  return Math.clz32(bytesOf(message));
}
