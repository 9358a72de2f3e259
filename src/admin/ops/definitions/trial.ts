/** Finds out in an mqtt thread what a chain would do, before it is stored. */

import { identityAfterReload } from '../../../broker/auth/auth.js';
import type { Auth } from '../../../broker/auth/io/open-auth.js';
import type { Config } from '../../../broker/config/config.js';
import { confirm } from '../../../broker/mqtt/auth/async-acl.js';
import { withCertificateRights } from '../../../broker/mqtt/connection/certificate-rights.js';
import { within } from '../../../common/base/io/timeout.js';
import { joinLogin } from '../../../common/plugin/login-name.js';
import {
  type Action,
  type Authorizer,
  type AuthRequest,
  type Identity,
  UnavailableError,
} from '../../../common/plugin/plugin.js';
import type { ThreadContext } from '../../control/worker.js';
import type { TrialFailure } from './thread-messages.js';
import type { ClientCounts, SubscriptionCounts, TrialClient, Verdict } from './trial-schemas.js';

const CLIENTS_PER_TURN = 5_000;
const QOS = 1;
/** A forecast has this many questions to a server under way, and ends after this time. */
const QUESTIONS_MAX = 4;
const FORECAST_MS_MAX = 5_000;
const SUBSCRIPTIONS_PER_TURN = 1_000;

/**
 * Counts the clients that would have to log in again, and those of them that no source could admit. The
 * broker keeps no passwords, so it cannot tell whether the others would succeed.
 */
export async function countClients(
  { shard, main }: ThreadContext,
  auth: Auth,
  config: Config,
): Promise<ClientCounts> {
  const counts = { connected: 0, disconnected: 0, refused: 0 };
  for (const { session, access, socket } of [...shard.server.connections.all()]) {
    const hooks = auth.byListener.get(access.name);
    if (session === null || session.ended || hooks === undefined || socket.bridge) continue;
    const { identity } = session;
    const peer = { remoteAddress: socket.remoteAddress, commonName: socket.certificate?.commonName ?? '' };
    if (identityAfterReload(identity, peer, access.versions.hooks, hooks) === undefined) {
      counts.disconnected++;
      if (!mayAdmit(config, auth, identity, peer.commonName)) counts.refused++;
    }
    if (++counts.connected % CLIENTS_PER_TURN === 0) await main.ownTurn();
  }
  return counts;
}

function mayAdmit(
  { auth }: Config,
  { stored }: Auth,
  { tenant, user, clientId }: Identity,
  commonName: string,
): boolean {
  if (commonName !== '' && auth.certificateLogin === 'always') return true;
  return auth.login.some(({ kind }) => {
    if (kind === 'certificate') return commonName !== '';
    if (kind !== 'users') return true;
    return [user, joinLogin(tenant, user)].some(username =>
      stored.users!.hasUser(requestOf({ clientId, username })),
    );
  });
}

/** Probes the servers of the named chains. */
export async function checkServers(
  tried: Auth,
  inForce: Auth,
  chains: readonly string[],
): Promise<TrialFailure[]> {
  const probes = Array.from(tried.servers, async ([id, { name, server }]) => {
    const failure = chains.some(chain => name.startsWith(`auth.${chain}[`))
      ? await server.probe()
      : undefined;
    if (failure === undefined) return [];
    const isNew = !inForce.servers.has(id);
    const mayStartLater = isNew && failure.isUnreachable && !(await editsWorkingSource(name, tried, inForce));
    return { source: name, reason: failure.reason, isNew, mayStartLater };
  });
  return (await Promise.all(probes)).flat();
}

/** Returns true if the named source replaces one of the same chain and kind whose server works. */
function editsWorkingSource(name: string, tried: Auth, inForce: Auth): Promise<boolean> {
  const withoutPosition = (text: string) => text.replace(/\[\d+]/, '');
  const probes = [...inForce.servers]
    .filter(([id, old]) => !tried.servers.has(id) && withoutPosition(old.name) === withoutPosition(name))
    .map(([, { server }]) => server.probe());
  const isAnyWorking = Promise.all(probes).then(failures => failures.includes(undefined));
  return within(FORECAST_MS_MAX, isAnyWorking, false);
}

/**
 * Counts the subscriptions that the rights would deny. An absent client has no login by which it could be
 * judged.
 */
