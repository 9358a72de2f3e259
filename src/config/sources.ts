import { createRequire } from 'node:module';
import type { Document, Node } from 'yaml';
import { ShoalError } from '../base/errors.js';
import { UNREADABLE, UNREADABLE_ERROR, unquoted } from '../base/written-text.js';
import { configLeaves, factsOf, leafOf, withAnyName } from './keys.js';
import { HIDDEN, shownValue, typeName } from './redaction.js';

/** A value that was given for a key, and has not been validated yet. */
export interface Given {
  /** The dotted key as it was given, which may not be a valid key. */
  readonly key: string;
  /** The value as it was written, for error messages. */
  readonly value: unknown;
  /** The possible interpretations of the value, most likely first. */
  readonly readings: readonly unknown[];
  /** The value's origin for error messages, such as "shoalmq.yaml line 3", "SHOALMQ_NODE__NAME" or "--set". */
  readonly source: string;
}

/** Loads the YAML library on first use, so that a command that needs no YAML starts faster. */
export const yaml = (): typeof import('yaml') => createRequire(import.meta.url)('yaml');

const ENV_PREFIX = 'SHOALMQ_';
const DEPTH_MAX = 8;
const QUOTE_HINT = 'A text that begins with ! or * needs quotes';
const BARE_HASH = "A # without quotes begins a comment. For the topic filter, write '#'";
const NO_ANCHOR = `An alias has no anchor. ${QUOTE_HINT}`;

/**
 * Values of a YAML file. An empty section is the same as none. Errors of structure go to `errors`, and values that
 * are ignored to `warnings`.
 *
 * @throws ShoalError SHOAL_CONFIG_UNREADABLE when it is not YAML.
 */
export function readYaml(file: string, text: string, errors: string[], warnings: string[] = []): Given[] {
  // The parser would report UTF-16 without a byte-order mark as some fault of the syntax.
  if (text.slice(0, 2).includes(UNREADABLE) && text.includes(`:${UNREADABLE}`))
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', `${file} ${UNREADABLE_ERROR}`);
  const { isAlias, isMap, isScalar, LineCounter, parseDocument } = yaml();
  const lines = new LineCounter();
  // At a lower level the library prints warnings that quote the file.
  const document = parseDocument(withPlainBlanks(text), {
    lineCounter: lines,
    prettyErrors: false,
    logLevel: 'error',
  });
  const error = syntaxErrorOf(document);
  if (error) {
    const { line } = lines.linePos(error.offset);
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', `${file} line ${line}: ${error.message}`, {
      remedy: 'Correct the YAML of that line; "shoalmq config-keys" lists what can be set.',
    });
  }
  for (const { offset, message } of lostEntries(document, withPlainBlanks(text)))
    errors.push(`${file} line ${lines.linePos(offset).line}: ${message}`);
  const given: Given[] = [];
  const visit = (prefix: string, raw: unknown, line: number, depth: number): void => {
    const node = isAlias(raw) ? raw.resolve(document) : (raw as Node | null | undefined);
    const source = `${file} line ${line}`;
    if (isAlias(raw) && node === undefined) warnings.push(`${source} is ignored: ${NO_ANCHOR}`);
    if (node === null || node === undefined || (isScalar(node) && node.value === null)) return;
    if (isMap(node) && leafOf(prefix) === undefined && depth < DEPTH_MAX) {
      for (const { key, value } of node.items) {
        const name = String(isScalar(key) ? key.value : key);
        const start = isScalar(key) ? (key.range?.[0] ?? 0) : 0;
        visit(prefix === '' ? name : `${prefix}.${name}`, value, lines.linePos(start).line, depth + 1);
      }
      return;
    }
    // The library's error would quote the alias, which may be a secret.
    if (hasLoneAlias(node, document)) return void errors.push(`${source}: ${NO_ANCHOR}`);
    const value: unknown = node.toJS(document);
    if (prefix === '') errors.push(`${file} is ${typeName(value)}, allowed is a mapping of keys`);
    else if (isSection(prefix)) {
      // A text in place of a section is often its main value, such as the URL of a webhook.
      const shown = typeof value === 'string' || Array.isArray(value) ? typeName(value) : shownValue(value);
      errors.push(`${prefix} is ${shown} (from ${source}), allowed is a section of keys`);
    } else given.push({ key: prefix, value, readings: yamlReadings(node, value, document), source });
  };
  visit('', document.contents, 1, 0);
  return given;
}

