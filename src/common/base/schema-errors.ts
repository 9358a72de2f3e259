/** Says in plain words why a value does not fit its schema. No text quotes the value, because that may be a secret. */
import type { z } from 'zod';
import { amountText, unitOf } from './units.js';

type Issue = z.core.$ZodRawIssue;

/** The options of `safeParse` wherever a person reads the result. A schema's own message takes precedence. */
export const PLAIN_ERRORS = { error: (issue: Issue): string => issueText(issue) };

const TYPES: Readonly<Record<string, string>> = {
  string: 'a text',
  number: 'a number',
  int: 'a whole number',
  boolean: 'true or false',
  array: 'a list',
  tuple: 'a list',
  object: 'a mapping of keys',
  record: 'a mapping of keys',
  map: 'a mapping of names',
};
const KEY_LENGTH_MAX = 64;

function issueText(issue: Issue): string {
  if (issue.input === undefined) return 'is missing';
  switch (issue.code) {
    case 'invalid_type':
      return `must be ${TYPES[issue.expected] ?? 'of another type'}`;
    case 'too_small':
      if (issue.minimum === 1 && issue.origin !== 'number') return 'must not be empty';
      return boundText(issue, issue.inclusive === false ? 'more than' : 'at least', Number(issue.minimum));
    case 'too_big':
      return boundText(issue, issue.inclusive === false ? 'less than' : 'at most', Number(issue.maximum));
    case 'invalid_value':
      return `must be ${alternatives(issue.values)}`;
    case 'invalid_union':
      return unionText(issue);
    case 'unrecognized_keys':
      return `has no key ${issue.keys.map(keyText).join(', ')}`;
    case 'invalid_key':
      return 'is not allowed as a name';
    default:
      return 'does not have the required form';
  }
}

function boundText({ origin, path = [] }: Issue, relation: string, bound: number): string {
  if (origin === 'string') return `must have ${relation} ${amountText(bound, 'count')} characters`;
  if (origin === 'array') return `must have ${relation} ${amountText(bound, 'count')} items`;
  const key = String(path.findLast(step => typeof step === 'string') ?? '');
  return `must be ${relation} ${amountText(bound, unitOf(key))}`;
}

function unionText(issue: z.core.$ZodRawIssue<z.core.$ZodIssueInvalidUnion>): string {
  if (Array.isArray(issue.options)) return `must be ${alternatives(issue.options)}`;
  const texts = issue.errors.map(([first]) => first?.message ?? '');
  return texts.length > 0 && texts.every(text => text.startsWith('must be '))
    ? `must be ${alternatives([...new Set(texts)].map(text => text.slice('must be '.length)))}`
    : 'has none of the allowed forms';
}

function alternatives(values: readonly unknown[]): string {
  return values.length < 2 ? String(values[0]) : `${values.slice(0, -1).join(', ')} or ${values.at(-1)}`;
}

/** Cuts a key where a value may begin, as in `password:secret`. */
function keyText(key: string): string {
  return JSON.stringify(key.slice(0, KEY_LENGTH_MAX).replace(/([\s:=]).+/s, '$1(not shown)'));
}
