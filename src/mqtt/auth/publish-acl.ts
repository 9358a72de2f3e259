import type { Authorizer, Identity } from '../../plugin/plugin.js';
import type { Topic } from '../tenant.js';

/** The most topics whose decisions one session caches. */
const DECISIONS_MAX = 1024;
/** An authorizer may decide differently for each combination of QoS (0 to 2) and RETAIN. */
const VARIANTS = 6;

/** Caches the authorizer's decisions on where one client may publish, until the authorizer's `version` changes. */
export class PublishAcl {
  private version = -1;
  /**
   * Maps a topic to a bit mask: the low bits mark the variants that were decided, the high bits those that are allowed.
   */
  private known = new Map<Topic, number>();
  private lastTopic: Topic | null = null;
  private lastVariant = 0;

  mayPublish(
    authorizer: Authorizer,
    identity: Identity,
    topic: Topic,
    qos: number,
    retain: boolean,
  ): boolean {
    if (this.version !== authorizer.version) this.forget(authorizer.version);
    const variant = 1 << (qos * 2 + (retain ? 1 : 0));
    if (this.lastTopic === topic && this.lastVariant === variant) return true;
    let bits = this.known.get(topic) ?? 0;
    if ((bits & variant) === 0) {
      bits |= variant;
      if (authorizer.mayPublish(identity, topic.name, qos, retain)) bits |= variant << VARIANTS;
      if (this.known.size >= DECISIONS_MAX) this.known = new Map();
      this.known.set(topic, bits);
    }
    if ((bits & (variant << VARIANTS)) === 0) return false;
    this.lastTopic = topic;
    this.lastVariant = variant;
    return true;
  }

  /** Clears the cache, because the rules or the client's identity have changed. */
  forget(version = -1): void {
    this.version = version;
    this.known = new Map();
    this.lastTopic = null;
  }
}