/** Returns the first error, without the parts of the library's message that quote the file. */
export function syntaxErrorOf(
  document: Document,
): { readonly offset: number; readonly message: string } | undefined {
  const [error] = document.errors;
  if (error === undefined) return undefined;
  const message = error.code === 'TAG_RESOLVE_FAILED' ? `A tag is unknown. ${QUOTE_HINT}` : error.message;
  return { offset: error.pos[0], message: message.replace(/(?<=\S): .*| \\.*/s, '') };
}

/** Finds the empty entries of lists, and the topic filters that YAML has taken for a comment. */
export function lostEntries(
  document: Document,
  text: string,
): { readonly offset: number; readonly message: string }[] {
  const { isPair, isScalar, visit } = yaml();
  const found: { offset: number; message: string }[] = [];
  visit(document, {
    Scalar(place, { value, source, range }, path) {
      if (value !== null || source !== '') return;
      const [offset] = range!;
      const [rest] = /^.*/.exec(text.slice(offset))!;
      const isHash = rest.trim() === '#';
      const parent = path.at(-1);
      const takesFilters =
        isPair(parent) && isScalar(parent.key) && /(filter|topic)s?$/i.test(String(parent.key.value));
      if (typeof place === 'number')
        found.push({ offset, message: isHash ? BARE_HASH : 'An entry of the list is empty' });
      else if (isHash && takesFilters) found.push({ offset, message: BARE_HASH });
    },
  });
  return found;
}

/** Returns a value with its numbers and booleans as they are written, because `0012` and `1.10` may be names. */
function asWritten(raw: unknown, document: Document): unknown {
  const { isAlias, isMap, isScalar, isSeq } = yaml();
  const node = isAlias(raw) ? raw.resolve(document) : raw;
  if (isSeq(node)) return node.items.map(item => asWritten(item, document));
  if (isMap(node))
    return Object.fromEntries(
      node.items.map(({ key, value }) => [asWritten(key, document), asWritten(value, document)]),
    );
  return isScalar(node) && node.value !== null ? (node.source ?? String(node.value)) : null;
}

/** Returns whether a node contains an alias without an anchor. */
function hasLoneAlias(node: Node, document: Document): boolean {
  let isFound = false;
  yaml().visit(node, {
    Alias(_, alias) {
      isFound ||= alias.resolve(document) === undefined;
    },
  });
  return isFound;
}

/**
 * Replaces no-break spaces in indentation and after keys. Text copied from a web page has them, and YAML would read the
 * key and its value as one word.
 */
export function withPlainBlanks(text: string): string {
  return text.replace(/^[ \u00a0]*(?:-[ \u00a0]+)?(?:[\w.]+:\u00a0+)?/gm, start =>
    start.replaceAll('\u00a0', ' '),
  );
}

/**
 * Returns the interpretations of a YAML value, to accept `port: "1884"`, `enabled: yes`, or one seed instead of a list.
 */
function yamlReadings(node: Node, value: unknown, document: Document): unknown[] {
  if (Array.isArray(value)) {
    const parts = value.map(part => (typeof part === 'string' ? scalar(part) : part));
    return [value, parts, isCircular(value) ? value : asWritten(node, document)];
  }
  const written = yaml().isScalar(node) ? (node.source ?? value) : value;
  return typeof written === 'string' ? [value, ...readingsOf(written)] : [value];
}

function isCircular(value: unknown): boolean {
  try {
    JSON.stringify(value);
    return false;
  } catch {
    return true;
  }
}

function isSection(key: string): boolean {
  const starts = [`${key}.`, `${withAnyName(key)}.`];
  return [...configLeaves().keys()].some(leaf => starts.some(start => leaf.startsWith(start)));
}

/**
 * Reads values from the environment: `SHOALMQ_LISTENERS__TCP__PORT` sets `listeners.tcp.port`, in either letter case.
 * Variables without `__` are ignored, because container platforms define `SHOALMQ_PORT` and the like for a service of
 * this name. A valid key with a missing underscore is reported as a fault.
 */
