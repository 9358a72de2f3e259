import { isObject } from '../../../common/base/json.js';
import type { Action, Identity, TopicRule } from '../../../common/plugin/plugin.js';
import { covers } from '../../../common/topic/topic.js';
import { intersects } from '../acl.js';
import { filterError } from '../acl-file.js';
import type { RightsRequest } from './rights-chain.js';
import {
  fill,
  IDENTITY_PLACEHOLDERS,
  identityValues,
  placeholderError,
  placeholdersOf,
  type Values,
} from './template.js';

/**
 * Lists of rules in EMQX's forms, as tokens, login servers and the cluster's store have them. The first rule that
 * matches decides. An allowing rule matches a filter that it covers whole, and a denying rule one that it overlaps.
 */

export const RULES_MAX = 1_000;

/** A topic with this prefix matches only that very text. */
const LITERAL = 'eq ';
const ACTIONS: ReadonlyMap<unknown, TopicRule['action']> = new Map([
  ['publish', 'publish'],
  ['pub', 'publish'],
  ['subscribe', 'subscribe'],
  ['sub', 'subscribe'],
  ['all', 'all'],
]);
/** The values of a rule's `retain`. Undefined stands for both kinds of messages. */
const RETAIN_VALUES: ReadonlyMap<unknown, boolean | undefined> = new Map([
  ...[true, 'true', 1, '1'].map(json => [json, true] as const),
  ...[false, 'false', 0, '0'].map(json => [json, false] as const),
  ...['all', null, undefined].map(json => [json, undefined] as const),
]);

/** Reads a list of rules, or an object with lists of topics that denies everything else. Returns a string for a fault. */
export function readRules(json: unknown): TopicRule[] | string {
  const listed = isObject(json)
    ? Object.entries(json).map(([action, topics]) => ({ permission: 'allow', action, topics: topics ?? [] }))
    : json;
  if (!Array.isArray(listed)) return 'the rules are neither a list nor an object';
  const rules: TopicRule[] = [];
  for (const [index, item] of listed.entries()) {
    const rule = readRule(item);
    if (typeof rule === 'string') return `rule ${index + 1} ${rule}`;
    rules.push(...rule);
  }
  if (rules.length > RULES_MAX) return `the rules have more than ${RULES_MAX} topics`;
  return isObject(json) ? [...rules, { permission: 'deny', action: 'all' }] : rules;
}

function readRule(json: unknown): TopicRule[] | string {
  if (!isObject(json)) return 'is not an object';
  const { permission, action: word, topic = null, topics = null, qos = null, retain, ...others } = json;
  // An unknown field may be a condition, and ignoring it would widen the rule.
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) return `has the unknown field ${JSON.stringify(unknown.slice(0, 40))}`;
  if (permission !== 'allow' && permission !== 'deny') return 'needs the permission allow or deny';
  const action = ACTIONS.get(word);
  if (action === undefined) return 'needs the action publish, subscribe or all';
  const levels = qos === null ? undefined : qosLevelsOf(qos);
  if (levels?.length === 0) return 'has a qos other than 0, 1 and 2';
  if (!RETAIN_VALUES.has(retain)) return 'has a retain other than true, false and all';
  const filters = topics ?? [topic];
  if (!Array.isArray(filters) || (topic !== null && topics !== null)) return 'needs either topic or topics';
  const error = filters.map(topicError).find(one => one !== undefined);
  if (error !== undefined) return error;
  const isRetained = RETAIN_VALUES.get(retain);
  const conditions = {
    ...(levels !== undefined && { qos: levels }),
    ...(isRetained !== undefined && { retain: isRetained }),
  };
  return filters.map(one => ({ permission, action, topic: one, ...conditions }));
}

/** Reads a level, a list of levels, or a text such as `0,1`. The result is empty if any of them is no level. */
function qosLevelsOf(json: unknown): number[] {
  const levels: unknown[] = typeof json === 'string' ? json.split(/, ?/) : [json].flat();
  return levels.every(one => typeof one !== 'object' && /^[012]$/.test(String(one)))
    ? levels.map(Number)
    : [];
}

