import type { Action, Identity } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import type { PublishView } from '../codec/publish-view.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import type { Topic } from '../tenant.js';

/** Calls the optional hooks `Authorizer.decide`, which may be asynchronous, and `Observer.published`. */

/**
 * Returns the authorizer's decision on a topic or filter, or true if it has no `decide` hook. An error is a refusal.
 */
export function decide(
  { authorizer, log }: Shard,
  identity: Identity,
  action: Action,
  topic: string,
  qos: number,
): boolean | Promise<boolean> {
  const refuse = (error: unknown) => {
    log.error({ err: error }, 'the authorizer failed');
    return false;
  };
  try {
    const answer = authorizer.decide?.(identity, action, topic, qos) ?? true;
    return typeof answer === 'boolean' ? answer : answer.catch(refuse);
  } catch (error) {
    return refuse(error);
  }
}

/**
 * Returns the authorizer's decision on each filter. Invalid filters pass, because the caller refuses them as invalid.
 */
export function decideFilters(
  shard: Shard,
  identity: Identity,
  requests: readonly { readonly filter: string; readonly qos: number }[],
): readonly boolean[] | Promise<readonly boolean[]> {
  if (!shard.hasAsyncAcl) return [];
  const answers = requests.map(({ filter: text, qos }) => {
    const parsed = parseFilter(text, shard.topicLimits);
    return parsed.kind === 'invalid' || decide(shard, identity, 'subscribe', parsed.filter, qos);
  });
  const isOpen = answers.some(answer => typeof answer !== 'boolean');
  return isOpen ? Promise.all(answers) : (answers as boolean[]);
}

/**
 * Calls `proceed` with the answer: at once if it is available, otherwise in a turn of its own when the promise
 * resolves.
 */
export function whenDecided<T>(shard: Shard, answer: T | Promise<T>, proceed: (answer: T) => void): void {
  if (!(answer instanceof Promise)) return proceed(answer);
  answer.then(decided => {
    shard.beginTurn();
    proceed(decided);
    shard.endTurn();
  });
}

export function notifyPublished({ shard, identity }: Session, view: PublishView, topic: Topic): void {
  const { buffer, payloadStart, payloadEnd, qos, retain } = view;
  const payload = buffer.subarray(payloadStart, payloadEnd);
  shard.observer!.published?.(identity, topic.name, payload, qos, retain === 1);
}
