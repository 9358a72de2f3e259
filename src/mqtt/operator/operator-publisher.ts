import { PUBLISH_BYTES, PUBLISHES } from '../../base/metrics.js';
import type { PublishResult } from '../../clients/clients.js';
import { messageOf } from '../../clients/message-view.js';
import type { Outcome, RequestOf } from '../../clients/questions.js';
import { REASON } from '../codec/packet.js';
import { BrokerPublisher } from '../publish/broker-publisher.js';
import { Publication } from '../publish/publication.js';
import type { Router } from '../routing/router.js';
import type { Shard } from '../shard.js';

/** Publishes an operator's messages in order. Resolves when a client would have got all acknowledgements. */
export function publish(shard: Shard, request: RequestOf<'publish'>): Promise<Outcome<PublishResult[]>> {
  const { router, counters } = shard;
  return new Promise(resolve => {
    const value: PublishResult[] = [];
    const publisher = new OperatorPublisher(router, result => {
      if (value.push(result) === request.messages.length) resolve({ kind: 'ok', value });
    });
    for (const input of request.messages) {
      const message = messageOf(input, shard.wallMs());
      counters.values[PUBLISHES + message.qos]! += 1;
      counters.values[PUBLISH_BYTES]! += message.payload.length;
      const publication = Publication.of(message);
      shard.monitor?.published(request.tenant, undefined, publication, 'api');
      publisher.publish(router.tenant(request.tenant), publication);
    }
  });
}

class OperatorPublisher extends BrokerPublisher {
  private readonly report: (result: PublishResult) => void;

  constructor(router: Router, report: (result: PublishResult) => void) {
    super(router);
    this.report = report;
  }

  protected override acknowledge({ failure, receivers }: Publication): void {
    if (failure !== 0) this.report(failure === REASON.quotaExceeded ? 'refused' : 'failed');
    else this.report(receivers === 0 ? 'no-subscribers' : 'published');
  }
}
