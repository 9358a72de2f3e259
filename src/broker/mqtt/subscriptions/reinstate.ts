import { parseFilter } from '../../../common/topic/topic.js';
import { REASON } from '../../codec/codec.js';
import type { Subscription } from '../message/subscription.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { isAllowed } from './grant.js';
import { packetOf, Subscribing } from './subscribe.js';

/** The client has not subscribed anew, so it gets no retained messages. */
const NO_RETAINED = 2;

/**
 * Puts a suspended subscription into effect again if the rights allow it now. It is ordered like a SUBSCRIBE,
 * so it does nothing if an earlier packet of the client has removed or replaced the subscription.
 */
export class Reinstating extends Subscribing {
  private readonly subscription: Subscription;

  constructor(session: Session, subscription: Subscription) {
    const { filter, qos, noLocal, retainAsPublished, ids } = subscription;
    const request = { filter, qos, noLocal, retainAsPublished, retainHandling: NO_RETAINED };
    super(session, packetOf([request], ids?.[0] ?? 0), 0);
    this.subscription = subscription;
    this.onFinished = () => undefined;
  }

  protected override hasDeclined(): boolean {
    return this.subscription.declinesRetained;
  }

  protected override handlePart(start: number, end: number): void {
    const { session, subscription } = this;
    const [isDecided = true] = this.decided;
    const [takesJobs = true] = this.takesJobs;
    const filter = parseFilter(subscription.filter, session.io.topicLimits) as Filter;
    const isSuspended = session.readAcl!.suspended!.get(subscription.filter) === subscription;
    if (isSuspended && isDecided && takesJobs && isAllowed(session, filter, subscription.qos))
      return super.handlePart(start, end);
    this.codes.push(REASON.notAuthorized);
    this.proceed();
  }
}
