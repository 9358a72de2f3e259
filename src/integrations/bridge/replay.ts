import type { MonotonicClock } from '../../common/base/env.js';

/**
 * The kinds of a retained message from the other broker. A `new` one is stored. An `echo` is one of this broker's own
 * values, and `old` is the value before a change here. A `conflict` is any other value on a changed topic, and is
 * `unsure` if it may be newer than the change.
 */
export type Arrival = 'new' | 'echo' | 'old' | 'conflict' | 'unsure';

/** A two-way topic that has changed here. Values are known by their hashes. */
interface Change {
  /** The value that both brokers had before the change, if that is known. */
  readonly before: number | undefined;
  /** The values from here that may have reached the other broker before the SUBSCRIBE, and so come back. */
  readonly echoes: Set<number>;
  /** True if the SUBSCRIBE was ahead of the change, so that an unknown value from the other broker may be newer. */
  isLate: boolean;
}

/** The replay is over after this time without a message that may belong to it or precede it. */
const QUIET_MS = 1_000;
/** On a busy link, it is over after this time without a retained message on a new topic. */
const BUSY_MS = 10_000;
/** Input that follows the SUBACK within this time shows that the other broker has a backlog or a replay. */
const PROMPT_MS = 100;
const TOPICS_MAX = 100_000;

/**
 * The retained messages that the other broker repeats after one SUBSCRIBE. MQTT marks neither these messages nor their
 * end, so the replay lasts until the link is quiet. Meanwhile it protects the topics that have changed here.
 */
export class Replay {
  isOver = false;
  /** True if the order of some messages was in doubt, so that another replay has to tell the other broker's last value. */
  needsRepeat = false;
  private readonly clock: MonotonicClock;
  private readonly isRepeat: boolean;
  private readonly changes = new Map<string, Change>();
  /** The topics that have come, each with the lowest QoS of its messages. */
  private readonly topics = new Map<string, number>();
  private subscribedAtMs = Number.POSITIVE_INFINITY;
  private newTopicAtMs = 0;
  private inputAtMs = 0;
  private isBusy = false;

  constructor(clock: MonotonicClock, isRepeat: boolean) {
    this.clock = clock;
    this.isRepeat = isRepeat;
  }

  /** Called when the other broker has answered the SUBSCRIBE, or is taken to have ignored it. */
  onSubscribed(): void {
    this.subscribedAtMs = this.newTopicAtMs = this.inputAtMs = this.clock.monotonicMs();
  }

  /** Notes input from the other broker that the replay could be waiting behind. */
  onInput(): void {
    if (this.isOver) return;
    this.inputAtMs = this.clock.monotonicMs();
    if (this.inputAtMs <= this.subscribedAtMs + PROMPT_MS) this.isBusy = true;
  }

  tick(): void {
    const nowMs = this.clock.monotonicMs();
    if (
      nowMs < this.subscribedAtMs ||
      (nowMs - this.inputAtMs < QUIET_MS && nowMs - this.newTopicAtMs < BUSY_MS)
    )
      return;
    this.isOver = true;
    this.changes.clear();
    this.topics.clear();
  }

  /** Notes a value of a two-way topic that was published here: a live one, or one that was found in the store. */
  onChanged(topic: string, before: number | undefined, value: number, isLive: boolean): void {
    const { changes } = this;
    if (this.isOver) return;
    const isLate = isLive && this.subscribedAtMs !== Number.POSITIVE_INFINITY;
    if (!changes.has(topic) && changes.size < TOPICS_MAX)
      changes.set(topic, { before, echoes: new Set(), isLate });
    const change = changes.get(topic);
    if (!isLate && change?.isLate === false) change.echoes.add(value);
  }

  /** Notes and classifies a retained message from the other broker. `hashOf` is called only for a changed topic. */
  classify(topic: string, qos: number, hashOf: () => number): Arrival {
    if (this.isOver) return 'new';
    const lowestQos = this.topics.get(topic);
    if (lowestQos === undefined) {
      this.onInput();
      this.newTopicAtMs = this.inputAtMs;
    }
    if (this.topics.size < TOPICS_MAX) this.topics.set(topic, Math.min(qos, lowestQos ?? qos));
    const mayLag = this.isBusy && !this.isRepeat;
    // The replay of a QoS 0 value can overtake older messages in the other broker's queue.
    if (mayLag && qos > 0 && lowestQos === 0) this.needsRepeat = true;
    const change = this.changes.get(topic);
    if (change === undefined) return 'new';
    const value = hashOf();
    if (change.echoes.has(value)) {
      change.isLate = true;
      return 'echo';
    }
    if (value === change.before) return 'old';
    if (!change.isLate) return 'conflict';
    if (mayLag && (lowestQos === undefined || qos > 0)) {
      this.needsRepeat = true;
      return 'unsure';
    }
    this.changes.delete(topic);
    return 'new';
  }
}
