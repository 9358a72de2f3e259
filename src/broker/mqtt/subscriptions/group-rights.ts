/**
 * The member of a shared group takes messages away from the others, so the right to read them may not suffice. A `deny`
 * rule can keep a client out of any group, and the worker of a queue needs a permission of its own.
 */
import { workerRightsText } from '../../../common/clients/words.js';
import { groupKey, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import { type Decision, decide } from '../auth/async-acl.js';
import type { Session } from '../session/session.js';
import { QUEUE_PREFIX, queueOfGroup, type SharedFilter } from './queue-subscriptions.js';

/** The right to publish jobs is checked for this QoS. */
export const JOB_QOS = 1;

/** Names the `deny` rule that matches one of the ways to write a shared subscription, if there is one. */
export function groupDenialOf(session: Session, shared: SharedFilter, qos: number): string | undefined {
  const { connection, identity } = session;
  const { authorizer } = connection.access;
  if (authorizer.denialOfGroup === undefined) return undefined;
  const { group, ordered, filter } = shared;
  const texts = [groupKey(group, false, filter)];
  if (ordered) texts.push(groupKey(group, true, filter));
  if (queueOfGroup(session, shared) !== undefined)
    texts.push(QUEUE_PREFIX + group, `${QUEUE_PREFIX}${group}/${filter}`);
  return texts.map(text => authorizer.denialOfGroup!(identity, text, qos)).find(rule => rule !== undefined);
}

/**
 * Decides whether a subscription may take jobs. Its client must be allowed to subscribe to `$queue/NAME`, or to publish to
 * the queue's whole filter. The result is true for a subscription that joins no queue.
 */
export function decideJobs(session: Session, text: string, qos: number): Decision | Promise<Decision> {
  const { connection, identity } = session;
  const queue = connection.access.permitsAll ? undefined : queueOf(session, text);
  if (queue === undefined) return true;
  const { authorizer } = connection.access;
  const short = QUEUE_PREFIX + queue.name;
  // A chain answers `maySubscribe` from the response that `decide` has fetched.
  return after(decide(connection, identity, 'subscribe', short, qos), byRule => {
    if (byRule && authorizer.maySubscribe(identity, short, qos)) return true;
    const byPublishing =
      authorizer.mayPublish(identity, queue.filter, JOB_QOS, false) &&
      decide(connection, identity, 'publish', queue.filter, JOB_QOS);
    return after(byPublishing, decision => (decision === false && byRule === null ? null : decision));
  });
}

/** Names the rule that a subscription lacks after `decideJobs` has refused it. The text follows the word "because". */
export function missingJobRule(session: Session, text: string): string | undefined {
  const queue = queueOf(session, text);
  return queue && workerRightsText(queue);
}

function queueOf(session: Session, text: string): { name: string; filter: string } | undefined {
  if (!text.startsWith('$share/')) return undefined;
  const parsed = parseFilter(text, PROTOCOL_TOPIC_LIMITS);
  if (parsed.kind !== 'shared') return undefined;
  const filter = queueOfGroup(session, parsed);
  return filter === undefined ? undefined : { name: parsed.group, filter };
}

function after(
  first: Decision | Promise<Decision>,
  next: (decision: Decision) => Decision | Promise<Decision>,
): Decision | Promise<Decision> {
  return first instanceof Promise ? first.then(next) : next(first);
}
