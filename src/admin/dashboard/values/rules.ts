/** Access rules as lines of text, one rule in each. */
import { parseRule, type TypedRule } from '../../../broker/auth/chain/rule-lines.js';
import { FieldError } from './field-errors.js';

export function parseRules(text: string): TypedRule[] {
  return text.split('\n').flatMap((line, at) => {
    const rule = line.trim() === '' ? [] : parseRule(line);
    if (rule !== undefined) return rule;
    throw new FieldError(
      'rules',
      `line ${at + 1} is not a rule such as "allow publish qos=0,1 retain=false home/#"`,
    );
  });
}
