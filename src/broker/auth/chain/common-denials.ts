/**
 * A tenant chooses the names of its users and clients, so only the list for all clients of all tenants can deny it a topic
 * altogether. Such a *common denial* also binds the tenant's API keys and the copies of its dead letters.
 */
import type { Action, TopicRule } from '../../../common/plugin/plugin.js';
import { DELAYED_PREFIX } from '../../../common/topic/delay.js';
import { fill, placeholdersOf } from './template.js';
import { ClientRules } from './topic-rules.js';

export interface TopicUse {
  readonly action: Action;
  /** A topic, or a filter for all its topics. */
  readonly topic: string;
  /** Without it, the use is denied only if that holds at every QoS. */
  readonly qos?: number | undefined;
  readonly retain?: boolean | undefined;
}

const QOS_LEVELS = [0, 1, 2];

/** Returns the rule of the list `rules` that denies a use to every possible client of a tenant. */
export function commonDenialOf(
  rules: readonly TopicRule[],
  tenant: string,
  { action, topic: given, qos, retain = false }: TopicUse,
): TopicRule | undefined {
  const topic = given.startsWith(DELAYED_PREFIX) ? given.split('/').slice(2).join('/') : given;
  const list = listFor(rules, tenant, topic);
  const found = (qos === undefined ? QOS_LEVELS : [qos]).map(level =>
    list.find({ action, topic, qos: level, retain, isForAll: /[+#]/.test(topic) }),
  );
  return found.every(rule => rule?.permission === 'deny') ? found[0] : undefined;
}

/** Returns true if one rule denies every possible client of a tenant to read any topic below `parent`. */
export function deniesReadingBelow(rules: readonly TopicRule[], tenant: string, parent: string): boolean {
  // A placeholder in an earlier `allow` may stand for any level below the parent.
  const widened = rules.map(rule =>
    rule.permission === 'allow' && rule.topic !== undefined
      ? { ...rule, topic: rule.topic.replace(/[^/]*\$\{.*/s, '#') }
      : rule,
  );
  const list = listFor(widened, tenant, parent);
  return QOS_LEVELS.every(qos => list.deniesAll('subscribe', `${parent}/+/#`, qos));
}

function listFor(rules: readonly TopicRule[], tenant: string, topic: string): ClientRules {
  const chosen = rules.flatMap(rule => withChosenNames(rule, tenant, topic.split('/')));
  return new ClientRules(chosen, { tenant, user: '', clientId: '', attributes: {} });
}

/** Returns a rule as it applies to a client whose names are chosen to reach the `wanted` levels. */
function withChosenNames(rule: TopicRule, tenant: string, wanted: readonly string[]): TopicRule[] {
  const hasChoice = (text: string) => placeholdersOf(text).some(name => name !== 'tenant');
  if (rule.topic === undefined || !hasChoice(rule.topic)) return [rule];
  if (rule.permission === 'deny') return [];
  const levels = rule.topic.split('/').map((level, at) => {
    if (!hasChoice(level)) return level;
    // No topic contains U+0000.
    const parts = fill(level, name => (name === 'tenant' ? tenant : '\0')).split('\0');
    return wanted[at]?.startsWith(parts[0]!) && wanted[at].endsWith(parts.at(-1)!) ? '+' : undefined;
  });
  return levels.includes(undefined) ? [] : [{ ...rule, topic: levels.join('/') }];
}
