import { hashOfContent } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { Start } from './retained-request.js';

/** The approximate memory of a note. */
const NOTE_BYTES = 256;
const NOTHING = new Map<string, unknown>();
/** The most copies of one live message that are remembered. */
const COPIES_MAX = 32;

/** A copy of a live message. It has a position either on the live path or in the inbox, and 0 as the other. */
interface LiveCopy {
  readonly hash: number;
  readonly ids: readonly number[] | null;
  readonly count: number;
  readonly seq: number;
}

/** The copies of a topic's live messages of one millisecond, in the order in which the session received them. */
interface LiveMessage {
  readonly atMs: number;
  readonly copies: LiveCopy[];
}

/**
 * Remembers the messages with RETAIN that a session receives or publishes while its retained messages are sent, so that
 * the feed can skip those that would repeat or undo them. A held message counts as received.
 */
export class SeenMessages {
  /** The number of messages that were noted from the live path. */
  liveCount = 0;
  /** The sequence number of the last message that was noted from the inbox. */
  lastSeq = 0;
  /** True once a message has found the notes full. */
  isIncomplete = false;
  /** The latest live message, by topic. */
  private latest: Map<string, LiveMessage> | null = null;
  /** The keys of the messages that the session has published to its own subscriptions, oldest first. */
  private own: Set<string> | null = null;

  /** So many topics and own messages are always noted. Further topics need room in the account, unless they are watched. */
  private readonly countMax: number;
  private readonly account: MemoryAccount;
  private readonly tenant: string;
  private chargedBytes = 0;
  /** No message of QoS 2 before this time lacks its note. */
  private qos2LackedMs = Number.POSITIVE_INFINITY;
  /** The topics of the feed's page, and of its messages in the queue. The former are listed only when they are needed. */
  private page: ReadonlySet<string> | (() => string[]) = () => [];
  private queued: ReadonlyMap<string, unknown> = NOTHING;
  /** The topics that are noted only because they are watched, or their messages are held. */
  private watched: string[] = [];

  constructor(bytesMax: number, account: MemoryAccount, tenant: string) {
    this.countMax = Math.ceil(bytesMax / NOTE_BYTES);
    this.account = account;
    this.tenant = tenant;
  }

  /** Returns false if the account has no room for the note of a topic. */
  private charge(topic: string): boolean {
    const bytes = NOTE_BYTES + topic.length;
    if (!this.account.fits(this.tenant, this.chargedBytes, bytes)) return false;
    this.account.charge(this.tenant, bytes);
    this.chargedBytes += bytes;
    return true;
  }

  /** Must be called when the feed ends. */
  release(): void {
    this.account.charge(this.tenant, -this.chargedBytes);
    this.chargedBytes = 0;
  }

  /** Returns whether a message of QoS 2 is newer than a subscription, and may have come live without a note. */
  mayLack({ publishedAtMs }: Publication, subscribedMs: number): boolean {
    return publishedAtMs > subscribedMs && publishedAtMs >= this.qos2LackedMs;
  }

  /** Notes these topics from now on, even beyond the bound. */
  watch(page: () => string[], queued: ReadonlyMap<string, unknown>): void {
    this.page = page;
    this.queued = queued;
  }

  /** Forgets the notes beyond the bound, except those for the queue. Call it between pages, while no message is held. */
  trim(): void {
    this.watched = this.watched.filter(topic => {
      if (this.queued.has(topic)) return true;
      this.qos2LackedMs = Math.min(this.qos2LackedMs, this.latest!.get(topic)!.atMs);
      return !this.latest!.delete(topic);
    });
  }

  private isWatched(topic: string): boolean {
    if (typeof this.page === 'function') this.page = new Set(this.page());
    return this.page.has(topic) || this.queued.has(topic);
  }

  /** True if no message has been noted. */
  get isEmpty(): boolean {
    return this.latest === null && this.own === null;
  }

  get topics(): Iterable<string> {
    return this.latest?.keys() ?? [];
  }

