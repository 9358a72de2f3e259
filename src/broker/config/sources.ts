import { ShoalError } from '../../common/base/errors.js';
import { unquoted } from '../../common/base/written-text.js';
import { configLeaves, leafOf, withAnyName } from './keys.js';
import { HIDDEN, shownKey, shownValue, typeName } from './redaction.js';
import { freePartOf, isSecretAt, isUnresolved, type Path, withoutLineEnd } from './secret-texts.js';
import { isEmpty, YamlFile, type YamlNode } from './yaml-file.js';
import { LITERAL_TAG, type YamlScalar, yaml } from './yaml-syntax.js';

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

const ENV_PREFIX = 'SHOALMQ_';
const UNRESOLVED = `looks like a reference to a variable, which this file does not replace. Give the secret in the environment or in a file of its own. If it is meant as written, put ${LITERAL_TAG} before it`;

/**
 * Values of a YAML file. An empty section is the same as none. Errors of structure go to `errors`, and doubts about
 * secrets to `warnings`.
 *
 * @throws ShoalError SHOAL_CONFIG_UNREADABLE when it is not YAML.
 */
export function readYaml(name: string, text: string, errors: string[], warnings: string[] = []): Given[] {
  const file = new YamlFile(text);
  const sourceAt = (offset: number) => `${name} line ${file.lineAt(offset)}`;
  const faults = file.faults.map(fault => `${sourceAt(fault.offset)}: ${fault.text}`);
  if (!file.isParsed)
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', faults[0]!, {
      remedy: 'Correct the YAML of that line; "shoalmq config-keys" lists what can be set.',
    });
  for (const fault of faults) errors.push(fault);
  const checkSecret = (node: YamlScalar, path: Path, key: string) => {
    const subject = () => `${shownKey(key)} (from ${sourceAt(node.offset)})`;
    const doubt = file.cutSecret(node, path);
    if (doubt !== undefined) warnings.push(`${subject()} ${doubt}`);
    if (node.tag !== LITERAL_TAG && isUnresolved(node.text, path)) errors.push(`${subject()} ${UNRESOLVED}`);
  };
  const given: Given[] = [];
  const visit = (key: string, node: YamlNode, offset: number): void => {
    if (node.kind === 'mapping' && leafOf(key) === undefined) {
      for (const pair of node.pairs)
        visit(key === '' ? pair.key : `${key}.${pair.key}`, pair.value, pair.offset);
      return;
    }
    const [source, path] = [sourceAt(offset), key.split('.')];
    const value = plainValue(node, path, (scalar, inner) => {
      checkSecret(scalar, inner, key);
      return typeof scalar.value === 'string' || freePartOf(inner) === 'headers'
        ? textOf(scalar, inner)
        : scalar.value;
    });
    if (isEmpty(node)) return;
    if (key === '') errors.push(`${name} is ${typeName(value)}, allowed is a mapping of keys`);
    else if (isSection(key)) {
      // A text in place of a section is often its main value, such as the URL of a webhook.
      const shown = typeof value === 'string' || Array.isArray(value) ? typeName(value) : shownValue(value);
      errors.push(`${key} is ${shown} (from ${source}), allowed is a section of keys`);
    } else given.push({ key, value, readings: yamlReadings(value, plainValue(node, path, textOf)), source });
  };
  if (file.root !== undefined) visit('', file.root, 0);
  return given;
}

/** Returns a key's value for the YAML library, so that `readYaml` reads the written file as that value. */
export function writableValue(key: string, value: unknown): unknown {
  if (typeof value !== 'string' || !isUnresolved(value, key.split('.'))) return value;
  return Object.assign(new (yaml().Scalar)(value), { tag: LITERAL_TAG });
}

function plainValue(node: YamlNode, path: Path, read: (scalar: YamlScalar, path: Path) => unknown): unknown {
  if (node.kind === 'scalar') return read(node, path);
  if (node.kind === 'list') return node.items.map((item, at) => plainValue(item, [...path, at], read));
  return Object.fromEntries(
    node.pairs.map(({ key, value }) => [key, plainValue(value, [...path, key], read)]),
  );
}

function textOf({ text, value, tag }: YamlScalar, path: Path): string | null {
  if (value === null) return null;
  return tag !== LITERAL_TAG && isSecretAt(path) ? withoutLineEnd(text) : text;
}

/**
 * Returns the interpretations of a YAML value, to accept `port: "1884"`, `enabled: yes`, or one seed instead of a list.
 * `written` is the value with texts in place of its numbers and booleans.
 */
function yamlReadings(value: unknown, written: unknown): unknown[] {
  if (Array.isArray(value))
    return [value, value.map(part => (typeof part === 'string' ? scalar(part) : part)), written];
  return typeof written === 'string' ? [value, ...readingsOf(written)] : [value];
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
      const text = withoutLineEnd(value);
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
    const value = withoutLineEnd(assignment.slice(at + 1));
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
