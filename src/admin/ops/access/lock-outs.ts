import { intersects } from '../../../broker/auth/acl.js';
import { deniesUnmatched, RULE_LIST, type RuleList, ruleListId } from '../../../broker/records/access.js';
import type { RecordChange, Records } from '../../../broker/records/records.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { counted } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { TopicRule } from '../../../common/plugin/plugin.js';
import { type Effect, namesText } from '../../control/consequences.js';
import type { FeatureContext } from '../../control/control.js';
import { list } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import { type Change, ofTenant, recordKeyOf } from '../../control/setting.js';
import { clientsFeature } from '../clients/feature.js';
import { walk } from '../clients/walk.js';
import { devicesFeature } from '../devices/feature.js';
import { recordsFeature } from '../records/feature.js';
import {
  addedRules,
  isDenial,
  liftedDenials,
  listsWith,
  widestFilter,
  withdrawnPermissions,
} from './rule-differences.js';
import { findSleeper } from './sleepers.js';
import { type LockOuts, type LockOutTrial, nameIn } from './thread.js';

type ListChange = Change<RuleList>;

/** The ways in which clients may lose topics. A tenant may be `ALL_TENANTS`. */
interface Narrowing {
  readonly scopes: readonly string[];
  /** The tenants that begin to deny unmatched topics. */
  readonly beginning: readonly string[];
  /** The changed lists, with only the permissions that they lose, or the denials that they gain. */
  readonly withdrawn: readonly RuleList[];
  readonly denied: readonly RuleList[];
}

export async function forecastRules(
  context: FeatureContext,
  askNodes: (trial: LockOutTrial) => Promise<Responses<readonly LockOuts[]>>,
  changes: readonly Change[],
  isThorough: boolean,
): Promise<Effect[]> {
  const { records } = context.use(recordsFeature);
  const lists = changes.filter(({ setting }) => setting.record === RULE_LIST) as ListChange[];
  const marks = changes.filter(({ setting }) => setting.record !== RULE_LIST);
  const marked = marks.flatMap(({ tenant, after }) =>
    after && !deniesUnmatched(records, tenant) ? tenant : [],
  );
  if (!isThorough && marked.length === 0) return [];
  const lifted = [
    ...liftedDenials(records, lists),
    ...marks.filter(one => one.before && !one.after).map(openingOf),
  ];
  const withOnly = (rulesOf: (one: ListChange) => RuleList['rules']) =>
    lists
      .map(one => ({ ...(one.after ?? one.before)!, rules: rulesOf(one) }))
      .filter(({ rules }) => rules.length > 0);
  const [lost, denied] = [withOnly(withdrawnPermissions), withOnly(one => addedRules(one).filter(isDenial))];
  const scopes = [...new Set([...marked, ...[...lost, ...denied].map(({ tenant }) => tenant)])].sort();
  if (scopes.length === 0) return lifted;

  const { responses, missing } = await askNodes({
    scopes,
    changes: changes.map((one): RecordChange => [recordKeyOf(one), JSON.stringify(one.after)]),
    denials: denied,
  });
  const ofThreads = responses.flatMap(({ value }) => value);
  const roles = new Set(ofThreads.length === 0 ? ['alone'] : ofThreads.flatMap(one => one.roles));
  const decides = (tenant: string) =>
    roles.has('source') || (roles.has('alone') && deniesUnmatched(records, tenant));
  const beginning = roles.has('alone') ? marked : [];
  const withdrawn = lost.filter(
    ({ tenant }) => decides(tenant) || (tenant === ALL_TENANTS && roles.has('alone')),
  );
  const count = ofThreads.reduce((sum, thread) => sum + thread.count, 0);
  const examples = ofThreads.flatMap(({ clientIds }) => clientIds);
  const found = Object.entries({
    connectedClients:
      count > 0 && `That would lock out ${counted(count, 'connected client')}${namesText({ examples })}.`,
    ...(roles.size > 0 && (await absentLockOuts(context, lists, { scopes, beginning, withdrawn, denied }))),
    uncheckedClients: missing.length > 0 && `The clients of ${list(missing)} could not be checked.`,
  }).filter(([, text]) => text);
  const needsForce = beginning.length > 0;
  const who = beginning.includes(ALL_TENANTS) ? 'Each tenant' : `The tenant ${list(beginning)}`;
  const lockOuts = found.map(
    ([what, text], at): Effect => ({
      kind: 'locks-out',
      what,
      subject: scopes.join('/'),
      text: `${needsForce && at === 0 ? `${who} would begin to deny every topic that no rule allows. ` : ''}${text}`,
      needsForce,
      // An operator who only adds denials means to lock clients out.
      ...(marked.length + lost.length === 0 && { isStated: true }),
      ...(what === 'connectedClients' && { count, examples }),
    }),
  );
  const losing = new Set(withdrawn.map(({ tenant }) => tenant).filter(decides));
  return [...closedTenants(records, lists, losing), ...lockOuts, ...lifted];
}

