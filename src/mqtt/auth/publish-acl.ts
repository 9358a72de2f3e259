import type { Authorizer, Identity } from '../../plugin/plugin.js';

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
    let bits = this.known.get(topic) ?? 0;
    if ((bits & variant) === 0) {
      bits |= variant;
      if (authorizer.mayPublish(identity, topic, qos, retain)) bits |= variant << VARIANTS;
      if (this.known.size >= DECISIONS_MAX) this.known = new Map();
      this.known.set(topic, bits);
    }
    if ((bits & (variant << VARIANTS)) === 0) return false;
    this.lastTopic = topic;
    this.lastVariant = variant;
    return true;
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
    this.lastTopic = null;
    this.decided = this.lastPermit = null;
  }
}

function variantOf(qos: number, retain: boolean): number {
  return 1 << (qos * 2 + (retain ? 1 : 0));
}
