import { z } from 'zod';
import { editDistance } from '../../common/base/edit-distance.js';
import { amountWord, EXAMPLES, unitOf } from '../../common/base/units.js';
import { shownKey } from './redaction.js';
import { configSchema } from './schema.js';
import { type KeyFacts, statedFacts } from './values.js';

/**
 * The keys of the configuration as a flat list, derived from the schema: for the entries of docs/configuration.md, for
 * `shoalmq config-keys`, and for error messages that say what is allowed.
 */

/** One key that takes a value. */
export interface ConfigLeaf {
  readonly key: string;
  readonly schema: z.ZodType;
}

/** One line of the configuration table. */
export interface Row {
  readonly key: string;
  readonly type: string;
  /** The default as it would be written in YAML, or empty if there is none. */
  readonly default: string;
  readonly meaning: string;
  /** Whether `shoalmq reload` takes a change of the key. */
  readonly isLive: boolean;
}

/** The part of JSON Schema that our keys use. */
interface JsonType {
  type?: string;
  const?: unknown;
  enum?: unknown[];
  anyOf?: JsonType[];
  oneOf?: JsonType[];
  properties?: Record<string, unknown>;
  items?: JsonType;
  minimum?: number;
  maximum?: number;
  pattern?: string;
  description?: string;
  default?: unknown;
}

let cached: ReadonlyMap<string, ConfigLeaf> | undefined;

/** The step of a key that stands for any name, as in `listeners.NAME.port`. */
const NAME = 'NAME';
/** The standard listeners have these keys too, but they are listed only under `listeners.NAME`. */
const LISTED_ONCE = /^listeners\.[a-z]+\.(kind|connectionsMax|tenant|(auth|limits|features)\..*)$/;
/** Finds the key of the node that a listener's key overrides. */
const OVERRIDE = /^listeners\.[^.]+\.((?:limits|features)\..+)$/;

/** Returns every key, in the order of declaration. */
export function configLeaves(): ReadonlyMap<string, ConfigLeaf> {
  cached ??= new Map(
    walk('', configSchema)
      .filter(({ key }) => !LISTED_ONCE.test(key))
      .map(leaf => [leaf.key, leaf]),
  );
  return cached;
}

function walk(prefix: string, schema: z.ZodType): ConfigLeaf[] {
  const shape = shapeOf(schema);
  if (shape === undefined) return [{ key: prefix, schema }];
  return Object.entries(shape).flatMap(([name, inner]) =>
    walk(prefix === '' ? name : `${prefix}.${name}`, inner),
  );
}

/** Returns the keys of a section, or undefined for a value. A section with several kinds has the keys of all of them. */
function shapeOf(section: z.ZodType): Record<string, z.ZodType> | undefined {
  if (section instanceof z.ZodPrefault) return shapeOf(section.unwrap() as z.ZodType);
  if (section instanceof z.ZodDiscriminatedUnion) {
    const shapes = (section.options as z.ZodObject[]).map(({ shape }) => shape);
    const kind = z.enum(shapes.map(shape => shape.kind.value)).describe(shapes[0]!.kind.description);
    return Object.assign({}, ...shapes, { kind });
  }
  if (!(section instanceof z.ZodObject)) return undefined;
  const named = section.def.catchall as z.ZodType | undefined;
  return named === undefined || named instanceof z.ZodNever
    ? section.shape
    : { ...section.shape, [NAME]: named };
}

/** Replaces the name in a key or section, such as `internal` in `listeners.internal.port`, by `NAME`. */
export function withAnyName(key: string): string {
  // Every object has a property `constructor`.
  return key.replace(/^(\w+)\.(?!constructor\b)[a-z][a-z0-9_-]{0,31}(?=\.|$)/, `$1.${NAME}`);
}

/** Returns the declaration of a key, also of one in a named section. */
export function leafOf(key: string): ConfigLeaf | undefined {
  if (key.includes(`.${NAME}.`)) return undefined;
  const leaf = configLeaves().get(key) ?? configLeaves().get(withAnyName(key));
  return leaf && { key, schema: leaf.schema };
}

/** Returns the facts of a key or section. An unknown one has those of the section around it. */
export function factsOf(key: string): KeyFacts {
  let facts: KeyFacts = {};
  let shape = shapeOf(configSchema);
  for (const name of key.split('.')) {
    const schema = shape?.[Object.hasOwn(shape, name) ? name : NAME];
    if (schema === undefined) break;
    facts = { ...facts, ...statedFacts(schema) };
    shape = shapeOf(schema);
  }
  return facts;
}

