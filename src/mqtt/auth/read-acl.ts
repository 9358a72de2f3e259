import type { Session } from '../session/session.js';

/** The most topics whose decisions one session caches. */
const TOPICS_MAX = 1024;

/**
 * Decides topic by topic what a client may read. A session has a `ReadAcl` only if one of its subscriptions is wider
 * than its permissions: it was granted under other rules or to another user, or the authorizer accepts wider filters.
 * Forbidden topics are filtered out when a topic's receivers are resolved (`Router.resolve`), which adds no cost per
 * message, and when queued messages are sent.
 */
export class ReadAcl {
  private readonly session: Session;
  private known = new Map<string, boolean>();

  constructor(session: Session) {
    this.session = session;
  }

  includes(topicBytes: Buffer): boolean {
    const includes = this.mayRead(topicBytes.toString('utf8'));
    if (!includes) this.session.shard.monitor?.readDenied(this.session, topicBytes);
    return includes;
  }

  private mayRead(topic: string): boolean {
    const known = this.known.get(topic);
    if (known !== undefined) return known;
    const { connection, identity } = this.session;
    const includes = connection.access.authorizer.maySubscribe(identity, topic, 0);
    if (this.known.size >= TOPICS_MAX) this.known = new Map();
    this.known.set(topic, includes);
    return includes;
  }
}
