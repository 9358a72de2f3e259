import { Publication } from '../../../broker/mqtt/message/publication.js';
import { BrokerPublisher } from '../../../broker/mqtt/publish/broker-publisher.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { Fifo } from '../../../common/base/fifo.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { REASON_PROPERTY } from '../../../common/contract/dead-letters.js';
import { Message } from '../../../common/contract/message.js';
import { decodeOrigin, encodeUserProperty, type Origin } from '../../../common/contract/origin.js';

const REASON_PREFIX = encodeUserProperty(REASON_PROPERTY, '').subarray(0, -2);
const RETRY_MS = 1_000;

/**
 * Publishes the messages that a bridge or a queue has given up. A dead letter keeps the payload and the properties. User
 * properties in front of those name the reason, the original topic and the publisher. It has QoS 1, and does not expire.
 */
export class LetterPublisher extends BrokerPublisher {
  private readonly owner: Origin;
  private readonly shard: Shard;
  private readonly tenant: string;
  private readonly topic: Buffer;
  private readonly waiting = new Fifo<{ readonly message: Message; done(): void }>();
  private isClosed = false;

  /** `clientId` is the owner's, which therefore does not get its own dead letters. */
  constructor(shard: Shard, tenant: string, clientId: string, topic: string) {
    // Without reason codes, a store that has no majority is asked again until it has the message.
    super(shard.dispatcher, clientId, false);
    this.shard = shard;
    this.tenant = tenant;
    this.owner = { clientId, user: '' };
    this.topic = Buffer.from(topic);
  }

  override get origin(): Origin {
    return this.owner;
  }

  override get isExemptFromQuota(): boolean {
    return true;
  }

  /**
   * Calls `done`, possibly at once, when all receivers with room in their queues have the dead letter. A dead letter is not
   * published a second time, because two owners could pass it back and forth for ever.
   */
  send(original: Publication, reason: string, done: () => void): void {
    const message = original.toMessage(new Message());
    const { clientId = '' } = original.origin === null ? {} : decodeOrigin(original.origin);
    const start = message.properties.subarray(0, REASON_PREFIX.length);
    // A bridge to a broker does not learn the publisher of a message.
    const mayBeOwn = original.origin === null || clientId.startsWith(BRIDGE_ID_PREFIX);
    if (mayBeOwn && REASON_PREFIX.equals(start)) return done();
    message.properties = Buffer.concat([
      encodeUserProperty(REASON_PROPERTY, reason),
      encodeUserProperty('dead-letter-topic', original.topicBytes.toString()),
      encodeUserProperty('dead-letter-clientid', clientId),
      message.properties,
    ]);
    const publishedAtMs = this.shard.turns.clusterMs();
    Object.assign(message, {
      topic: this.topic,
      qos: 1,
      retain: false,
      expirySeconds: -1,
      origin: null,
      publishedAtMs,
    });
    this.attempt(message, done);
  }

  /** Ends the repetitions. */
  close(): void {
    this.isClosed = true;
  }

  private attempt(message: Message, done: () => void): void {
    if (this.isClosed) return;
    this.waiting.push({ message, done });
    this.publish(this.router.tenant(this.tenant), Publication.of(message));
  }

  protected override acknowledge({ mustBeRepeated }: Publication): void {
    const { message, done } = this.waiting.shift()!;
    if (!mustBeRepeated) done();
    else setTimeout(() => this.attempt(message, done), RETRY_MS).unref();
  }
}
