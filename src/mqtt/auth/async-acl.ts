import type { Action, Identity } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import type { PublishView } from '../codec/publish-view.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import type { Topic } from '../tenant.js';

/** `Authorizer.decide`, which may take its time, and `Observer.published`: what a PUBLISH of other brokers never meets. */

/** What the authorizer decides about a topic or filter; true where it decides nothing. */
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

/** The same about filters as a client gives them. Those that are none are let through, to be refused as such. */
export function decideFilters(
  shard: Shard,
  identity: Identity,
  requests: readonly { readonly filter: string; readonly qos: number }[],
): readonly boolean[] | Promise<readonly boolean[]> {
  if (!shard.decides) return [];
  const answers = requests.map(({ filter: text, qos }) => {
    const parsed = parseFilter(text, shard.topicLimits);
    return parsed.kind === 'invalid' || decide(shard, identity, 'subscribe', parsed.filter, qos);
  });
  const isOpen = answers.some(answer => typeof answer !== 'boolean');
  return isOpen ? Promise.all(answers) : (answers as boolean[]);
}

/** Goes on with the answer: now if it is there, else in a turn of its own. */
export function whenDecided<T>(shard: Shard, answer: T | Promise<T>, goOn: (answer: T) => void): void {
  if (!(answer instanceof Promise)) return goOn(answer);
  answer.then(decided => {
    shard.beginTurn();
    goOn(decided);
    shard.endTurn();
  });
}

export function tellPublished({ shard, identity }: Session, view: PublishView, topic: Topic): void {
  const { buffer, payloadStart, payloadEnd, qos, retain } = view;
  const payload = buffer.subarray(payloadStart, payloadEnd);
  shard.observer!.published?.(identity, topic.name, payload, qos, retain === 1);
}
