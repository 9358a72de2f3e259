import { CLIENT_PLACEHOLDERS, placeholderError, RIGHTS_PLACEHOLDERS } from './template.js';

/** Turns the placeholders of an operator's query into parameters. No value of a client ever becomes part of the SQL. */

export type QueryPurpose = 'login' | 'rights';

export interface BoundQuery {
  readonly text: string;
  /** The names behind `$1`, `$2` and so on. Each use has its own parameter, because the server infers one type for each. */
  readonly placeholders: readonly string[];
  readonly error: string | undefined;
}

const COMMENT = /--.*|\/\*[\s\S]*?\*\//;
const QUOTED =
  /[eE]'(?:[^'\\]|\\[\s\S]|'')*'|'(?:[^']|'')*'|"[^"]*"|(?<tag>\$(?:[a-zA-Z_]\w*)?\$)(?!\{)[\s\S]*?\k<tag>/;
const PLACEHOLDER = /\$\{(?<name>[^}]*)\}/;
const OTHER = /\$\d+|\w(?:\w|\$(?!\{))*|[\s\S]/;
const TOKEN = new RegExp(
  `(?<blank>\\s+|${COMMENT.source})|(?<quoted>${QUOTED.source})|${PLACEHOLDER.source}|${OTHER.source}`,
  'g',
);

export function bindQuery(query: string, purpose: QueryPurpose): BoundQuery {
  const placeholders: string[] = [];
  let text = '';
  let error: string | undefined;
  let hasEnded = false;
  for (const { 0: token, groups } of query.matchAll(TOKEN)) {
    const { blank, quoted, name } = groups!;
    text += name === undefined ? token : `$${placeholders.push(name)}`;
    if (hasEnded && blank === undefined) error ??= 'must be one statement';
    hasEnded ||= token === ';';
    if (/^\$\d/.test(token)) error ??= `has ${token}; write a placeholder such as \${username} instead`;
    // The topic of a rule has placeholders of its own, which are filled when the rule is applied.
    const isTopic = purpose === 'rights' && token.includes('/');
    if (quoted?.includes('${') && !isTopic) error ??= 'has a placeholder in quotes; remove the quotes';
  }
  error ??= placeholderError(placeholders, purpose === 'login' ? CLIENT_PLACEHOLDERS : RIGHTS_PLACEHOLDERS);
  return { text, placeholders, error };
}

/**
 * Returns whether a login's query seems to ignore the letter case of names without selecting the true one.
 */
export function admitsOtherSpellings(query: string): boolean {
  const ignoresCase = /(\b(lower|upper|casefold)\s*\(|\bilike)\s*\$\{username\}|\bcitext\b/i.test(query);
  return ignoresCase && !/(\busername"?|\*)\s*(,|from\b)/i.test(query);
}
