/**
 * Finds the clients of an mqtt thread that a tenant would lock out by denying the topics that no rule allows, and applies the
 * denials for all tenants to dead letters.
 */
import { identityAfterReload } from '../../auth/auth.js';
import { StoredRules } from '../../auth/chain/stored-rules.js';
import { NAMES_MAX } from '../../control/finding.js';
import { type ThreadContext, type ThreadFeature, threadMessage } from '../../control/worker.js';
import type { Subscription } from '../../mqtt/message/subscription.js';
import type { Session } from '../../mqtt/session/session.js';
import { JOB_QOS } from '../../mqtt/subscriptions/group-rights.js';
import { QUEUE_PREFIX, queueOfGroup } from '../../mqtt/subscriptions/queue-subscriptions.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import type { Action, Identity } from '../../plugin/plugin.js';
import { RULE_LIST } from '../../records/access.js';
import { readRecord } from '../../records/records.js';

export interface LockOutTrial {
  /** The tenant that would begin to deny unmatched topics, or `ALL_TENANTS`. */
  readonly tenant: string;
  /** The texts of all rule lists that would apply there. A later list replaces an earlier one of its subject. */
  readonly lists: readonly string[];
}

export interface LockOuts {
  /** False if every listener has a source of rights, so that nothing would change. */
  readonly isAffected: boolean;
  readonly count: number;
  /** The first few of the clients, as `nameIn` calls them. */
  readonly clientIds: readonly string[];
}

export const FIND_LOCK_OUTS = threadMessage<LockOutTrial, LockOuts>('find-lock-outs');

const CLIENTS_PER_TURN = 1_000;
const ACTIONS = ['publish', 'subscribe'] as const;
const QOS_LEVELS = [0, 1, 2];

/** Names a client within a tenant, or among all tenants. */
export function nameIn(scope: string, { tenant, clientId }: Pick<Identity, 'tenant' | 'clientId'>): string {
  return scope === ALL_TENANTS ? `${clientId} of the tenant ${tenant}` : clientId;
}

export const accessInThread: ThreadFeature = context => {
  context.main.on(FIND_LOCK_OUTS, trial => findLockOuts(context, trial));
  context.shard.hooks.deniesTenant = (tenant, action, topic) =>
    context.auth.stored.rules.deniesTenant(tenant, { action, topic });
};

async function findLockOuts(
  { shard, main, auth }: ThreadContext,
  { tenant, lists }: LockOutTrial,
): Promise<LockOuts> {
  const isAffected = [...auth.byListener.values()].some(hooks => hooks.hasOnlyStoredRules);
  if (!isAffected) return { isAffected, count: 0, clientIds: [] };
  const rules = new StoredRules();
  // A subscription that a denial overlaps still delivers its other topics, so only the permissions are of interest.
  for (const list of lists.flatMap(text => readRecord(RULE_LIST, text) ?? []))
    rules.set(
      list,
      list.rules.filter(({ permission }) => permission === 'allow'),
    );
  const isConcerned = (one: string) =>
    tenant === ALL_TENANTS ? !auth.stored.rules.deniesUnmatched(one) : one === tenant;
  const clientIds: string[] = [];
  let checked = 0;
  for (const { session, access, socket } of [...shard.server.connections.all()]) {
    const { hooks } = access.versions;
    if (session === null || session.ended || !isConcerned(session.identity.tenant)) continue;
    if (!hooks.hasOnlyStoredRules || socket.bridge || socket.isProgram) continue;
    // Placeholders need a grant, which a client has only while its listener has a chain.
    const peer = { remoteAddress: socket.remoteAddress, commonName: socket.certificate?.commonName ?? '' };
    const identity = identityAfterReload(session.identity, peer, hooks, hooks) ?? session.identity;
    if (isLockedOut(session, identity, rules)) clientIds.push(nameIn(tenant, identity));
    if (++checked % CLIENTS_PER_TURN === 0) await main.ownTurn();
  }
  return { isAffected, count: clientIds.length, clientIds: clientIds.slice(0, NAMES_MAX) };
}

/** A client is locked out if no rule allows it anything, or if none allows a topic that it is known to use. */
function isLockedOut(session: Session, identity: Identity, rules: StoredRules): boolean {
  // A login that has rules of its own is already denied everything else.
  if (identity.grant?.isSuperuser || identity.grant?.rules !== undefined) return false;
  const requestOf = (action: Action, topic: string, qos: number, retain = false) => ({
    identity,
    action,
    topic,
    qos,
    retain,
  });
  const isUnmatched = (...use: Parameters<typeof requestOf>) => rules.check(requestOf(...use)) === 'pass';
  const isRefused = ({ filter, group, qos }: Subscription) => {
    const jobs = group && queueOfGroup(session, group);
    if (!jobs) return isUnmatched('subscribe', group?.filter ?? filter, qos);
    const lacksRule = isUnmatched('subscribe', QUEUE_PREFIX + group.group, qos);
    return (
      isUnmatched('subscribe', group.filter, qos) || (lacksRule && isUnmatched('publish', jobs, JOB_QOS))
    );
  };
  const { will, subscriptions } = session;
  const published = session.published?.last?.topicBytes.toString();
  return (
    !ACTIONS.some(action => QOS_LEVELS.some(qos => rules.allowsPart(requestOf(action, '#', qos)))) ||
    (will !== null && isUnmatched('publish', will.topic, will.qos, will.retain)) ||
    (published !== undefined && QOS_LEVELS.every(qos => isUnmatched('publish', published, qos))) ||
    subscriptions.where(isRefused).length > 0
  );
}