/** The table of all keys. */
export function configTable(): Row[] {
  return [...configLeaves().values()].map(leaf => {
    const json = jsonType(leaf);
    return {
      key: leaf.key,
      type: typeText(json),
      default: json.default === undefined ? '' : plain(json.default),
      meaning: json.description ?? '',
      isLive: factsOf(leaf.key).isLive === true,
    };
  });
}

/**
 * Returns the rows for the manual. A standard listener has only those in which it differs from a named one, and limits
 * and features are listed only for the node.
 */
export function listedRows(): Row[] {
  const rows = configTable().filter(({ key }) => !OVERRIDE.test(key));
  const cells = new Map(rows.map(row => [row.key, markdownCells(row)]));
  return rows.filter(({ key }) => key === withAnyName(key) || cells.get(withAnyName(key)) !== cells.get(key));
}

export function configMarkdown(): string {
  const lines = listedRows().map(row => `| \`${row.key}\` | ${markdownCells(row)} |`);
  return ['| key | default | takes | meaning |', '| --- | --- | --- | --- |', ...lines].join('\n');
}

function markdownCells({ default: initial, type, meaning, isLive }: Row): string {
  const takes = type
    .replace(/a whole number (\d+) to /g, '$1–')
    .replace(/text that matches (\S+)/, '`$1`')
    .replace('true | false', 'boolean')
    .replace('a list, each', 'list:')
    .replace(/ \| |, or /g, ', ');
  return [initial && `\`${initial}\``, takes, isLive ? `${meaning} (reload)` : meaning]
    .map(cell => cell.replaceAll('|', '\\|'))
    .join(' | ');
}

/** Describes the values that a key accepts. */
export function allowedText(leaf: ConfigLeaf): string {
  const json = jsonType(leaf);
  const unit = unitOf(leaf.key);
  const range = [json, ...(json.anyOf ?? [])].find(({ type }) => type === 'integer');
  if (unit === 'count' || range === undefined) return typeText(json);
  const bounds = `${amountWord(range.minimum!, unit)} to ${amountWord(range.maximum!, unit)}`;
  return `${typeText(json)}, or ${EXAMPLES[unit]}, from ${bounds}`;
}

function jsonType(leaf: ConfigLeaf): JsonType {
  return z.toJSONSchema(leaf.schema, { io: 'input' }) as JsonType;
}

function typeText(json: JsonType): string {
  if (json.anyOf) return json.anyOf.map(typeText).join(', or ');
  if (json.oneOf)
    return `a link with the kind ${json.oneOf.map(link => typeText(link.properties!.kind as JsonType)).join(' | ')}`;
  if (json.const !== undefined) return plain(json.const);
  if (json.enum) return json.enum.map(plain).join(' | ');
  if (json.type === 'boolean') return 'true | false';
  if (json.type === 'integer') return `a whole number ${json.minimum} to ${json.maximum}`;
  if (json.type === 'object')
    return `a mapping of ${Object.keys(json.properties ?? {}).join(', ') || 'names to texts'}`;
  if (json.type === 'array') return `a list, each ${typeText(json.items ?? {})}`;
  return json.pattern ? `text that matches ${json.pattern}` : 'text';
}

function plain(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}

/** Says that a key does not exist, and which one may be meant. */
export function unknownKeyText(key: string, source: string): string {
  const text = `${shownKey(key)} (from ${source}) is not a key`;
  const [, name = ''] = key.split('.');
  const [, ofNode = ''] = OVERRIDE.exec(key) ?? [];
  if (leafOf(ofNode) !== undefined && leafOf(`listeners.any.${ofNode}`) === undefined)
    return `${text}, because ${ofNode} cannot differ between listeners`;
  const keys = [...configLeaves().keys()];
  const near = nearest(
    key,
    keys.map(one => one.replace(NAME, () => name)).filter(one => one !== key && leafOf(one)),
  );
  if (near !== undefined) return `${text}, did you mean ${near}?`;
  const isBadName = leafOf(key) === undefined && keys.includes(key.replace(`.${name}.`, `.${NAME}.`));
  return isBadName
    ? `${text}, because a name is a lower-case letter and up to 31 of a-z, 0-9, _ and -`
    : text;
}

/**
 * Returns the candidate with the smallest edit distance if that is small for the key's length, or a candidate that the
 * key matches apart from a missing section prefix.
 */
export function nearest(key: string, candidates: readonly string[]): string | undefined {
  const wanted = key.toLowerCase().slice(0, 100);
  let best: string | undefined;
  let bestDistance = Math.max(2, Math.floor(wanted.length / 5)) + 1;
  for (const candidate of candidates) {
    const lower = candidate.toLowerCase();
    if (wanted.length > 3 && lower.endsWith(`.${wanted}`)) return candidate;
    const distance = editDistance(wanted, lower);
    if (distance < bestDistance) {
      best = candidate;
      bestDistance = distance;
    }
  }
  return best;
}
