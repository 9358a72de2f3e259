import type { Log } from '../../../common/base/env.js';
import { type Action, type Identity, UnavailableError } from '../../../common/plugin/plugin.js';
import { parseFilter } from '../../../common/topic/topic.js';
import type { Access } from '../../auth/auth.js';
import { REASON } from '../../codec/codec.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import type { Turns } from '../thread/turns.js';

/** Calls the optional hooks `Authorizer.decide` and `Authorizer.confirm`, which may be asynchronous. */

/** Null refuses the action because a server has not answered, which does not mean that the client lacks the right. */
export type Decision = boolean | null;

/** The reason that a client is given for a null decision. */
export const UNDECIDED = 'the rights cannot be checked now';

/** The parts of a connection that a question to its authorizer needs. */
interface AuthContext {
  readonly access: Pick<Access, 'authorizer'>;
  readonly io: Pick<Io, 'log'>;
}

/**
 * Returns the authorizer's decision on a topic or filter, or true if it has no `decide` hook. An error is a refusal.
 */
export function decide(
  { access: { authorizer }, io }: AuthContext,
  identity: Identity,
  action: Action,
  topic: string,
  qos: number,
  retain = false,
): Decision | Promise<Decision> {
  return decisionOf(io.log, () => authorizer.decide?.(identity, action, topic, qos, retain) ?? true);
}

/** Like `decide`, for a subscription that the client already has. False means that it may deliver nothing. */
export function confirm(
  context: AuthContext,
  identity: Identity,
  filter: string,
  qos: number,
): Decision | Promise<Decision> {
  const { authorizer } = context.access;
  if (authorizer.confirm === undefined) return decide(context, identity, 'subscribe', filter, qos);
  return decisionOf(context.io.log, () => authorizer.confirm!(identity, filter, qos));
}

function decisionOf(log: Log, callHook: () => boolean | Promise<boolean>): Decision | Promise<Decision> {
  const refuse = (error: unknown) => {
    if (error instanceof UnavailableError) return null;
    log.error({ err: error }, 'the authorizer failed');
    return false;
  };
  try {
    const response = callHook();
    return typeof response === 'boolean' ? response : response.catch(refuse);
  } catch (error) {
    return refuse(error);
  }
}

/**
 * Returns the authorizer's decision on each filter, which is either requested or already in the session. Invalid filters
 * pass, because the caller refuses them as invalid.
 */
export function decideFilters(
  connection: Connection,
  identity: Identity,
  requests: readonly { readonly filter: string; readonly qos: number }[],
  kind: 'requested' | 'existing',
): readonly Decision[] | Promise<readonly Decision[]> {
  const { io, access, policy } = connection;
  if (!access.hasAsyncAcl) return [];
  const responses = requests.map(({ filter: text, qos }) => {
    const parsed = parseFilter(text, io.topicLimits);
    if (parsed.kind === 'invalid') return true;
    return kind === 'existing'
      ? confirm(connection, identity, parsed.filter, qos)
      : decide(connection, identity, 'subscribe', parsed.filter, Math.min(qos, policy.limits.qosMax));
  });
  return allDecided(responses);
}

/** Returns the decisions at once, unless one of them is still open. */
export function allDecided(
  responses: readonly (Decision | Promise<Decision>)[],
): readonly Decision[] | Promise<readonly Decision[]> {
  const isOpen = responses.some(response => response instanceof Promise);
  return isOpen ? Promise.all(responses) : (responses as Decision[]);
}

/** Disconnects a client whose messages can be neither sent nor dropped, because a server has not answered. */
export function failUndecided(connection: Connection): void {
  connection.fail(REASON.implementationSpecificError, '4.13', UNDECIDED);
}

/**
 * Calls `proceed` with the response: at once if it is available, otherwise in a turn of its own when the promise
 * resolves.
 */
export function whenDecided<T>(turns: Turns, response: T | Promise<T>, proceed: (response: T) => void): void {
  if (!(response instanceof Promise)) return proceed(response);
  response.then(decided => {
    turns.beginTurn();
    turns.input.handle(response, () => proceed(decided));
    turns.endTurn();
  });
}