function openingOf({ tenant, title }: Change): Effect {
  const text = `Every client${ofTenant(tenant)} may then use the topics that no rule matches.`;
  return { kind: 'lifts', what: 'unmatchedTopics', subject: title, text };
}

/** Finds the scopes that lose their last allow rule. */
function closedTenants(
  records: Records,
  lists: readonly ListChange[],
  losing: ReadonlySet<string>,
): Effect[] {
  const replaced = new Set(lists.map(({ setting, ...key }) => setting.idOf(key)));
  const allowing = new Set(
    lists.flatMap(({ tenant, after }) => (after?.rules.every(isDenial) === false ? tenant : [])),
  );
  const allows = (scope: string) =>
    allowing.has(scope) ||
    listsWith(records, 'allow', `${scope}/`).some(one => !replaced.has(ruleListId(one)));
  return [...losing]
    .filter(scope => !allows(scope) && !allows(ALL_TENANTS))
    .map(scope => {
      const where =
        scope === ALL_TENANTS
          ? ' in each tenant without allow rules of its own, also in later ones'
          : ofTenant(scope);
      const text = `No allow rule remains, so the stored rules let no client publish or subscribe${where}.`;
      return { kind: 'locks-out', what: 'allClients', subject: scope, text };
    });
}

/** Returns a function that tests the rules of these lists that may apply to a client. Without `user`, that is any user. */
function testerOf(lists: readonly RuleList[]) {
  const byId = Map.groupBy(lists, ruleListId);
  const ofUsers = Map.groupBy(
    lists.filter(({ kind }) => kind === 'user'),
    ({ tenant }) => tenant,
  );
  return (test: (rule: TopicRule) => boolean, { tenant, clientId }: ClientKey, user?: string) =>
    [tenant, ALL_TENANTS]
      .flatMap(scope => [
        byId.get(`${scope}/all/`),
        byId.get(`${scope}/client/${clientId}`),
        user === undefined ? ofUsers.get(scope) : byId.get(`${scope}/user/${user}`),
      ])
      .some(own => own?.some(({ rules }) => rules.some(test)));
}

/** An absent client has no login by which it could be judged. No rules apply to the broker's own sessions. */
async function absentLockOuts(
  { use }: FeatureContext,
  lists: readonly ListChange[],
  { scopes, beginning, withdrawn, denied }: Narrowing,
) {
  const [{ records }, { clients }] = [use(recordsFeature), use(clientsFeature)];
  const marked = new Set(beginning);
  const begins = (tenant: string) =>
    (marked.has(tenant) || marked.has(ALL_TENANTS)) && !deniesUnmatched(records, tenant);
  const [narrows, withdraws] = [testerOf([...withdrawn, ...denied]), testerOf(withdrawn)];
  const scope = scopes.length === 1 ? scopes[0]! : ALL_TENANTS;
  let absent: string | undefined;
  const isComplete = await walk(
    async page =>
      absent ? { items: [], missing: [] } : clients.subscriptions({ ...page, tenant: scope || undefined }),
    one => {
      if (absent || one.connected || one.clientId.startsWith(BRIDGE_ID_PREFIX)) return;
      const filter = one.filter.split('/').slice(one.group === undefined ? 0 : 2);
      const isNarrowed = narrows(
        rule => rule.action !== 'publish' && intersects(widestFilter(rule), filter),
        one,
      );
      if (isNarrowed || begins(one.tenant)) absent = nameIn(scopes, one);
    },
  );
  const changed = Map.groupBy(lists, ({ tenant }) => tenant);
  const listsOf = (tenant: string) => [
    ...records.list(RULE_LIST, `${tenant}/`),
    ...(changed.get(tenant) ?? []).map(({ before, after }) => after ?? { ...before!, rules: [] }),
  ];
  const loses = (client: ClientKey, user?: string) =>
    withdraws(({ action }) => action !== 'subscribe', client, user);
  const sleeper =
    beginning.length + withdrawn.length > 0 &&
    (await findSleeper(await use(devicesFeature).survey(), { scope, listsOf, begins, loses }));
  return {
    absentClients: absent
      ? `Absent clients such as ${absent} cannot be checked, and lose the queued messages that the rules deny them.`
      : !isComplete && 'Not all absent clients could be checked.',
    absentPublishers:
      sleeper &&
      `Absent publishers such as ${nameIn(scopes, sleeper)} cannot be checked, and lose the messages that no rule allows them.`,
  };
}
