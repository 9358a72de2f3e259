/** Access rules as lines of text, one rule in each. */
import type { InputOf, ItemOf } from '../../api/calls.js';
import { FieldError } from './field-errors.js';

type NewRule = InputOf<'PUT /api/v1/access-rules/all'>['body']['rules'][number];
type StoredRule = ItemOf<'GET /api/v1/access-rules'>['rules'][number];

const RULE =
  /^(allow|deny) +(publish|subscribe|all)(?: +qos=([012](?:,[012])*))?(?: +retain=(true|false))? +(.+)$/;

export function ruleText({ permission, action, qos, retain, topic = '#' }: StoredRule): string {
  return [permission, action, qos && `qos=${qos}`, retain !== undefined && `retain=${retain}`, topic]
    .filter(Boolean)
    .join(' ');
}

export function parseRules(text: string): NewRule[] {
  return text.split(/\r?\n/).flatMap((line, at) => {
    if (line.trim() === '') return [];
    const [, permission, action, qos, retain, topic] = RULE.exec(line.trim()) ?? [];
    // A condition that is misspelt or out of order would otherwise become a part of the topic.
    if (topic === undefined || /^(qos|retain)=/.test(topic))
      throw new FieldError(
        'rules',
        `line ${at + 1} is not a rule such as "allow publish qos=0,1 retain=false home/#"`,
      );
    return {
      permission: permission as NewRule['permission'],
      action: action as NewRule['action'],
      topic,
      qos: qos?.split(',').map(Number),
      retain: retain === undefined ? undefined : retain === 'true',
    };
  });
}
