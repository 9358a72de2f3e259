import { ShoalError } from '../../common/base/errors.js';
import { UNREADABLE, UNREADABLE_ERROR, unquoted, writtenLines } from '../../common/base/written-text.js';
import { isMisspelt } from './acl-words.js';

/**
 * The ACL file, close to mosquitto's so that one can be carried over:
 *
 *     # clients without a user name (everything before the first "user")
 *     topic read public/#
 *
 *     user alice
 *     topic readwrite home/alice/#       # a comment may stand behind a rule
 *     topic deny home/alice/secret/#
 *     topic write log/alice
 *
 *     user acme/bob                      # user bob of tenant acme
 *     topic #                            # no word is readwrite
 *     topic read "living room/#"         # quotes are no part of a name or topic
 *
 *     # every client; %u is its user name, %c its client id
 *     pattern readwrite device/%c/#
 *
 * Words are known in any case. What could be a misspelt word is an error, since a `deny` that is taken for a topic gives
 * rights away; what may be meant in two ways keeps the literal one and is told of in `notes`. Names and topics with
 * decomposed accents, as macOS writes them, stand for both spellings, because clients send the composed one.
 */

export const READ = 1;
export const WRITE = 2;
export const DENY = 4;

const ACCESS: ReadonlyMap<string, number> = new Map([
  ['read', READ],
  ['write', WRITE],
  ['readwrite', READ | WRITE],
  ['deny', DENY],
]);

const REMEDY =
  'Correct the line; a rule is, for example, "topic read home/#", below "user NAME" or at the top for clients without a name.';

export interface Rule {
  readonly access: number;
  readonly filter: string;
  readonly levels: readonly string[];
}

/** A parsed ACL file. */
export interface Acl {
  readonly anonymous: readonly Rule[];
  readonly users: ReadonlyMap<string, readonly Rule[]>;
  readonly patterns: readonly Rule[];
  /** Lines that may not mean what their writer thinks, each with what to write instead. */
  readonly notes: readonly string[];
}

/**
 * Reads an ACL file.
 *
 * @throws ShoalError SHOAL_AUTH_FILE naming file and line.
 */
export function parseAcl(text: string, file: string): Acl {
  const anonymous: Rule[] = [];
  const users = new Map<string, Rule[]>();
  const patterns: Rule[] = [];
  const notes: string[] = [];
  let section = anonymous;
  for (const { line, number } of writtenLines(text)) {
    const place = `${file} line ${number}`;
    const outcome = parseLine(line);
    if (typeof outcome === 'string')
      throw new ShoalError('SHOAL_AUTH_FILE', `${place}: ${outcome}`, { remedy: REMEDY });
    if (outcome.note !== undefined) notes.push(`${place}: ${outcome.note}`);
    if (outcome.kind !== 'user' && outcome.rules.some(deniesDelay))
      notes.push(`${place}: the rule ${DELAYED_RULE_NOTE}`);
    if (outcome.kind === 'pattern' && outcome.rules.some(({ levels }) => levels.includes('%m')))
      notes.push(
        `${place}: %m is taken literally, and not as VerneMQ's mountpoint; use tenants, and remove that level`,
      );
    if (outcome.kind === 'user') section = sectionOf(users, outcome.names);
    else if (outcome.rules.some(isShared)) notes.push(`${place}: ${SHARED_NOTE}`);
    else (outcome.kind === 'topic' ? section : patterns).push(...outcome.rules);
  }
  return { anonymous, users, patterns, notes };
}

export const DELAYED_RULE_NOTE =
  'stops no delayed message, because that is checked by the topic behind its delay; deny that topic, or turn features.delayedMessages off';

function deniesDelay({ access, filter }: Rule): boolean {
  return access === DENY && filter.startsWith('$delayed/');
}

const SHARED_NOTE =
  'the rule has no effect, because a shared subscription is checked by the filter behind its group; write that filter';

/** Returns true for a permission that could only match a shared subscription's prefix. mosquitto ignores it too. */
function isShared({ access, levels }: Rule): boolean {
  return access !== DENY && levels[0] === '$share' && levels.length > 1;
}

/**
 * Returns the numbers of the lines that mean more here than in mosquitto, which takes quotes, comments and decomposed
 * accents literally.
 */
export function nonLiteralLines(text: string): number[] {
  return [...writtenLines(text)].flatMap(({ line, number }) => {
    const parsed = parseLine(line);
    if (typeof parsed === 'string') return [];
    const isLiteral =
      parsed.kind === 'user'
        ? parsed.names.length === 1
        : parsed.rules.every(rule => line.endsWith(rule.filter));
    return isLiteral ? [] : [number];
  });
}

