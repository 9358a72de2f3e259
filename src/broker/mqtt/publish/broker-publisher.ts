import type { Dispatcher } from '../dispatch/dispatcher.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import { Publisher } from './publisher.js';
import { submitByKind } from './retain-step.js';

/** Publishes on the broker's own behalf: wills, `$SYS` topics, and messages that a member of a shared group left behind. */
export class BrokerPublisher extends Publisher {
  publish(tenant: Tenant, publication: Publication): void {
    this.router.setTopic(publication, tenant);
    submitByKind(this, publication);
  }

  protected acknowledge({ target, qos, receivers, failure }: Publication): void {
    // A shared group ends with its last member, and so do the messages that the member has left.
    if (target === TARGET.GROUP && qos > 0 && receivers === 0 && failure === null)
      this.drops.count('session_gone');
  }
}

/** Reports each finished message. An instance serves one request, so that requests do not wait for each other. */
export class ReportingPublisher extends BrokerPublisher {
  private readonly onFinished: (publication: Publication) => void;
  private readonly onBehalfOf: string;

  constructor(dispatcher: Dispatcher, onFinished: (publication: Publication) => void, onBehalfOf = '') {
    super(dispatcher);
    this.onFinished = onFinished;
    this.onBehalfOf = onBehalfOf;
  }

  override get author(): string {
    return this.onBehalfOf;
  }

  protected override acknowledge(publication: Publication): void {
    super.acknowledge(publication);
    this.onFinished(publication);
  }
}

/** Publishes messages that move between the members of a shared group. */
export class MovePublisher extends ReportingPublisher {
  override get isMove(): boolean {
    return true;
  }
}
