/**
 * Holds back the topics whose oldest message has failed alone, and decides when such a message is given up.
 *
 * The other topics go on, and are the probes that show whether the target works. The oldest message of a held topic is
 * retried alone, so nothing overtakes a message of its own topic. Once it is stored, its topic is released.
 *
 * - After a data error, a message is bad if the target has just stored another, and rejects it twice in a row. While the
 *   target stores nothing, one message is given up for each round of retries, because a good one may wait behind it.
 * - After any other error, a message is given up only `GIVE_UP_MS` after the target has stored another topic.
 */

import type { Publication } from '../../broker/mqtt/message/publication.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import type { Backoff } from '../connector/backoff.js';
import { GIVE_UP_MS } from '../connector/connector.js';

export interface Candidate {
  readonly publication: Publication;
  /** Only the messages of a sink for all tenants have one. */
  readonly tenant?: string | undefined;
  /** The number of times that the message has failed alone while its topic was held. */
  failures: number;
  /** The time at which the target first stored another topic while the message was held. */
  overtakenMs: number | undefined;
}

/** `bad` may be dropped. `overdue` and `unproven` need room for a dead letter. `pause` says that the target is failing. */
export type Verdict = 'bad' | 'overdue' | 'unproven' | 'continue' | 'pause';

export class Triage<Item extends Candidate> {
  private readonly waiting: Fifo<Item>;
  private readonly retries: Backoff;
  private readonly clock: MonotonicClock;
  /** The messages of each held topic. The topic whose last attempt is longest ago comes first. */
  private readonly held = new Map<string, Fifo<Item>>();
  private readonly notOvertaken = new Set<Item>();
  /** The held topics whose retry does not wait for `retries`. */
  private readonly due = new Set<string>();
  /** True if the target has stored a message since a topic was last held, and since the last pause. */
  private works = false;
  /** The message of the last write, if that has failed alone. */
  private lastFailed: Item | undefined;
  private isConfirming = false;
  /** The last message that began to fail right after a success. */
  private firstFailed: Item | undefined;
  /** The retries with a data error since the last progress. */
  private rejections = 0;

  constructor(waiting: Fifo<Item>, retries: Backoff, clock: MonotonicClock) {
    this.clock = clock;
    this.waiting = waiting;
    this.retries = retries;
  }

  get isHolding(): boolean {
    return this.held.size > 0;
  }

  get oldest(): Item | undefined {
    const ageOf = (item: Item) => item.publication.publishedAtMs;
    const firsts = this.held.values().map(items => items.at(0)!);
    return this.isHolding
      ? firsts.reduce((one, other) => (ageOf(other) < ageOf(one) ? other : one))
      : undefined;
  }

  /** The held message to write next. Waiting messages go first after a failure, so that retries cannot starve them. */
  get retry(): Item | undefined {
    if (!this.isHolding) return undefined;
    if (this.isConfirming) return this.lastFailed;
    if (this.lastFailed !== undefined && this.waiting.length > 0) return undefined;
    const [topic] = this.due.size === 0 && this.retries.isDue ? this.held.keys() : this.due;
    return topic === undefined ? undefined : this.held.get(topic)!.at(0);
  }

  holds(item: Pick<Item, 'publication' | 'tenant'>): boolean {
    return this.isHolding && this.held.has(topicOf(item));
  }

  /** Moves the first waiting messages behind their topics, until the first is of a topic that is not held. */
  skim(): void {
    const { waiting } = this;
    while (waiting.length > 0 && this.holds(waiting.at(0)!)) this.holdNext();
  }

  onStored(first: Item): void {
    [this.works, this.lastFailed, this.isConfirming, this.rejections] = [true, undefined, false, 0];
    if (!this.isHolding) return;
    if (this.remove(first)) this.release(first);
    for (const item of this.notOvertaken) {
      item.overtakenMs = this.clock.monotonicMs();
      if (item.failures > 0) this.due.add(topicOf(item));
    }
    this.notOvertaken.clear();
  }

