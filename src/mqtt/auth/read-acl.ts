import type { Session } from '../session/session.js';

/** Topics whose answer a session remembers. */
const TOPICS_MAX = 1024;

/**
 * What one client may read of what it is subscribed to. Only a session has one that has a subscription wider than its
 * rights: one that was granted under other rules, or to another user, or that the authorizer lets in all the same. What
 * it may not read is left out where the receivers of a topic are looked up (`Router.resolve`), so that a message costs
 * nothing more, and where messages wait for it.
 */
export class ReadAcl {
  private readonly session: Session;
  private known = new Map<string, boolean>();

  constructor(session: Session) {
    this.session = session;
  }

  includes(topicBytes: Buffer): boolean {
    const topic = topicBytes.toString('utf8');
    const known = this.known.get(topic);
    if (known !== undefined) return known;
    const { shard, identity } = this.session;
    const includes = shard.authorizer.maySubscribe(identity, topic, 0);
    if (this.known.size >= TOPICS_MAX) this.known = new Map();
    this.known.set(topic, includes);
    return includes;
  }
}
