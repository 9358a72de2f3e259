/** Finds out in an mqtt thread what a chain would do, before it is stored. */
import { identityAfterReload } from '../../auth/auth.js';
import type { Auth } from '../../auth/io/open-auth.js';
import type { Config } from '../../config/config.js';
import type { ThreadContext } from '../../control/worker.js';
import { joinLogin } from '../../plugin/login-name.js';
import {
  type Action,
  type Authorizer,
  type AuthRequest,
  type Identity,
  UnavailableError,
} from '../../plugin/plugin.js';
import type { ClientCounts, TrialClient, Verdict } from './thread-messages.js';

const CLIENTS_PER_TURN = 5_000;
const QOS = 1;

/**
 * Counts the clients that would have to log in again, and those of them that no link could admit. The broker keeps no
 * passwords, so it cannot tell whether the others would succeed.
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
