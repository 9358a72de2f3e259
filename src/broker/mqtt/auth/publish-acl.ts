import type { Authorizer, Identity } from '../../../common/plugin/plugin.js';
import { matches, matchesBytes } from '../../../common/topic/topic.js';

/** The most topics whose decisions one session caches. */
const DECISIONS_MAX = 1024; // @tiny 1 4
/** An authorizer may decide differently for each combination of QoS (0 to 2) and RETAIN. */
const VARIANTS = 6;

interface Permit {
  readonly topic: string;
  readonly variant: number;
  readonly untilMs: number;
}

/** Caches the authorizer's decisions on where one client may publish, until the authorizer or its `version` changes. */
export class PublishAcl {
  private authorizer: Authorizer | null = null;
  private version = -1;
  /**
   * Maps a topic to a bit mask: the low bits mark the variants that were decided, the high bits those that are allowed.
   */
  private known = new Map<string, number>();
  private lastTopic: string | null = null;
  private lastVariant = 0;
  /** A filter whose topics are all allowed. It spares a client with many similar topics a decision on each. */
  private filter: string | null = null;
  private filterVariant = 0;
  /** The topics that `Authorizer.decide` has allowed for a while. Null until it has allowed the first. */
  private decided: Map<string, Permit> | null = null;
  private lastPermit: Permit | null = null;

  mayPublish(
    authorizer: Authorizer,
    identity: Identity,
    topic: string,
    qos: number,
    retain: boolean,
  ): boolean {
    this.follow(authorizer);
    const variant = variantOf(qos, retain);
    if (this.lastTopic === topic && this.lastVariant === variant) return true;
    if (this.filterVariant === variant && matches(this.filter!, topic)) return true;
    let bits = this.known.get(topic) ?? 0;
    if ((bits & variant) === 0) {
      bits |= variant;
      if (authorizer.mayPublish(identity, topic, qos, retain)) {
        bits |= variant << VARIANTS;
        if (this.widenTo(identity, topic, qos, retain)) return true;
      }
      if (this.known.size >= DECISIONS_MAX) this.known = new Map();
      this.known.set(topic, bits);
    }
    if ((bits & (variant << VARIANTS)) === 0) return false;
    this.lastTopic = topic;
    this.lastVariant = variant;
    return true;
  }

  /** Like `mayPublish`, for the valid name at [start, end). */
  mayPublishTo(
    authorizer: Authorizer,
    identity: Identity,
    bytes: Buffer,
    start: number,
    end: number,
    qos: number,
    retain: boolean,
  ): boolean {
    this.follow(authorizer);
    if (this.filterVariant === variantOf(qos, retain) && matchesBytes(this.filter!, bytes, start, end))
      return true;
    return this.mayPublish(authorizer, identity, bytes.toString('utf8', start, end), qos, retain);
  }

  /** Tries a filter that matches the client's earlier topics and this allowed one. Returns true if it is allowed too. */
  private widenTo(identity: Identity, topic: string, qos: number, retain: boolean): boolean {
    const { authorizer, lastTopic } = this;
    if (authorizer!.mayPublishAll === undefined || lastTopic === null) return false;
    for (const earlier of this.filter === null ? [lastTopic] : [this.filter, lastTopic]) {
      const filter = commonFilter(earlier, topic);
      if (filter === undefined || !authorizer!.mayPublishAll(identity, filter, qos, retain)) continue;
      this.filter = filter;
      this.filterVariant = variantOf(qos, retain);
      this.lastTopic = topic;
      this.lastVariant = this.filterVariant;
      return true;
    }
    return false;
  }

  /** Returns whether an earlier reply of `Authorizer.decide` still allows this message. */
  isDecided(authorizer: Authorizer, topic: string, qos: number, retain: boolean, nowMs: number): boolean {
    this.follow(authorizer);
    const permit = this.lastPermit?.topic === topic ? this.lastPermit : this.decided?.get(topic);
    if (permit === undefined) return false;
    this.lastPermit = permit;
    return permit.variant === variantOf(qos, retain) && nowMs < permit.untilMs;
  }

  /** Keeps the reply with which `Authorizer.decide` has just allowed a message, if the authorizer says for how long. */
  keepDecision(authorizer: Authorizer, topic: string, qos: number, retain: boolean): boolean {
    const untilMs = authorizer.decidedUntilMs?.() ?? 0;
    if (untilMs === 0) return false;
    if (this.decided === null || this.decided.size >= DECISIONS_MAX) this.decided = new Map();
    this.lastPermit = { topic, variant: variantOf(qos, retain), untilMs };
    this.decided.set(topic, this.lastPermit);
    return true;
  }

  private follow(authorizer: Authorizer): void {
    if (this.authorizer === authorizer && this.version === authorizer.version) return;
    this.authorizer = authorizer;
    this.forget(authorizer.version);
  }

  /** Clears the cache, because the rules or the client's identity have changed. */
  forget(version = -1): void {
    this.version = version;
    this.known = new Map();
    this.lastTopic = this.filter = null;
    this.filterVariant = 0;
    this.decided = this.lastPermit = null;
  }
}

/** Returns a filter with `+` in the levels in which two names differ, unless their numbers of levels or first levels do. */
function commonFilter(one: string, other: string): string | undefined {
  const [levels, others] = [one.split('/'), other.split('/')];
  if (levels.length !== others.length || levels[0] !== others[0]) return undefined;
  return levels.map((level, at) => (level === others[at] ? level : '+')).join('/');
}

function variantOf(qos: number, retain: boolean): number {
  return 1 << (qos * 2 + (retain ? 1 : 0));
}
