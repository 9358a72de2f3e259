/**
 * Writes the entries of docs/configuration.md. The first paragraph of an entry comes from the schema. Further paragraphs,
 * and the text below the heading of a section, are written in the page and are kept.
 */
import { amountWord, unitOf } from '../src/base/units.js';
import { isAgreedAtConnect } from '../src/config/agreed.js';
import { factsOf, listedRows, type Row } from '../src/config/keys.js';

function summary({ key, type, default: initial, meaning, isLive }: Row): string {
  const amount = (digits: string) => amountWord(Number(digits), unitOf(key));
  const takes = type
    .replace(/a whole number (\d+) to (\d+)/g, (_, min, max) => `${amount(min)} to ${amount(max)}`)
    .replace(/text that matches (\S+)/, 'text that matches `$1`')
    .replace('a list, each a link with the kind', 'a list of sources of the kind')
    .replace('a list, each a mapping of', 'a list of mappings with')
    .replace(
      /a list, each text( that matches)?/,
      (_, matching) => `a list of texts${matching ? ' that match' : ''}`,
    )
    .replace('a list, each', 'a list of')
    .replace(/ \| ([^|]+)$/, ' or $1')
    .replaceAll(' | ', ', ');
  const shown = /^\d+$/.test(initial) ? amount(initial) : initial;
  const sentence = meaning
    .replace(/^[a-z]+(?=[ ,;:]|-)/, word => word[0]!.toUpperCase() + word.slice(1))
    .replace(/docs\/([\w-]+\.md)/, '[$1]($1)')
    .replace(/\$\w[\w/$-]*/g, '`$&`');
  // Many files are read again when their content changes, so the entry of a file speaks only of its path.
  const change = factsOf(key).holds === 'path' ? 'a new path' : 'a change';
  const agreed = isAgreedAtConnect(key) ? ', which clients learn at their next CONNECT' : '';
  const facts = [
    shown && `The default is \`${shown}\`.`,
    takes !== 'text' && (takes !== 'true or false' || shown === '') && `It takes ${takes}.`,
    isLive && `A reload applies ${change}${agreed}.`,
  ];
  return `${sentence}. ${facts.filter(Boolean).join(' ')}`;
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
  const entry = (row: Row) => [`#### ${row.key}`, summary(row), ...(written.get(row.key)?.slice(1) ?? [])];
  return [
    sections.map(name => `[${name}](#${name})`).join(', '),
    ...sections.flatMap(name => [
      `### ${name}`,
      ...(written.get(name) ?? []),
      ...rows.filter(({ key }) => key.startsWith(`${name}.`)).flatMap(entry),
    ]),
  ].join('\n\n');
}
