/** Compares lists of rules without any client. In doubt, a permission counts as withdrawn, and a denial as lifted. */
import { intersects } from '../../../broker/auth/acl.js';
import { ruleLine } from '../../../broker/auth/chain/rule-lines.js';
import { RULE_LIST, type RuleList } from '../../../broker/records/access.js';
import { prefixOf, type Records, readRecord } from '../../../broker/records/records.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { TopicRule } from '../../../common/plugin/plugin.js';
import { covers } from '../../../common/topic/topic.js';
import { type Effect, namesText } from '../../control/consequences.js';
import type { Change } from '../../control/setting.js';

const QOS_LEVELS = [0, 1, 2];

export const isDenial = ({ permission }: TopicRule): boolean => permission === 'deny';
/** A tenant chooses its rules, so their comparison must not keep the main thread busy. Beyond this number of pairs, all meet. */
const PAIRS_MAX = 1_000_000;
const filters = new WeakMap<TopicRule, readonly string[]>();

/** Returns the most that a rule can match. A name may be empty or odd, which widens a denial (auth/chain/topic-rules.ts). */
export function widestFilter(rule: TopicRule): readonly string[] {
  return filters.getOrInsertComputed(rule, ({ permission, topic = '#' }) => {
    if (topic.startsWith('eq ')) return topic.slice(3).split('/');
    const levels = topic.split('/').map(level => (level.includes('${') ? undefined : level));
    const first = levels.indexOf(undefined);
    return (permission === 'deny' && first >= 0 ? [...levels.slice(0, first), '#'] : levels).map(
      level => level ?? '+',
    );
  });
}

function meet(one: TopicRule, other: TopicRule): boolean {
  return (
    (one.action === other.action || one.action === 'all' || other.action === 'all') &&
    QOS_LEVELS.some(qos => one.qos?.includes(qos) !== false && other.qos?.includes(qos) !== false) &&
    intersects(widestFilter(one), widestFilter(other))
  );
}

/** Returns whether `wide` matches every request that `narrow` matches. */
function includes(wide: TopicRule, narrow: TopicRule): boolean {
  return (
    (wide.action === 'all' || wide.action === narrow.action) &&
    (narrow.qos ?? QOS_LEVELS).every(qos => wide.qos?.includes(qos) !== false) &&
    (wide.retain ?? narrow.retain) === narrow.retain &&
    (wide.topic === narrow.topic ||
      (covers(widestFilter(wide), widestFilter(narrow)) && widestFilter(wide).join('/') === wide.topic))
  );
}

/** Returns whether a list denies all that `rule` matches, but for the exceptions. */
function deniesWhole(
  rules: readonly TopicRule[],
  rule: TopicRule,
  isException = (_: TopicRule) => false,
): boolean {
  const first = rules.find(one =>
    isDenial(one) ? includes(one, rule) : meet(one, rule) && !isException(one),
  );
  return first !== undefined && isDenial(first);
}

/** Returns the rules of a change that its list did not have before. */
export function addedRules({ before, after }: Change<RuleList>): TopicRule[] {
  const old = new Set(before?.rules.map(ruleLine));
  return (after?.rules ?? []).filter(rule => !old.has(ruleLine(rule)));
}

export function withdrawnPermissions({ before, after }: Change<RuleList>): TopicRule[] {
  const isKept = (rule: TopicRule) => after?.rules.some(one => !isDenial(one) && includes(one, rule));
  return before?.rules.filter(rule => !isDenial(rule) && !isKept(rule)) ?? [];
}

/** Returns the permissions of a tenant's list that the rules for all clients of all tenants deny wholly. */
export function voidPermissions(records: Records, { tenant, rules }: RuleList): TopicRule[] {
  const common = tenant === ALL_TENANTS ? [] : (records.get(RULE_LIST, `${ALL_TENANTS}/all/`)?.rules ?? []);
  return rules.filter(rule => !isDenial(rule) && deniesWhole(common, rule));
}

/** Yields the lists that have a rule with this permission. It searches the texts, because parsing all would take long. */
export function* listsWith(
  records: Records,
  permission: TopicRule['permission'],
  idPrefix = '',
): Generator<RuleList> {
  for (const key of records.keys(prefixOf(RULE_LIST) + idPrefix)) {
    const { text } = records.stored.get(key)!;
    const list = text.includes(`"permission":"${permission}"`) ? readRecord(RULE_LIST, text) : undefined;
    if (list !== undefined) yield list;
  }
}

/** Returns a list without its final `deny all #`. Such a list names what is allowed, so an exception to that rule lifts nothing. */
function withoutFinalDenial(rules: readonly TopicRule[]): readonly TopicRule[] {
  return rules.length > 0 && ruleLine(rules.at(-1)!) === 'deny all #' ? rules.slice(0, -1) : rules;
}

/** Finds the denials that a list loses, and those of the later lists of its tenant that its new permissions override. */
export function liftedDenials(records: Records, changes: readonly Change<RuleList>[]): Effect[] {
  const known = new Map<string, TopicRule[]>();
  const denialsIn = (idPrefix: string) =>
    known.getOrInsertComputed(idPrefix, () => {
      const all = [...listsWith(records, 'deny', idPrefix)].flatMap(({ rules }) =>
        withoutFinalDenial(rules).filter(isDenial),
      );
      return [...new Map(all.map(rule => [ruleLine(rule), rule])).values()];
    });
  return changes.flatMap((change): Effect[] => {
    const { tenant, title, before, after } = change;
    const [old, next] = [before?.rules ?? [], after?.rules ?? []];
    const places = new Map(old.map((rule, at) => [ruleLine(rule), at] as const).reverse());
    const oldPlaces = new Map(next.map(rule => [rule, places.get(ruleLine(rule)) ?? Infinity]));
    const keepsWholeName = after?.wholeNameTenant === (before?.wholeNameTenant ?? after?.wholeNameTenant);
    const keepsFinalDenial = keepsWholeName && withoutFinalDenial(next) !== next;
    const lost = (keepsFinalDenial ? withoutFinalDenial(old) : old).filter(
      (rule, at) =>
        isDenial(rule) && !(keepsWholeName && deniesWhole(next, rule, one => oldPlaces.get(one)! < at)),
    );
    // Each list for all tenants denies by itself, so no other list overrides it.
    const later =
      tenant === ALL_TENANTS ? [] : { client: ['user', 'all'], user: ['all'], all: [] }[after?.kind ?? 'all'];
    const permissions = addedRules(change).filter(rule => !isDenial(rule));
    const others = (permissions.length === 0 ? [] : later).flatMap(kind => denialsIn(`${tenant}/${kind}/`));
    const overridden =
      others.length * next.length > PAIRS_MAX
        ? others
        : others.filter(denial => permissions.some(rule => meet(rule, denial)) && !deniesWhole(next, denial));
    const effect = (what: string, rules: TopicRule[], words: string) => {
      const names = [...new Set(rules.map(ruleLine))];
      return {
        kind: 'lifts',
        what,
        subject: title,
        count: names.length,
        names,
        text: `The ${title} ${words}${namesText({ names })}.`,
      } as const;
    };
    return [
      effect('denials', lost, 'no longer deny all of this'),
      effect('otherDenials', overridden, 'override these denials of other lists'),
    ];
  });
}