export function readEnvironment(env: NodeJS.ProcessEnv, errors: string[]): Given[] {
  const byFlatName = new Map([...configLeaves().keys()].map(key => [key.toLowerCase(), key]));
  const byLetters = new Map([...byFlatName].map(([flat, key]) => [flat.replaceAll('.', ''), key]));
  const given: Given[] = [];
  for (const [variable, value] of Object.entries(env)) {
    if (value === undefined || !variable.toUpperCase().startsWith(ENV_PREFIX)) continue;
    const rest = variable.slice(ENV_PREFIX.length).toLowerCase();
    const flat = rest.replaceAll('__', '.');
    const named = byFlatName.get(withAnyName(flat).toLowerCase());
    const key = named?.includes('.NAME.') ? named.replace('NAME', flat.split('.')[1]!) : byFlatName.get(flat);
    if (key !== undefined) {
      // Environment files from Windows leave a carriage return. A secret keeps it, because it may be part of the
      // secret.
      const text = factsOf(key).isSecret ? value : value.replace(/\r$/, '');
      given.push({ key, value: text, readings: readingsOf(text), source: variable });
    } else {
      const meant = byLetters.get(rest.replaceAll('_', ''));
      if (meant !== undefined) errors.push(`${variable} is not a key, did you mean ${variableOf(meant)}?`);
      else if (rest.includes('__')) given.push({ key: flat, value, readings: [value], source: variable });
    }
  }
  return given;
}

/** The environment variable of a key. */
export function variableOf(key: string): string {
  return ENV_PREFIX + key.replaceAll('.', '__').toUpperCase();
}

/** Values of `--set key=value`. */
export function readAssignments(assignments: readonly string[], errors: string[]): Given[] {
  const given: Given[] = [];
  for (const assignment of assignments) {
    const at = assignment.indexOf('=');
    if (at <= 0) {
      // Whatever is not a known key may be a secret.
      const [key = ''] = /^[\w.-]*/.exec(assignment)!;
      errors.push(`--set ${leafOf(key) ? key : HIDDEN} is not of the form key=value`);
      continue;
    }
    const value = assignment.slice(at + 1);
    given.push({ key: assignment.slice(0, at).trim(), value, readings: readingsOf(value), source: '--set' });
  }
  return given;
}

/** Wraps the values of an embedding program, which are used without interpretation. */
export function readValues(values: Readonly<Record<string, unknown>>): Given[] {
  return Object.entries(values).map(([key, value]) => ({
    key,
    value,
    readings: [value],
    source: 'startBroker',
  }));
}

/** The words that are accepted for true and false. */
const BOOLEAN_WORDS: ReadonlyMap<string, boolean> = new Map([
  ...['yes', 'y', 'on', 'true', '1'].map(word => [word, true] as const),
  ...['no', 'n', 'off', 'false', '0'].map(word => [word, false] as const),
]);

/**
 * Returns the interpretations of a text in order: literally, as a YAML value, as a comma-separated list of values or of
 * strings, and as a word with case and width normalized. The first one that the key accepts wins, so a value that is
 * valid as written is never altered.
 */
export function readingsOf(written: string): unknown[] {
  const bare = unquoted(written.trim());
  const parts = bare.split(',').map(part => part.trim());
  const word = bare.normalize('NFKC').toLowerCase();
  const texts = bare.startsWith('[') ? [scalar(bare, 'failsafe')] : [];
  const readings = [written, scalar(bare), ...texts, parts.map(part => scalar(part)), parts, word];
  const flag = BOOLEAN_WORDS.get(word);
  if (flag === undefined) return readings;
  // Tools that read YAML 1.1, such as Helm, turn the word `off` into false. A 0 is more likely meant as an amount.
  return flag || word === '0' ? [...readings, flag] : [...readings, flag, 'off'];
}

/** The schema `failsafe` keeps every value as text. */
function scalar(text: string, schema: 'core' | 'failsafe' = 'core'): unknown {
  try {
    return yaml().parse(text, { logLevel: 'error', schema });
  } catch {
    return text;
  }
}
