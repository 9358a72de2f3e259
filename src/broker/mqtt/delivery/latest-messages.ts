import { Fifo } from '../../../common/base/fifo.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import type { Publication } from '../message/publication.js';

/** A message stays for this many ticks of 100 ms, even if it is replaced. A reader that lags less misses none. */
const RECENT_TICKS = 10;
const RECENT_BYTES_MAX = 16 * 1024 * 1024; // @tiny 1024 16384
/** The approximate memory of a `Change` with its slot. */
const CHANGE_BYTES = 256;

/** One message. Changes are numbered in the order of their arrival. */
export interface Change {
  readonly topic: string;
  readonly copy: Publication;
  readonly seq: number;
  readonly tick: number;
  /** The client that has published it on this thread, if that is known to matter for No Local. */
  publisher: string | undefined;
  /** The number of subscriptions from which it was withheld, and which have not got it yet. */
  waiting: number;
  isReplaced: boolean;
}

/** The part of a message with RETAIN that makes its topic owed (retained/owed-topics.ts). */
export type MissedValue = Pick<Publication, 'arrival' | 'qos' | 'payloadBytes' | 'publishedAtMs'>;

/** The place of a topic. Slots are numbered in the order of their creation, which is the order of a round. */
interface Slot {
  readonly number: number;
  latest: Change;
  /** The number of the topic's last change of QoS 1 or 2, or 0. */
  queuedSeq: number;
  /** The topic's last change with RETAIN, if that has QoS 0 and changes without RETAIN have replaced it. */
  replacedValue: (MissedValue & { readonly seq: number }) | null;
}

/** Accounts for the subscriptions that will never get a change. */
type OnDiscarded = (change: Change) => void;

/**
 * The messages that one thread keeps for the sessions of a tenant that are behind on the same conflated filters. It has
 * every message of the last second, and the latest of each topic until all sessions have passed it. A session holds only
 * a `Position`.
 */
export class LatestMessages {
  readonly filters: readonly string[];
  /** The number of the last change. */
  seq = 0;
  bytes = 0;
  slots: Slot[] = [];
  slotCount = 0;
  readonly byTopic = new Map<string, Slot>();
  private readonly recent = new Fifo<Change>();
  private recentBytes = 0;
  private ticks = 0;
  private readonly onDiscarded: OnDiscarded;

  constructor(filters: readonly string[], onDiscarded: OnDiscarded) {
    this.filters = filters;
    this.onDiscarded = onDiscarded;
  }

  /** All changes after this one are still there. */
  get recentAfterSeq(): number {
    return this.seq - this.recent.length;
  }

  /** Returns the change that follows one from `recentAfterSeq` on. */
  after(seq: number): Change | undefined {
    return this.recent.at(seq - this.recentAfterSeq);
  }

  latestOf(topic: string): Change | undefined {
    return this.byTopic.get(topic)?.latest;
  }

  queuedSeqOf(topic: string): number {
    return this.byTopic.get(topic)?.queuedSeq ?? 0;
  }

  /** Adds the message that is being delivered. Each of its receivers may call this. */
  record(publication: Publication): Change {
    const copy = publication.compactCopy();
    const last = this.recent.at(this.recent.length - 1);
    if (last?.copy === copy) return last;
    while (this.recentBytes > RECENT_BYTES_MAX) this.age();
    const topic = publication.topic!.name;
    const { ticks: tick } = this;
    const change = {
      topic,
      copy,
      seq: ++this.seq,
      tick,
      publisher: undefined,
      waiting: 0,
      isReplaced: false,
    };
    this.recent.push(change);
    this.recentBytes += bytesOf(change);
    this.bytes += bytesOf(change);
    const slot = this.byTopic.get(topic);
    if (slot === undefined) {
      this.slots.push({ number: this.slotCount++, latest: change, queuedSeq: 0, replacedValue: null });
      this.byTopic.set(topic, this.slots.at(-1)!);
      return change;
    }
    if (copy.qos > 0) slot.queuedSeq = change.seq;
    if (copy.retain) slot.replacedValue = null;
    else if (slot.latest.copy.retain && slot.latest.copy.qos === 0)
      slot.replacedValue = replacedValueOf(slot.latest);
    slot.latest.isReplaced = true;
    if (slot.latest.seq <= this.recentAfterSeq) this.discard(slot.latest);
    return (slot.latest = change);
  }

  tick(): void {
    this.ticks++;
    while (this.recent.length > 0 && this.ticks - this.recent.at(0)!.tick > RECENT_TICKS) this.age();
  }