function topicError(topic: unknown): string | undefined {
  if (typeof topic !== 'string' || topic === '') return 'needs a topic';
  if (topic.startsWith(LITERAL)) return undefined;
  const error = filterError(topic.split('/'));
  if (error !== undefined) return `has a topic in which ${error.slice(0, 100)}`;
  return placeholderError(placeholdersOf(topic), IDENTITY_PLACEHOLDERS);
}

export function ruleText({ permission, action, topic = 'everything else' }: TopicRule): string {
  return JSON.stringify(`${permission} ${action} ${topic}`);
}

interface Entry {
  readonly rule: TopicRule;
  /** Undefined for a literal rule, and for one that matches everything. */
  readonly levels: readonly string[] | undefined;
}

/** The rules of one client, with its names in place of the placeholders. */
export class ClientRules {
  private readonly entries: Entry[] = [];

  constructor(rules: readonly TopicRule[], identity: Identity) {
    const values = identityValues(identity);
    for (const rule of rules) {
      const isFilter = rule.topic !== undefined && !rule.topic.startsWith(LITERAL);
      const levels = isFilter ? levelsOf(rule, values) : undefined;
      if (!isFilter || levels !== undefined) this.entries.push({ rule, levels });
    }
  }

  /** Returns the first rule that matches. A literal rule also matches the topics that its filter delivers. */
  find({
    action,
    topic,
    qos,
    retain,
    filter = topic,
    isForAll,
    isGroup,
  }: Omit<RightsRequest, 'identity'>): TopicRule | undefined {
    const wanted = topic.split('/');
    return this.entries.find(({ rule, levels }) => {
      if (!appliesTo(rule, action, qos) || (action === 'publish' && rule.retain === !retain)) return false;
      if (levels !== undefined)
        return rule.permission === 'allow' ? covers(levels, wanted) : intersects(levels, wanted);
      if (rule.topic === undefined) return !isGroup;
      if (!isForAll) return rule.topic === LITERAL + topic || rule.topic === LITERAL + filter;
      return rule.permission === 'deny' && intersects(rule.topic.slice(LITERAL.length).split('/'), wanted);
    })?.rule;
  }

  /** Returns whether an allowing rule overlaps a filter. */
  allowsPart({ action, topic, qos }: RightsRequest): boolean {
    const wanted = topic.split('/');
    return this.entries.some(entry => allowsPartOf(entry, action, wanted, qos));
  }

  /** Returns whether a denying rule covers a filter, and no earlier rule makes an exception. */
  deniesAll(action: Action, filter: string, qos: number): boolean {
    const wanted = filter.split('/');
    for (const entry of this.entries) {
      if (allowsPartOf(entry, action, wanted, qos)) return false;
      const { rule, levels } = entry;
      if (rule.permission === 'deny' && appliesTo(rule, action, qos) && levels && covers(levels, wanted))
        return true;
    }
    return false;
  }
}

function allowsPartOf(entry: Entry, action: Action, wanted: readonly string[], qos: number): boolean {
  const { rule, levels = rule.topic?.slice(LITERAL.length).split('/') ?? wanted } = entry;
  return rule.permission === 'allow' && appliesTo(rule, action, qos) && intersects(levels, wanted);
}

function appliesTo(rule: TopicRule, action: Action, qos: number): boolean {
  return (rule.action === 'all' || rule.action === action) && rule.qos?.includes(qos) !== false;
}

/**
 * Fills in a rule's filter. A value that is empty or contains `/`, `+` or `#` could reach other topics, so it voids an
 * allowing rule, and widens a denying one to everything from that level on.
 */
function levelsOf({ topic, permission }: TopicRule, values: Values): string[] | undefined {
  const levels: string[] = [];
  for (const level of topic!.split('/')) {
    if (placeholdersOf(level).some(name => /^$|[/+#]/.test(values(name))))
      return permission === 'deny' ? [...levels, '#'] : undefined;
    levels.push(fill(level, values));
  }
  return levels;
}
