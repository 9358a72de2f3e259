import { publish } from '../../../broker/mqtt/operator/operator-publisher.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { within } from '../../../common/base/io/timeout.js';
import type { PublishResult } from '../../../common/clients/clients.js';
import type { MainThread } from '../../control/worker.js';
import { type Exchange, ResponseTopic } from './response-topic.js';
import {
  type DeviceRequest,
  MAY_HAVE_ARRIVED,
  NOT_SENT,
  publishedMessageOf,
  type RequestFailure,
  type RequestOutcome,
  type TimedRequest,
  timedOut,
} from './thread-messages.js';

/** A call waits for at most this share of its remaining time until all nodes know its subscription. */
const SUBSCRIBE_SHARE = 1 / 3;

const TOO_BUSY: RequestFailure = {
  kind: 'unavailable',
  message: `the node was too busy to publish within the time-out, so ${NOT_SENT}`,
};

const FAILURES: Partial<Record<PublishResult, RequestFailure>> = {
  'no-subscribers': {
    kind: 'no-subscribers',
    message: 'no connected client that this node can reach subscribes to the topic',
  },
  refused: {
    kind: 'unavailable',
    message: `a setting or quota forbids the message, a queue is full, or the store has no majority; ${MAY_HAVE_ARRIVED}`,
  },
  failed: {
    kind: 'unavailable',
    message: `a thread or node was lost, or the disk is full; ${MAY_HAVE_ARRIVED}`,
  },
};

/** Runs the calls of a node in one mqtt thread. thread.ts loads this file at the first call. */
export class Exchanges {
  private readonly shard: Shard;
  private readonly main: MainThread;
  /** The subscriptions, by tenant and topic. */
  private readonly topics = new Map<string, ResponseTopic>();
  private readonly byCorrelationData = new Map<string, Exchange>();
  /** The calls that are ready share a turn. With one for each, a burst would time out on a busy thread. */
  private nextTurn: Promise<void> | undefined;

  constructor(shard: Shard, main: MainThread) {
    this.shard = shard;
    this.main = main;
  }

  async run(timed: TimedRequest): Promise<RequestOutcome> {
    const { tenant, responseTopic, correlationDataBase64 } = timed.request;
    const key = `${tenant}\0${responseTopic}`;
    const topic =
      this.topics.get(key) ?? this.inTurn(() => new ResponseTopic(this.shard, tenant, responseTopic));
    const exchange = new TimedExchange(timed);
    this.topics.set(key, topic);
    this.byCorrelationData.set(correlationDataBase64, exchange);
    topic.exchanges.add(exchange);
    try {
      // The response may come before all other receivers have acknowledged the request.
      await Promise.race([exchange.outcome, this.send(exchange, topic)]);
      return await exchange.outcome;
    } finally {
      this.byCorrelationData.delete(correlationDataBase64);
      topic.exchanges.delete(exchange);
      if (topic.exchanges.size === 0) {
        this.topics.delete(key);
        this.inTurn(() => topic.close());
      }
    }
  }

  cancel(correlationDataBase64: string): void {
    this.byCorrelationData.get(correlationDataBase64)?.end({ kind: 'cancelled', message: MAY_HAVE_ARRIVED });
  }

  private async send(exchange: TimedExchange, topic: ResponseTopic): Promise<void> {
    await within(SUBSCRIBE_SHARE * exchange.leftMs, topic.subscribed);
    await (this.nextTurn ??= this.main.ownTurn().finally(() => (this.nextTurn = undefined)));
    if (exchange.state === 'ended') return;
    const { request } = exchange;
    exchange.state = 'sent';
    const messages = [publishedMessageOf(request, Math.max(1, Math.ceil(exchange.leftMs / 1_000)))];
    const published = await this.inTurn(() => publish(this.shard, { tenant: request.tenant, messages }));
    if (published.kind !== 'ok')
      return exchange.end({ ...published, kind: published.kind === 'invalid' ? 'invalid' : 'conflict' });
    const result = published.value[0]!;
    // No publisher learns whether an absent session has queued a message of QoS 0.
    if (result === 'no-subscribers' && request.message.qos === 0 && topic.tenant.queuesQos0) return;
    const failure = FAILURES[result];
    if (failure !== undefined) exchange.end(failure);
  }

  private inTurn<T>(work: () => T): T {
    this.shard.turns.beginTurn();
    const result = work();
    this.shard.turns.endTurn();
    return result;
  }
}

class TimedExchange implements Exchange {
  readonly request: DeviceRequest;
  readonly outcome: Promise<RequestOutcome>;
  state: Exchange['state'] = 'subscribing';
  ignored = 0;
  private resolve!: (outcome: RequestOutcome) => void;
  private readonly endMs: number;
  private readonly timer: NodeJS.Timeout;

  constructor({ request, leftMs }: TimedRequest) {
    this.request = request;
    this.outcome = new Promise(resolve => (this.resolve = resolve));
    this.endMs = performance.now() + leftMs;
    const expire = () => this.end(this.state === 'sent' ? timedOut(request, this.ignored) : TOO_BUSY);
    this.timer = setTimeout(expire, leftMs).unref();
  }

  get leftMs(): number {
    return this.endMs - performance.now();
  }

  end(outcome: RequestOutcome): void {
    this.state = 'ended';
    clearTimeout(this.timer);
    this.resolve(outcome);
  }
}