  /** Judges a message that has failed alone. It is the first of a held topic, or else the first of the waiting ones. */
  onFailed(item: Item, isDataError: boolean): Verdict {
    const { held, due, retries, works } = this;
    const topic = topicOf(item);
    const isRepeated = this.lastFailed === item;
    const isNew = !held.has(topic);
    if (isNew && held.size === 0) retries.reset();
    if (!isNew || held.size === 0) retries.onFailed();
    const items = held.get(topic) ?? new Fifo<Item>();
    held.delete(topic);
    held.set(topic, items);
    due.delete(topic);
    [this.lastFailed, this.isConfirming] = [item, false];
    item.failures++;
    if (isNew) {
      this.holdNext();
      this.works = false;
      this.firstFailed = works ? item : undefined;
      if (isDataError && works) due.add(topic);
      return isDataError && (works || this.waiting.length > 0) ? 'continue' : 'pause';
    }
    const waitedMs =
      works && item.overtakenMs !== undefined ? this.clock.monotonicMs() - item.overtakenMs : -1;
    if (!isDataError) return waitedMs >= GIVE_UP_MS ? 'overdue' : works ? 'continue' : 'pause';
    if (item.failures > 1) this.rejections++;
    if (waitedMs < 0 && this.rejections < held.size) return works ? 'continue' : 'pause';
    // One rejection would blame good messages behind a load balancer that alternates with a broken server.
    this.isConfirming = !isRepeated;
    if (this.isConfirming) return 'continue';
    return waitedMs >= 0 || (this.firstFailed === item && held.size === 1) ? 'bad' : 'unproven';
  }

  onPause(): void {
    this.works = this.isConfirming = false;
  }

  /** An overdue message may have made the target crash, so the next one of its topic needs another success. */
  onGivenUp(item: Item, isOverdue: boolean): void {
    [this.isConfirming, this.rejections] = [false, 0];
    this.remove(item);
    this.retries.reset();
    if (isOverdue) {
      this.works = false;
      this.retries.onFailed();
    } else if (this.holds(item)) this.due.add(topicOf(item));
  }

  /** Takes the held messages that `isTaken` selects. */
  take(isTaken: (item: Item) => boolean): Item[] {
    const taken = [...this.held.values()].flatMap(items => items.toArray().filter(isTaken));
    for (const item of taken) this.notOvertaken.delete(item);
    for (const [topic, items] of this.held) {
      items.prepend(items.takeAll().filter(item => !isTaken(item)));
      if (items.length === 0) this.forget(topic);
    }
    this.isConfirming = false;
    return taken;
  }

  private holdNext(): void {
    const item = this.waiting.shift()!;
    this.held.get(topicOf(item))!.push(item);
    this.notOvertaken.add(item);
  }

  /** Returns false unless the message was the first of a held topic. */
  private remove(item: Item): boolean {
    const items = this.held.get(topicOf(item));
    if (items?.at(0) !== item) return false;
    this.notOvertaken.delete(items.shift()!);
    if (items.length === 0) this.forget(topicOf(item));
    return true;
  }

  /** The end of a lasting failure has often repaired the other topics too. */
  private release(stored: Item): void {
    const items = this.held.get(topicOf(stored))?.takeAll() ?? [];
    this.forget(topicOf(stored));
    for (const item of items) {
      this.notOvertaken.delete(item);
      item.overtakenMs = undefined;
    }
    this.waiting.prepend(items);
    if (stored.failures > 1) for (const topic of this.held.keys()) this.due.add(topic);
  }

  private forget(topic: string): void {
    this.held.delete(topic);
    this.due.delete(topic);
  }
}

function topicOf({ tenant, publication }: Pick<Candidate, 'publication' | 'tenant'>): string {
  return `${tenant}\0${publication.topicBytes.toString('latin1')}`;
}