  /** Notes that the session received a message that was published with RETAIN. `seq` is its number in the inbox, if any. */
  note(publication: Publication, ids: readonly number[] | null, seq = 0, isHeld = false): void {
    if (seq !== 0 && seq <= this.lastSeq) return; // The message was noted when it was held.
    if (seq !== 0) this.lastSeq = seq;
    const latest = (this.latest ??= new Map<string, LiveMessage>());
    const topic = publication.topicBytes.toString('utf8');
    const { publishedAtMs: atMs } = publication;
    const last = latest.get(topic);
    // The inbox lags behind the live path, so its message may be older than the one that is noted.
    if (last !== undefined && atMs < last.atMs) return;
    if (last === undefined && latest.size >= this.countMax && !this.charge(topic)) {
      this.isIncomplete = true;
      if (publication.qos === 2) this.qos2LackedMs = Math.min(this.qos2LackedMs, atMs);
      if (!isHeld && !this.isWatched(topic)) return;
      this.watched.push(topic);
    }
    const copies = last?.atMs === atMs ? last.copies : [];
    const count = seq === 0 ? ++this.liveCount : 0;
    if (copies.push({ hash: hashOfContent(publication), ids, seq, count }) > COPIES_MAX) copies.shift();
    latest.set(topic, { atMs, copies });
  }

  /** Notes that the session published a message with RETAIN that matches one of its subscriptions. */
  noteOwn(publication: Publication): void {
    const own = (this.own ??= new Set()).add(keyOf(publication));
    if (own.size > this.countMax) for (const oldest of own) return void own.delete(oldest);
  }

  isOwn(publication: Publication): boolean {
    return this.own?.has(keyOf(publication)) === true;
  }

  /** Returns whether an older message on the same topic has come live since `start`, and this one has not. */
  followsLive(publication: Publication, start: Start): boolean {
    const seen = this.latest?.get(publication.topicBytes.toString('utf8'));
    return (
      seen !== undefined && publication.publishedAtMs > seen.atMs && !precedes(seen.copies.at(-1)!, start)
    );
  }

  /**
   * Returns whether the session has received a newer message on the same topic, or this one since `start`. It returns `tie`
   * for another message of the same millisecond, because only the store knows which of them is newer. `current` is the
   * subscription that has its filter now, and whose identifier the later copies carry.
   */
  supersedes(publication: Publication, start: Start | undefined, current?: Subscription): boolean | 'tie' {
    const seen = this.latest?.get(publication.topicBytes.toString('utf8'));
    if (seen === undefined) return false;
    const own = hashOfContent(publication);
    const last = seen.copies.at(-1)!;
    // A message that its publisher has sent again is retained with a later time than its live copy.
    if (publication.publishedAtMs > seen.atMs && own !== last.hash) return false;
    if (publication.publishedAtMs < seen.atMs) return true;
    if (start !== undefined && start.tie === undefined && hasCopyFor(seen, own, start, current)) return true;
    // Within one millisecond the time gives no order, but a lookup has seen all that preceded its subscription.
    if (own !== last.hash && (start === undefined || !precedes(last, start))) return 'tie';
    return start?.tie !== undefined && own === last.hash;
  }
}

/** Returns whether the subscription of `start` has received the message with the hash `own` live. */
function hasCopyFor({ copies }: LiveMessage, own: number, start: Start, current?: Subscription): boolean {
  const { liveCount, firstSeq = Number.POSITIVE_INFINITY, subscription } = start;
  const ownIds = [subscription, current ?? subscription].map(({ ids }) => ids?.[0]);
  // Several subscriptions may have replaced a stored one in turn, but the queue shows which messages have followed it.
  const takesAnyId = current !== subscription && subscription.qos > 0;
  // A transient session gets all copies of a message together, so each shows that one of the replacements has got it too.
  const isAnyIdOwn = start.firstSeq === undefined && current !== undefined && current !== subscription;
  return copies.some(({ hash, ids, count, seq }) => {
    const hasOwnId = isAnyIdOwn || ownIds.some(id => id === undefined || ids?.includes(id));
    return hash === own && (seq >= firstSeq ? hasOwnId || takesAnyId : hasOwnId && count > liveCount);
  });
}

/** Returns whether a copy is known to be older than a subscription. */
function precedes({ count, seq }: LiveCopy, { liveCount, firstSeq }: Start): boolean {
  return seq === 0 ? count <= liveCount : Number.isFinite(firstSeq) && seq < firstSeq!;
}

/** Identifies a message by what its live form and its retained form have in common. */
export function keyOf(publication: Publication): string {
  return `${publication.publishedAtMs} ${hashOfContent(publication)} ${publication.topicBytes.toString('utf8')}`;
}
