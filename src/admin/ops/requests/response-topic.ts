import type { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Subscriber } from '../../../broker/mqtt/message/subscriber.js';
import { Subscription } from '../../../broker/mqtt/message/subscription.js';
import type { Tenant } from '../../../broker/mqtt/message/tenant.js';
import { wantsOf } from '../../../broker/mqtt/routing/local-routes.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { AssertionError } from '../../../common/base/assert.js';
import { bufferOf } from '../../../common/base/bytes.js';
import { jsonObjectOf } from '../../../common/base/json.js';
import { decodeProperties, viewOf } from '../../../common/clients/message-view.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { Message } from '../../../common/contract/message.js';
import { isResentId } from '../../../common/contract/will.js';
import { idOf } from './json-fields.js';
import type { DeviceRequest, RequestOutcome } from './thread-messages.js';

/** One call in the mqtt thread. */
export interface Exchange {
  readonly request: DeviceRequest;
  state: 'subscribing' | 'sent' | 'ended';
  /** The messages on its response topic that have answered no call. */
  ignored: number;
  /** Only the first outcome counts. It may be given within the dispatch of a message. */
  end(outcome: RequestOutcome): void;
}

/** At QoS 0, no device waits for this node before its response is acknowledged. */
const QOS = 0;

/**
 * Subscribes to one topic for all calls that await a response there. It is no session, so it needs no store,
 * takes none of the tenant's connections, causes no event, and is not sent the topic's retained message.
 */
export class ResponseTopic implements Subscriber {
  readonly tenant: Tenant;
  /** No client can have this id. */
  readonly clientId = BRIDGE_ID_PREFIX;
  readonly storedQueue = null;
  readonly readAcl = null;
  readonly exchanges = new Set<Exchange>();
  /** Resolves when a client would get its SUBACK. */
  readonly subscribed: Promise<unknown>;
  private readonly shard: Shard;
  private readonly subscription: Subscription;

  constructor(shard: Shard, tenant: string, topic: string) {
    const { router } = shard;
    this.shard = shard;
    this.tenant = router.tenant(tenant);
    this.subscription = new Subscription(this, topic, QOS, null, null, null);
    router.subscribers.add(this.subscription);
    this.subscribed = new Promise(resolve => {
      const change = router.routes.change(this.tenant, resolve);
      change.addSubscription(topic, '', false, wantsOf(false, QOS));
      change.commit();
    });
  }

  close(): void {
    const { subscribers, routes } = this.shard.router;
    subscribers.remove(this.subscription);
    routes.removeSubscription(this.tenant, this.subscription.filter, '', false);
  }

  deliver(publication: Publication): boolean {
    const message = publication.toMessage(new Message());
    // A retained status that the broker repeats after an outage may be older than the request.
    const answered = isResentId(publication.deduplicationId) ? undefined : this.exchangeOf(message);
    if (answered === undefined) {
      for (const exchange of this.exchanges) exchange.ignored++;
    } else {
      const response = viewOf(message, message.payload.length, this.shard.turns.clusterMs());
      answered.end({ kind: 'answered', response });
    }
    return true;
  }

  /** Correlation Data decides whenever a message has some. */
  private exchangeOf({ properties, payload, retain }: Message): Exchange | undefined {
    const { correlationDataBase64 } = decodeProperties(bufferOf(properties));
    let fields: Readonly<Record<string, unknown>> | undefined;
    const answers = ({ match, correlationDataBase64: own, ignoreRetained }: DeviceRequest) => {
      if (retain && ignoreRetained) return false;
      if (correlationDataBase64) return correlationDataBase64 === own;
      if (match.by !== 'field') return match.by === 'topic';
      fields ??= jsonObjectOf(bufferOf(payload).toString()) ?? {};
      return idOf(fields[match.name]) === match.value;
    };
    for (const exchange of this.exchanges)
      if (exchange.state === 'sent' && answers(exchange.request)) return exchange;
    return undefined;
  }

  deliverBatch(): boolean {
    return false;
  }

  readonly deliverShared = inNoGroup;
  readonly sharedBatchMax = inNoGroup;
  readonly hasCapacity = inNoGroup;
  readonly hasSpareCapacity = inNoGroup;
  readonly hasShortQueue = inNoGroup;
}

function inNoGroup(): never {
  throw new AssertionError('a response topic is in no shared group');
}
