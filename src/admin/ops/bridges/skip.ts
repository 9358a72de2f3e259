/** Puts the outcome of `shoalmq bridges skip` into words. */

import { ClientsError } from '../../../common/clients/clients.js';
import { quote } from '../../../common/clients/words.js';
import type { Skipped } from '../../../common/contract/bridges.js';
import type { Responses } from '../../control/nodes.js';

export function noRunner(name: string, exists: boolean, missing: readonly string[]): ClientsError {
  const problem =
    exists || missing.length > 0 ? 'no node that answers runs the bridge' : 'there is no bridge or sink';
  const kind = exists || missing.length > 0 ? 'unavailable' : 'not-found';
  return new ClientsError(kind, `${problem} ${quote(name)}; "shoalmq bridges" lists them with their nodes`);
}

/** A sink that is not durable skips a message in each thread that fails. @throws ClientsError if none was skipped. */
export function skippedTopics(
  name: string,
  { responses, silent }: Responses<Skipped[]>,
): { topics: string[] } {
  const all = responses.flatMap(({ value }) => value);
  const topics = all.filter(({ result }) => result === 'kept').map(({ topic }) => topic);
  if (topics.length > 0) return { topics };
  if (silent.length > 0 || all.some(({ result }) => result === 'interrupted'))
    throw new ClientsError(
      'unavailable',
      `the bridge has not confirmed the request; look at "shoalmq dead-letters list ${name}" before you repeat it`,
    );
  throw new ClientsError(
    'conflict',
    all.length === 0
      ? `no message waits in ${quote(name)}, so there is none to skip`
      : `the message stays, because its dead letter could not be stored; make room with "shoalmq dead-letters delete ${name}"`,
  );
}