type Line =
  | { readonly kind: 'user'; readonly names: readonly string[]; readonly note?: string | undefined }
  | {
      readonly kind: 'topic' | 'pattern';
      readonly rules: readonly Rule[];
      readonly note?: string | undefined;
    };

/** Returns the parsed line, or a description of its fault. */
function parseLine(line: string): Line | string {
  const [word, rest] = firstWord(line);
  const kind = word.toLowerCase();
  if (kind !== 'user' && kind !== 'topic' && kind !== 'pattern')
    return `"${word.slice(0, 40)}" is not one of user, topic, pattern`;
  if (rest === '' || (kind !== 'user' && isComment(rest))) return `nothing after "${word}"`;
  return kind === 'user' ? parseUser(rest) : parseRules(kind, rest);
}

function firstWord(text: string): [word: string, rest: string] {
  const [word] = /^\S+/.exec(text)!;
  return [word, text.slice(word.length).trimStart()];
}

/** `# text`; a `#` alone is a filter. */
function isComment(text: string): boolean {
  return /^#\s+[^#\s]/.test(text);
}

function sectionOf(users: Map<string, Rule[]>, names: readonly string[]): Rule[] {
  const known = names.find(name => users.has(name));
  const section = known === undefined ? [] : users.get(known)!;
  for (const name of names) if (!users.has(name)) users.set(name, section);
  return section;
}

/** Returns the text and, if it has decomposed accents, also its composed form. */
function spellings(text: string): string[] {
  const composed = text.normalize('NFC');
  return composed === text ? [text] : [text, composed];
}

/**
 * Parses a `user` line. The name is the whole rest of the line, since it may contain blanks and even `#`. If quotes or
 * a comment are stripped, the section also applies to a user whose name includes them.
 */
function parseUser(text: string): Line | string {
  const bare = text.replace(/\s+#(?:\s.*)?$/s, '');
  const name = unquoted(bare);
  if (name.includes(UNREADABLE)) return UNREADABLE_ERROR;
  const names = [...new Set([...spellings(name), text])];
  if (bare !== name || !/\s#/.test(name)) return { kind: 'user', names };
  const note = `the name is taken to be ${JSON.stringify(name)}; write it in quotes, or a blank behind the # of a comment`;
  return { kind: 'user', names, note };
}

function parseRules(kind: 'topic' | 'pattern', text: string): Line | string {
  const [word, rest] = firstWord(text);
  const access = ACCESS.get(rest === '' ? word : word.toLowerCase());
  if (access === undefined) {
    if (rest !== '' && isMisspelt(word))
      return `"${word.slice(0, 40)}" is not one of read, write, readwrite, deny; a topic that begins so is written in quotes`;
    const rules = rulesOf(READ | WRITE, text);
    if (typeof rules === 'string') return rules;
    const [{ filter }] = rules as [Rule];
    const isPlain = !/^[^/]*\s/.test(filter) && !ACCESS.has(filter.toLowerCase());
    if (isPlain || unquoted(text) !== text) return { kind, rules };
    const note = `"${word}" is taken for the topic, or a part of it; to say so, write: ${kind} readwrite ${filter}`;
    return { kind, rules, note };
  }
  if (rest === '' || isComment(rest)) return `no filter after "${word}"`;
  const [second, third] = firstWord(rest);
  if (third !== '' && ACCESS.has(second.toLowerCase()))
    return `"${word} ${second}": one word of read, write, readwrite, deny; a topic that begins so is written in quotes`;
  const rules = rulesOf(access, rest);
  return typeof rules === 'string' ? rules : { kind, rules };
}

/** A comment begins with a blank and `#`; a `#` with more levels behind it is rather a mistake in the topic. */
const COMMENT = /\s+#[^\s/]*(?:\s.*)?$/s;

function rulesOf(access: number, text: string): Rule[] | string {
  const filter = unquoted(text.replace(COMMENT, ''));
  if (filter.includes(UNREADABLE)) return UNREADABLE_ERROR;
  const rules: Rule[] = [];
  for (const spelling of spellings(filter)) {
    const levels = spelling.split('/');
    const error = filterError(levels);
    if (error !== undefined) return error;
    rules.push({ access, filter: spelling, levels });
  }
  return rules;
}

export function filterError(levels: readonly string[]): string | undefined {
  for (let at = 0; at < levels.length; at += 1) {
    const level = levels[at]!;
    const isWild = level.includes('+') || level.includes('#');
    if (isWild && level.length > 1) return `"${level}" mixes a wildcard with text`;
    if (level === '#' && at < levels.length - 1) return '"#" is not the last level';
  }
  return undefined;
}
