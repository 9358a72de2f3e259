import { DROP, DROPS } from '../../base/metrics.js';
import type { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { Router } from '../routing/router.js';
import { Publisher } from './publisher.js';
import { RetainWillStep } from './retain-step.js';

/** Publishes on the broker's own behalf: wills, `$SYS` topics, and messages that a member of a shared group left behind. */
export class BrokerPublisher extends Publisher {
  readonly sourceKey = 0;
  readonly clientId: string = '';
  readonly supportsReasonCodes: boolean = true;

  publish(tenant: Tenant, publication: Publication): void {
    const bytes = publication.topicBytes;
    publication.topic = this.router.topicOf(tenant, bytes, 0, bytes.length);
    if (publication.deduplicationId !== 0 && publication.retain && publication.onlyGroup === null)
      new RetainWillStep([publication], this).submit();
    else this.submit(publication);
  }

  protected acknowledge(publication: Publication): void {
    // A shared group ends with its last member, and so do the messages that the member has left.
    const { onlyGroup, qos, receivers, failure } = publication;
    if (onlyGroup !== null && qos > 0 && receivers === 0 && failure === 0)
      this.router.counters.values[DROPS + DROP.SESSION_GONE]! += 1;
  }

  protected onPendingDecreased(): void {}

  /** Does nothing: the message is reported as failed, and the requester retries. */
  onStoreLost(): void {}
}

/** Reports each finished message. An instance serves one request, so that requests do not wait for each other. */
export class ReportingPublisher extends BrokerPublisher {
  private readonly onFinished: (publication: Publication) => void;

  constructor(router: Router, onFinished: (publication: Publication) => void) {
    super(router);
    this.onFinished = onFinished;
  }

  protected override acknowledge(publication: Publication): void {
    super.acknowledge(publication);
    this.onFinished(publication);
  }
}