export async function countSubscriptions(
  { shard, main }: ThreadContext,
  auth: Auth,
): Promise<SubscriptionCounts> {
  const sessions = [...shard.server.connections.all()].flatMap(({ session, access, socket }) => {
    const hooks = auth.byListener.get(access.name);
    const isExempt = session === null || session.ended || hooks === undefined || socket.bridge;
    return isExempt
      ? []
      : {
          session,
          present: access.versions.hooks.authorizer,
          authorizer: withCertificateRights(hooks.authorizer, access.isSparkplugAware),
        };
  });
  const total = sessions.reduce((sum, { session }) => sum + session.subscriptions.size, 0);
  const counts = { checked: 0, denied: 0, queuedMessages: 0, publishers: 0 };
  let isOver = false;
  const work = async (): Promise<void> => {
    let steps = 0;
    for (let next = sessions.pop(); next !== undefined; next = sessions.pop()) {
      const { session, present, authorizer } = next;
      const topic = session.published?.last?.topicBytes.toString();
      const mayPublish = (rights: Authorizer) =>
        topic === undefined || rights.mayPublish(session.identity, topic, QOS, false);
      if (mayPublish(present) && !mayPublish(authorizer)) counts.publishers++;
      const context = { access: { authorizer }, io: session.io };
      let { queuedCount } = session.queue;
      for (const { filter: text, group, qos } of session.subscriptions.where(() => true)) {
        const filter = group?.filter ?? text;
        const decision = await confirm(context, session.identity, filter, qos);
        if (isOver || decision === null) return;
        if (!decision || !authorizer.maySubscribe(session.identity, filter, qos)) {
          counts.denied++;
          counts.queuedMessages += queuedCount;
          queuedCount = 0;
        }
        counts.checked++;
        if (++steps % SUBSCRIPTIONS_PER_TURN === 0) await main.ownTurn();
      }
    }
  };
  const workers = Array.from({ length: QUESTIONS_MAX }, work);
  await within(FORECAST_MS_MAX, Promise.all(workers));
  isOver = true;
  return { ...counts, unchecked: Math.max(0, total - counts.checked) };
}

export async function tryClient(
  { authenticator, authorizer }: Auth,
  client: TrialClient,
): Promise<Verdict[]> {
  const { clientId, topic } = client;
  const decision = await authenticator.authenticate(requestOf(client));
  if (decision.kind !== 'accept') {
    const reason =
      decision.kind === 'refuse'
        ? [decision.reason, decision.detail].filter(Boolean).join('; ')
        : 'the login needs further steps';
    return [{ action: 'connect', isAllowed: false, reason }];
  }
  const { tenant, user, attributes = {}, grant } = decision;
  const identity: Identity = { tenant, user, clientId, attributes, ...(grant && { grant }) };
  const who = user === '' ? 'an anonymous client' : `the user ${JSON.stringify(user)}`;
  const reason = `${grant?.link ?? 'the broker'} admits ${who} of the tenant ${JSON.stringify(tenant)}`;
  const verdicts: Verdict[] = [{ action: 'connect', isAllowed: true, reason }];
  if (topic === undefined) return verdicts;
  if (!/[+#]/.test(topic)) verdicts.push(await tryAction(authorizer, identity, 'publish', topic));
  return [...verdicts, await tryAction(authorizer, identity, 'subscribe', topic)];
}

async function tryAction(
  authorizer: Authorizer,
  identity: Identity,
  action: Action,
  topic: string,
): Promise<Verdict> {
  try {
    const isAllowed =
      ((await authorizer.decide?.(identity, action, topic, QOS, false)) ?? true) &&
      (action === 'publish'
        ? authorizer.mayPublish(identity, topic, QOS, false)
        : authorizer.maySubscribe(identity, topic, QOS));
    if (isAllowed) return { action, isAllowed, reason: `the rights allow it at QoS ${QOS}` };
    return {
      action,
      isAllowed,
      reason: authorizer.explain?.(identity, topic, action, QOS, false) ?? 'no rule allows it',
    };
  } catch (error) {
    if (error instanceof UnavailableError) return { action, isAllowed: false, reason: error.message };
    throw error;
  }
}

function requestOf({ clientId, username, password }: TrialClient): AuthRequest {
  return {
    clientId,
    userName: username,
    password: password === undefined ? undefined : Buffer.from(password),
    protocolVersion: 5,
    transport: 'tcp',
    remoteAddress: '127.0.0.1',
    remotePort: 0,
    certificate: undefined,
    userProperties: [],
    authMethod: undefined,
    authData: undefined,
    established: undefined,
  };
}