  /** Discards the changes that newer ones have replaced. Every session that is behind then gets only the latest. */
  discardReplaced(): void {
    while (this.recent.length > 0) this.age();
  }

  private age(): void {
    const change = this.recent.shift()!;
    this.recentBytes -= bytesOf(change);
    if (change.isReplaced) this.discard(change);
  }

  /** Removes the changes up to `seq`, which no session needs any more. */
  removeUpTo(seq: number): void {
    while (this.recentAfterSeq < seq) this.age();
    this.slots = this.slots.filter(({ latest }) => {
      if (latest.seq > seq) return true;
      this.byTopic.delete(latest.topic);
      this.discard(latest);
      return false;
    });
  }

  private discard(change: Change): void {
    this.bytes -= bytesOf(change);
    if (change.waiting > 0) this.onDiscarded(change);
  }
}

const bytesOf = ({ copy }: Change): number => CHANGE_BYTES + copy.costBytes;

function replacedValueOf({
  seq,
  copy: { arrival, qos, payloadBytes, publishedAtMs },
}: Change): Slot['replacedValue'] {
  return { seq, arrival, qos, payloadBytes, publishedAtMs };
}

export function isConflated(filters: readonly string[], { topicBytes }: Publication): boolean {
  for (let i = 0; i < filters.length; i++) if (matchesBytes(filters[i]!, topicBytes)) return true;
  return false;
}

/** A round has passed the slots below `end` when `seq` was the last change. */
interface Stretch {
  end: number;
  readonly seq: number;
}

/**
 * How far a session has come. It first reads every change in order. Once it lags too much for that, it goes round the
 * slots, and takes those that have changed since its last visit. In the order of their changes, a topic that changes
 * often would never get its turn.
 *
 * A position has one `Stretch` for each write of a round, so that of a stalled session does not grow.
 */
export class Position {
  readonly latest: LatestMessages;
  /** The session needs no change up to this one. */
  passedSeq: number;
  private round: {
    readonly beganAtSeq: number;
    /** Slots that are created during a round wait for the next, so that it ends. */
    readonly end: number;
    readonly before: Fifo<Stretch>;
    readonly passed: Fifo<Stretch>;
  } | null = null;
  /** The number of the round's next slot, and the index at which that was last found. */
  private number = 0;
  private index = 0;

  constructor(latest: LatestMessages, passedSeq: number) {
    this.latest = latest;
    this.passedSeq = passedSeq;
  }

  /** True if the session gets only the latest message of each topic. */
  get isSlow(): boolean {
    return this.round !== null || this.passedSeq < this.latest.recentAfterSeq;
  }

  /** Returns the number of the last change that the session has passed in a slot. */
  passedSeqOf({ number }: Slot): number {
    const stretches = this.round?.[number < this.number ? 'passed' : 'before'].toArray();
    return stretches?.find(({ end }) => end > number)?.seq ?? this.passedSeq;
  }

  /** Takes the next change. Returns undefined if the session has caught up. */
  next(): Change | undefined {
    const { latest } = this;
    if (!this.isSlow) return this.passedSeq < latest.seq ? latest.after(this.passedSeq++) : undefined;
    while (this.passedSeq < latest.seq) {
      if (this.round === null) this.beginRound(new Fifo());
      const change = this.nextOfRound();
      if (change !== undefined) return change;
      this.passedSeq = this.round!.beganAtSeq;
      this.beginRound(this.round!.passed);
    }
    return undefined;
  }

  private beginRound(before: Fifo<Stretch>): void {
    const { seq, slotCount } = this.latest;
    this.round = { beganAtSeq: seq, end: slotCount, before, passed: new Fifo() };
    this.number = this.index = 0;
  }

  private nextOfRound(): Change | undefined {
    const { slots, seq } = this.latest;
    const { end, before, passed } = this.round!;
    // The removal of slots moves the others to lower indexes.
    let index = Math.min(this.index, slots.length);
    while (index > 0 && slots[index - 1]!.number >= this.number) index--;
    let found: Change | undefined;
    for (; found === undefined && index < slots.length && slots[index]!.number < end; index++) {
      const { number, latest } = slots[index]!;
      while (before.length > 0 && before.at(0)!.end <= number) before.shift();
      if (latest.seq > (before.at(0)?.seq ?? this.passedSeq)) found = latest;
      this.number = number + 1;
    }
    this.index = index;
    const last = passed.at(passed.length - 1);
    if (last?.seq === seq) last.end = this.number;
    else passed.push({ end: this.number, seq });
    return found;
  }
}
