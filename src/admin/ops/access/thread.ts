/** Finds the clients of an mqtt thread that other rules would lock out, and applies the denials for all tenants to dead letters. */
import { identityAfterReload } from '../../../broker/auth/auth.js';
import { StoredRules } from '../../../broker/auth/chain/stored-rules.js';
import type { Session } from '../../../broker/mqtt/session/session.js';
import { JOB_QOS } from '../../../broker/mqtt/subscriptions/group-rights.js';
import { QUEUE_PREFIX, queueOfGroup } from '../../../broker/mqtt/subscriptions/queue-subscriptions.js';
import { applyAccess, type RuleList } from '../../../broker/records/access.js';
import type { RecordChange } from '../../../broker/records/records.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { Action, Identity, TopicRule } from '../../../common/plugin/plugin.js';
import { NAMES_MAX } from '../../control/finding.js';
import { type ThreadContext, type ThreadFeature, threadMessage } from '../../control/worker.js';

export interface LockOutTrial {
  /** The tenants whose rules change. `ALL_TENANTS` may be among them. */
  readonly scopes: readonly string[];
  readonly changes: readonly RecordChange[];
  /** The changed lists, with only the denials that are new. */
  readonly denials: readonly RuleList[];
}

/** The stored rules of a listener decide alone, are a source of its chain, or only deny. */
export type RuleRole = 'alone' | 'source' | 'denials';

export interface LockOuts {
  readonly roles: readonly RuleRole[];
  readonly count: number;
  /** The first few of the clients, as `nameIn` calls them. */
  readonly clientIds: readonly string[];
}

/** `roles` lacks the listeners to which no stored rule applies. */
type ThreadTrial = LockOutTrial & { readonly roles: ReadonlyMap<string, RuleRole> };

export const FIND_LOCK_OUTS = threadMessage<ThreadTrial, LockOuts>('find-lock-outs');

const CLIENTS_PER_TURN = 1_000;
const ACTIONS = ['publish', 'subscribe'] as const;
const QOS_LEVELS = [0, 1, 2];

/** Names a client within one tenant, or among several. */
export function nameIn(
  scopes: readonly string[],
  { tenant, clientId }: Pick<Identity, 'tenant' | 'clientId'>,
): string {
  return scopes.length === 1 && scopes[0] === tenant ? clientId : `${clientId} of the tenant ${tenant}`;
}

export const accessInThread: ThreadFeature = context => {
  context.main.on(FIND_LOCK_OUTS, trial => findLockOuts(context, trial));
  context.shard.hooks.deniesTenant = (tenant, action, topic) =>
    context.auth.stored.rules.deniesTenant(tenant, { action, topic });
};

async function findLockOuts({ shard, main, auth }: ThreadContext, trial: ThreadTrial): Promise<LockOuts> {
  const { scopes } = trial;
  const roleOf = (listener: string) =>
    auth.byListener.get(listener)?.hasOnlyStoredRules ? 'alone' : trial.roles.get(listener);
  const [before, after, denials] = [auth.stored.rules, auth.stored.rules.copyOf(scopes), new StoredRules()];
  // JSON has turned the text of a deleted record into null.
  applyAccess(
    { rules: after },
    trial.changes.map(([key, text]) => [key, text ?? undefined]),
  );
  for (const list of trial.denials) denials.set(list, list.rules);
  // A subscription that a denial overlaps still delivers its other topics, so the permissions are compared by themselves.
  const isPermission = ({ permission }: TopicRule) => permission === 'allow';
  const permissions = [before, after].map(rules => rules.copyOf(scopes, isPermission));
  const concerned = new Set(scopes);
  const clientIds: string[] = [];
  let checked = 0;
  for (const { session, access, socket } of [...shard.server.connections.all()]) {
    const role = roleOf(access.name);
    if (session === null || session.ended || role === undefined || socket.bridge || socket.isProgram)
      continue;
    if (!concerned.has(session.identity.tenant) && !concerned.has(ALL_TENANTS)) continue;
    // Placeholders need a grant, which a client has only while its listener has a chain.
    const { hooks } = access.versions;
    const peer = { remoteAddress: socket.remoteAddress, commonName: socket.certificate?.commonName ?? '' };
    const identity = identityAfterReload(session.identity, peer, hooks, hooks) ?? session.identity;
    const [old, next] = permissions.map(rules => permittedUses(session, identity, rules, role)) as [
      boolean[],
      boolean[],
    ];
    const isDenied = (rules: StoredRules, use: Use) => rules.check(requestOf(identity, ...use)) === 'deny';
    const open = usesOf(
      session,
      (...use) => !isDenied(after, use) || (isDenied(before, use) && !isDenied(denials, use)),
    );
    const isLockedOut = open.includes(false) || old.some((was, at) => was && !next[at]);
    if (isLockedOut && !identity.grant?.isSuperuser) clientIds.push(nameIn(scopes, identity));
    if (++checked % CLIENTS_PER_TURN === 0) await main.ownTurn();
  }
  const roles = [...auth.byListener.keys()].flatMap(name => roleOf(name) ?? []);
  return { roles, count: clientIds.length, clientIds: clientIds.slice(0, NAMES_MAX) };
}

type Use = [action: Action, topic: string, qos: number, retain?: boolean];

function requestOf(identity: Identity, ...[action, topic, qos, retain = false]: Use) {
  return { identity, action, topic, qos, retain };
}

/** Says whether a client is allowed anything at all, and then each of its uses. */
function permittedUses(session: Session, identity: Identity, rules: StoredRules, role: RuleRole): boolean[] {
  // A login that has rules of its own is already denied everything else.
  const isOpen =
    role === 'denials' ||
    (role === 'alone' && (identity.grant?.rules !== undefined || !rules.deniesUnmatched(identity.tenant)));
  return [
    isOpen ||
      ACTIONS.some(action => QOS_LEVELS.some(qos => rules.allowsPart(requestOf(identity, action, '#', qos)))),
    ...usesOf(session, (...use) => isOpen || rules.check(requestOf(identity, ...use)) === 'allow'),
  ];
}

/** Says whether a client may have its will, publish to its last topic, and keep each of its subscriptions. */
function usesOf(session: Session, may: (...use: Use) => boolean): boolean[] {
  const { will, subscriptions } = session;
  const published = session.published?.last?.topicBytes.toString();
  const ofSubscriptions = subscriptions
    .where(() => true)
    .map(({ filter, group, qos }) => {
      const jobs = group && queueOfGroup(session, group);
      const takesJobs =
        !jobs || may('subscribe', QUEUE_PREFIX + group.group, qos) || may('publish', jobs, JOB_QOS);
      return takesJobs && may('subscribe', group?.filter ?? filter, qos);
    });
  return [
    will === null || may('publish', will.topic, will.qos, will.retain),
    published === undefined || QOS_LEVELS.some(qos => may('publish', published, qos)),
    ...ofSubscriptions,
  ];
}
