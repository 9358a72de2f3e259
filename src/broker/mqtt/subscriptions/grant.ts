import { ACL_DENIAL, ACL_DENIALS } from '../../../common/base/metrics.js';
import { DENY_RULE } from '../../../common/clients/words.js';
import { OPTION } from '../../../common/contract/subscription.js';
import { type ParsedFilter, parseFilter } from '../../../common/topic/topic.js';
import { REASON, type SubscriptionRequest } from '../../codec/codec.js';
import type { Features } from '../../config/limits.js';
import { AMOUNT } from '../../tenants/tenants.js';
import { type Decision, UNDECIDED } from '../auth/async-acl.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import { groupDenialOf, missingJobRule } from './group-rights.js';
import { mayJoin, readsWholeQueue, type SharedFilter } from './queue-subscriptions.js';

/** Decides whether a session may have a filter, and with which options. */

const JOBS_DENIED = 'the client may not take the jobs of the queue';

/** Returns the options of a granted subscription, apart from its QoS. */
export function flagsOf(
  { isRemoteBridge, connection }: Session,
  request: SubscriptionRequest,
  filter: Filter,
  id: number,
): number {
  const isOrdinary = filter.kind !== 'shared';
  return (
    (request.noLocal || (isRemoteBridge && isOrdinary) ? OPTION.NO_LOCAL : 0) |
    (request.retainAsPublished || isRemoteBridge ? OPTION.RETAIN_AS_PUBLISHED : 0) |
    (id !== 0 && isOrdinary && connection.policy.features.copyPerSubscription ? OPTION.OWN_COPY : 0)
  );
}

/** Returns the reason code for a filter that no session may have, or 0. */
export function unsupported(features: Features, filter: ParsedFilter): number {
  if (filter.kind === 'invalid') return REASON.topicFilterInvalid;
  if (filter.kind === 'shared' && !features.sharedSubscriptions)
    return REASON.sharedSubscriptionsNotSupported;
  return !features.wildcards && /[+#]/.test(filter.filter) ? REASON.wildcardSubscriptionsNotSupported : 0;
}

/** Returns the reason code that refuses a filter, or 0 if the filter is granted. */
export function refusal(
  session: Session,
  request: SubscriptionRequest,
  filter: ParsedFilter,
  id: number,
  isDecided: Decision = true,
  takesJobs: Decision = true,
): number {
  const { counters } = session.io;
  const { features, limits, rules } = session.connection.policy;
  if (filter.kind === 'invalid') return REASON.topicFilterInvalid;
  if (rules.hasFilterLimits) {
    const code = unsupported(features, filter);
    if (code !== 0) return code;
    if (id !== 0 && !features.subscriptionIdentifiers) return REASON.subscriptionIdentifiersNotSupported;
    const isNew = session.subscriptions.get(request.filter) === undefined;
    if (isNew && session.subscriptions.size >= limits.subscriptionsPerSessionMax) return REASON.quotaExceeded;
  }
  const qos = Math.min(request.qos, limits.qosMax);
  const mayRead = isDecided && isAllowed(session, filter, qos);
  if (mayRead && takesJobs) return 0;
  counters.values[ACL_DENIALS + ACL_DENIAL.SUBSCRIBE]! += 1;
  // A worker that lacks both of its rules must learn of both.
  if (mayRead || (takesJobs === false && !denialOf(session, filter, qos)?.startsWith(DENY_RULE)))
    reportJobsDenied(session, request.filter, takesJobs);
  else reportDenied(session, request.filter, filter, qos);
  return REASON.notAuthorized;
}

/** Logs a subscription that the rules do not allow, with the rule that applies. */
export function reportDenied(
  session: Session,
  text: string,
  filter: Filter | SharedFilter,
  qos: number,
): void {
  const { io, connection, tenant } = session;
  io.clientLog.denied(connection, tenant.name, 'subscribe', text, () => denialOf(session, filter, qos));
}

function denialOf(session: Session, filter: Filter | SharedFilter, qos: number): string | undefined {
  return (
    ('group' in filter ? groupDenialOf(session, filter, qos) : undefined) ??
    session.connection.access.authorizer.explain?.(session.identity, filter.filter, 'subscribe', qos)
  );
}

export function reportJobsDenied(session: Session, text: string, decision: Decision): void {
  const { io, connection, tenant } = session;
  const because = () => (decision === null ? UNDECIDED : missingJobRule(session, text));
  io.clientLog.denied(
    connection,
    tenant.name,
    'subscribe',
    text,
    because,
    decision === null ? undefined : JOBS_DENIED,
  );
}

/** Returns whether the rules let a session have a filter. */
export function isAllowed(session: Session, filter: Filter, qos: number): boolean {
  const { authorizer } = session.connection.access;
  if (filter.kind === 'shared' && groupDenialOf(session, filter, qos) !== undefined) return false;
  const takesWider =
    filter.kind === 'shared'
      ? readsWholeQueue(session, filter) && mayJoin(session, filter.group, qos)
      : authorizer.takesWider;
  return takesWider || authorizer.maySubscribe(session.identity, filter.filter, qos);
}

/** Returns whether the tenant's quota of subscriptions allows a filter. The store counts those of stored sessions. */
export function isWithinQuota({ subscriptions, queue, connection }: Session, text: string): boolean {
  if (subscriptions.get(text) !== undefined || !connection.policy.rules.hasQuotas) return true;
  const account = connection.account!;
  return queue.isStored ? account.admitStored(AMOUNT.SUBSCRIPTIONS) : account.admits(AMOUNT.SUBSCRIPTIONS);
}

/** Lets the authorizer forget its decisions on filters that the session no longer has. */
export function pruneDecisions({ io, connection, identity, subscriptions }: Session): void {
  connection.access.authorizer.prune?.(identity, subscriptions.size, () =>
    Array.from(subscriptions.filters(), text => (parseFilter(text, io.topicLimits) as Filter).filter),
  );
}
