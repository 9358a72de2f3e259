/**
 * Writes the entries of docs/configuration.md. The first paragraph of an entry comes from the schema. Further paragraphs,
 * and the text below the heading of a section, are written in the page and are kept.
 */

import { isAgreedAtConnect } from '../../src/broker/config/agreed.js';
import { listedRows, type Row } from '../../src/broker/config/keys.js';
import { amountWord, unitOf } from '../../src/common/base/units.js';

/** The names by which a description refers to a key: in full, or by a last part that is not also an ordinary word. */
const KEY_NAMES = new Set(
  listedRows().flatMap(({ key }) => [key, ...(key.match(/\b[a-z]+[A-Z]\w*$/) ?? [])]),
);

const ALL_LIVE = 'All keys of this section are reloadable.';

const code = (text: string) => `\`${text}\``;

/** A description quotes its commands and values, because a terminal and the dashboard show it as plain text. */
function description({ meaning }: Row): string {
  return meaning
    .replace(/^[a-z]+(?=[ ,;:]|-)/, word => word[0]!.toUpperCase() + word.slice(1))
    .replace(/"([^"]+)"|\$\w[\w/$-]*|\w+(?:\.\w+)*/g, (word, quoted?: string) =>
      quoted !== undefined || KEY_NAMES.has(word) || /^(\$.*|auto|true|false)$/.test(word)
        ? code(quoted ?? word)
        : word,
    )
    .replace(/docs\/([\w-]+\.md(?:#[\w-]+)?)/, '[$1]($1)');
}

/** Rewrites the type of a row, such as `refuse | wait` or `a whole number 1 to 64`. */
function values({ type }: Row, amount: (digits: string) => string): string {
  return type
    .replace(/\b[\w.-]+( \| [\w.-]+)+/g, choices => choices.split(' | ').map(code).join(', '))
    .replace(/^auto\b/, code)
    .replace(', or `true`', ', `true`')
    .replace(/a whole number (\d+) to (\d+)/g, (_, min, max) => `${code(amount(min))}–${code(amount(max))}`)
    .replace('a list, each a link with the kind', 'a list of sources of the kinds')
    .replace(
      /a list, each a mapping of (.*)/,
      (_, keys) => `a list of mappings with the keys ${keys.replace(/\w+/g, code)}`,
    )
    .replace('a list, each text that matches', 'a list of strings that match')
    .replace('a list, each text', 'a list of strings')
    .replace('a list, each', 'a list of')
    .replace('to texts', 'to strings')
    .replace(/^text\b/, 'a string')
    .replace(/(that match(?:es)?) (\S+)/, '$1 `$2`');
}

/** Returns the description of a key, and below it one line with its default, its values and whether a reload applies it. */
function summary(row: Row, isSectionLive: boolean): string {
  const { key, type, default: initial, isLive } = row;
  const amount = (digits: string) => amountWord(Number(digits), unitOf(key));
  const isObvious = type === 'text' || (type === 'true | false' && initial !== '');
  const isEmpty = initial === '' || initial === '[]';
  const facts = [
    !isEmpty && `Default: ${code(/^\d+$/.test(initial) ? amount(initial) : initial)}.`,
    !isObvious && `Values: ${values(row, amount)}.`,
    isLive && (isAgreedAtConnect(key) ? 'Reloadable for new connections.' : !isSectionLive && 'Reloadable.'),
  ];
  return [`${description(row)}.`, facts.filter(Boolean).join(' ')].filter(Boolean).join('<br>\n');
}

/** Returns the paragraphs below each heading. */
export function paragraphsOf(entries: string): Map<string, string[]> {
  const parts = entries.split(/^#{3,4} /m).slice(1);
  return new Map(parts.map(part => part.trim().split('\n\n')).map(([title, ...rest]) => [title!, rest]));
}

export function configReference(present: string): string {
  const written = paragraphsOf(present);
  const rows = listedRows();
  const sections = [...new Set(rows.map(({ key }) => key.split('.')[0]!))];
  const section = (name: string) => {
    const own = rows.filter(({ key }) => key.startsWith(`${name}.`));
    const isLive = own.length > 2 && own.every(row => row.isLive);
    return [
      `### ${name}`,
      ...(written.get(name) ?? []).filter(paragraph => paragraph !== ALL_LIVE),
      ...(isLive ? [ALL_LIVE] : []),
      ...own.flatMap(row => [
        `#### ${row.key}`,
        summary(row, isLive),
        ...(written.get(row.key)?.slice(1) ?? []),
      ]),
    ];
  };
  return [sections.map(name => `[${name}](#${name})`).join(', '), ...sections.flatMap(section)].join('\n\n');
}
