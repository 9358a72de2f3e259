import type { BusyTopic } from '../../../common/contract/shortages.js';
import { nameOf } from '../format/keys.js';
import type { Evictions, EvictionsContext } from './evictions.js';

/** The alarm needs this many writes within the window. That is a few per cent of a store's time. */
const WRITES_MIN = 300_000;
const WINDOW_SECONDS = 60;
/** Only one of so many writes has its topic decoded. A prime does not follow the rhythm of a topic's receivers. */
const SAMPLED_WRITES = 1009;
/** A topic is slow from about this many abandoned receivers on. A sample of its receivers tells that. */
const SLOW_RECEIVERS = 32;
const SAMPLED_RECEIVERS = 8;

/**
 * Finds the topics that many abandoned sessions receive. Their messages take turns with other requests
 * (insert/chunked-fanout.ts), and the alarm names the one that causes the most writes. No session ends because of that.
 */
export class AbandonedLoad {
  private readonly context: EvictionsContext;
  private readonly evictions: Evictions;
  private readonly onFound: (topic: BusyTopic) => void;
  private writes = 0;
  private seconds = 0;
  private readonly samples: Omit<BusyTopic, 'sessions'>[] = [];

  constructor(context: EvictionsContext, evictions: Evictions, onFound: (topic: BusyTopic) => void) {
    this.context = context;
    this.evictions = evictions;
    this.onFound = onFound;
  }

  /** Returns false if a tenant has no slow topic. It is cheap enough for every message. */
  mayHaveSlow(tenant: string): boolean {
    const sessions = this.context.sessions();
    const hasOffline = sessions.count - sessions.attached.size >= SLOW_RECEIVERS;
    return hasOffline && sessions.subscribersOf(tenant)?.mayReach(SLOW_RECEIVERS) === true;
  }

  isSlow(tenant: string, topic: string): boolean {
    const receivers = this.receiversOf(tenant, topic);
    if (receivers.length < SLOW_RECEIVERS) return false;
    const stride = receivers.length / SAMPLED_RECEIVERS;
    let count = 0;
    for (let at = 0; at < SAMPLED_RECEIVERS; at++)
      if (this.isAbandoned(tenant, receivers[Math.floor(at * stride)]!)) count += stride;
    return count >= SLOW_RECEIVERS;
  }

  /** Takes note of a message for an abandoned session, whether its queue has room or not. */
  note(message: { readonly tenant: string; readonly topic: string }): void {
    if (++this.writes % SAMPLED_WRITES === 0)
      this.samples.push({ tenant: message.tenant, topic: message.topic });
  }

  second(): void {
    if (this.writes >= WRITES_MIN) this.countReceivers();
    else if (++this.seconds < WINDOW_SECONDS) return;
    this.writes = this.seconds = this.samples.length = 0;
  }

  private countReceivers(): void {
    const byTopic = Map.groupBy(this.samples, ({ tenant, topic }) => nameOf(tenant, topic));
    const { tenant, topic } = [...byTopic.values()].sort((one, other) => other.length - one.length)[0]![0]!;
    const unvisited = [...new Set(this.receiversOf(tenant, topic))];
    let count = 0;
    this.context.dueWork.add('cleanup', this, step => {
      for (; step.left > 0 && unvisited.length > 0; step.left--)
        if (this.isAbandoned(tenant, unvisited.pop()!)) count++;
      if (unvisited.length === 0 && count > 0) this.onFound({ tenant, topic, sessions: count });
      return unvisited.length > 0;
    });
  }

  private receiversOf(tenant: string, topic: string): string[] {
    return this.context.sessions().subscribersOf(tenant)?.clientsOf(topic, Infinity) ?? [];
  }

  private isAbandoned(tenant: string, clientId: string): boolean {
    const session = this.context.sessions().load(tenant, clientId, this.context.engine);
    return session !== undefined && this.evictions.isAbandoned(session);
  }
}
