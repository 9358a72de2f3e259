import { Fifo } from '../../../common/base/fifo.js';
import { PUBLISH_BYTES, PUBLISHES } from '../../../common/base/metrics.js';
import type { PublishResult } from '../../../common/clients/clients.js';
import { messageOf } from '../../../common/clients/message-view.js';
import type { Outcome, RequestOf } from '../../../common/clients/requests.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { Message } from '../../../common/contract/message.js';
import { CERTIFICATES } from '../../../common/sparkplug/topics.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { Gate } from '../dispatch/queue-gates.js';
import { FAILURE } from '../message/failure.js';
import { TARGET } from '../message/kind.js';
import { Publication } from '../message/publication.js';
import type { Policy } from '../policy/policy.js';
import { BrokerPublisher } from '../publish/broker-publisher.js';
import { topicViolation } from '../publish/publish-checks.js';
import type { Shard } from '../shard.js';
import { delayOf, wrapIfDelayed } from '../tenants/delayed-publish.js';
import { UNPREPARED } from '../tenants/preparation.js';

const CERTIFICATES_RESERVED = `only the broker publishes below ${CERTIFICATES} while features.sparkplugAware is on`;

/**
 * Publishes an operator's messages in order, within the settings and inbound rates of the tenant. Resolves when a client
 * would have got all acknowledgements.
 */
export async function publish(
  shard: Shard,
  request: RequestOf<'publish'>,
): Promise<Outcome<PublishResult[]>> {
  const { router, dispatcher, counters } = shard;
  if (shard.server.preparation.isDue(request.tenant) && shard.tenants.isActive(request.tenant))
    return publishWhenPrepared(shard, request);
  const account = shard.tenants.accountOf(request.tenant);
  const { policy } = account;
  if (policy.refusal !== undefined) return { kind: 'conflict', message: policy.refusal };
  for (const { topic } of request.messages) {
    const delay = delayOf(shard.tenants, request.tenant, topic);
    if (delay?.kind === 'invalid') return { kind: 'invalid', message: delay.why };
    if (shard.tenants.reserves(request.tenant, delay?.topic ?? topic))
      return { kind: 'invalid', message: `${CERTIFICATES_RESERVED}; publish the birth instead` };
  }
  const waiting = new Fifo<(result: PublishResult) => void>();
  const publisher = new OperatorPublisher(dispatcher, result => waiting.shift()!(result));
  const results = request.messages.map(input => {
    const message = messageOf(input, shard.turns.clusterMs());
    const bytes = message.topic.length + message.properties.length + message.payload.length;
    if (!allows(policy, message, bytes) || !account.takeMessage(bytes)) return 'refused';
    counters.values[PUBLISHES + message.qos]! += 1;
    counters.values[PUBLISH_BYTES]! += message.payload.length;
    const publication = Publication.of(message);
    shard.hooks.monitor?.published(request.tenant, undefined, publication, 'api');
    wrapIfDelayed(shard.tenants, request.tenant, publication, () => undefined);
    const result = new Promise<PublishResult>(resolve => waiting.push(resolve));
    publisher.publish(router.tenant(request.tenant), publication);
    return result;
  });
  return { kind: 'ok', value: await Promise.all(results) };
}

function publishWhenPrepared(shard: Shard, request: RequestOf<'publish'>): ReturnType<typeof publish> {
  return new Promise(resolve =>
    shard.server.preparation.wait(request.tenant, isPrepared => {
      shard.turns.beginTurn();
      resolve(
        isPrepared ? publish(shard, request) : { kind: 'unavailable', message: `${UNPREPARED}; try again` },
      );
      shard.turns.endTurn();
    }),
  );
}

function allows(
  { limits, features, topicLimits }: Policy,
  { qos, retain, topic }: Message,
  bytes: number,
): boolean {
  const isServed = qos <= limits.qosMax && (features.retain || !retain) && bytes <= limits.packetBytesMax;
  return isServed && topicViolation(Buffer.from(topic), 0, topic.length, topicLimits) === null;
}

class OperatorPublisher extends BrokerPublisher {
  private readonly report: (result: PublishResult) => void;

  constructor(dispatcher: Dispatcher, report: (result: PublishResult) => void) {
    super(dispatcher);
    this.report = report;
  }

  override get awaitsStoresAtQos0(): boolean {
    return true;
  }

  override get isToldOfMisses(): boolean {
    return true;
  }

  /** A request cannot wait for long, so its message is refused before any receiver has it. */
  protected override waitsAt(_gate: Gate, publication: Publication): boolean {
    this.drops.count('store_unavailable');
    publication.refuse(FAILURE.FULL);
    publication.topic = null;
    return false;
  }

  protected override acknowledge(publication: Publication): void {
    const { status, target } = publication;
    if (status !== STATUS.OK) this.report(status === STATUS.FULL ? 'refused' : 'failed');
    else if (target === TARGET.DELAYED) this.report('delayed');
    else this.report(publication.isTaken() ? 'published' : 'no-subscribers');
  }
}
