/** Access rules as people type them, such as `deny publish retain=true cmd/#`. The command and the dashboard share this. */
import { jsonOf } from '../../../common/base/json.js';
import type { TopicRule } from '../../../common/plugin/plugin.js';

export type TypedRule = TopicRule & { readonly topic: string };

const RULE =
  /^(allow|deny) +(publish|subscribe|all)(?: +qos=([012](?:,[012])*))?(?: +retain=(true|false))? +(.+)$/s;

/** Returns undefined unless the line is a rule. */
export function parseRule(line: string): TypedRule | undefined {
  const [, permission, action, qos, retain, topic] = RULE.exec(line.trim()) ?? [];
  if (topic === undefined) return undefined;
  return {
    permission: permission as TopicRule['permission'],
    action: action as TopicRule['action'],
    topic: unquoted(topic) ?? topic,
    ...(qos !== undefined && { qos: qos.split(',').map(Number) }),
    ...(retain !== undefined && { retain: retain === 'true' }),
  };
}

type ShownRule = { readonly [Key in keyof TopicRule]: TopicRule[Key] | undefined };

/** Returns the line that `parseRule` reads as this very rule, so that editing a list changes no other rule in it. */
export function ruleLine({ permission, action, qos, retain, topic = '#' }: ShownRule): string {
  const conditions = [qos && `qos=${qos}`, retain !== undefined && `retain=${retain}`].filter(Boolean);
  return [permission, action, ...conditions, needsQuotes(topic) ? JSON.stringify(topic) : topic].join(' ');
}

function needsQuotes(topic: string): boolean {
  return /^\s|\s$|[\r\n]|^(qos|retain)=\S* /.test(topic) || unquoted(topic) !== undefined;
}

/** Quotes count only around a topic that needs them. Any others belong to the topic. */
function unquoted(text: string): string | undefined {
  if (!text.startsWith('"')) return undefined;
  const topic = jsonOf(text);
  return typeof topic === 'string' && needsQuotes(topic) ? topic : undefined;
}

/** All these topics are legal, so they cause only a warning. Tenants choose them, so no pattern may take quadratic time. */
const MISTAKES: readonly (readonly [pattern: RegExp, advice: string])[] = [
  [
    /\s(allow|deny) (publish|subscribe|all) /,
    'It contains another rule. In YAML, begin each rule with a dash.',
  ],
  [/^\s|\s$|[\p{Cc}\p{Cf}]/u, 'Remove the invisible character, or the blank at its beginning or end.'],
  [
    /^\w+=[^\s/]*\s|\s\w+=[^\s/]*$|(^|\s)(qos\d?|retain(ed)?)(\s|[=:][^/]*(\s|$))|\s(qos ?\d|retain(ed)?)$/i,
    'Write conditions without quotes before the topic, in this form and order: qos=0,1 retain=true.',
  ],
  [
    /%u|%c(?![\da-f])|\$\{[^}$]*$|(\$\(?|(?<!\$)\{|<)\s*(user_?name|user|client_?id|tenant)\b/i,
    `Write a placeholder as \${username} or \${clientid}.`,
  ],
  [/\*|(^|[/.])>$/, 'The wildcards are + for one level and # for all further levels.'],
  [/[,;](\s|[^,;/]*\/)|^([^/\s]+\/).*\s\2/, 'Write a rule of its own for each topic.'],
  [/^(["']).*\1$/, 'Remove the quotes.'],
  [
    /[^:]\/\/[^/]/,
    `It has an empty level. If a tool has replaced \${username} or \${clientid} there, escape that.`,
  ],
];

/** Returns a warning if a rule's topic looks mistyped. The prefix `eq` says that a topic is meant literally. */
export function typoWarning({ permission, topic = '' }: ShownRule): string | undefined {
  const advice = MISTAKES.find(([pattern]) => pattern.test(topic))?.[1];
  if (advice === undefined || /^eq \P{C}*$/u.test(topic)) return undefined;
  return `The topic ${JSON.stringify(topic)} is taken literally, so its rule may ${permission} nothing. ${advice}`;
}
