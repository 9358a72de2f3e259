/** Reads a setup by its schema, as leniently as the configuration file is read. No fault quotes a value. */
import { setFlagsFromString } from 'node:v8';
import { z } from 'zod';
import { clean } from '../../../admin/control/finding.js';
import { keysOf, unwrapped } from '../../../broker/config/defaults.js';
import { nearest } from '../../../broker/config/keys.js';
import { thousandsError, withAmounts } from '../../../broker/config/readings.js';
import { shownKey } from '../../../broker/config/redaction.js';
import {
  freePartOf,
  isSecretAt,
  isUnresolved,
  type Path,
  withoutLineEnd,
} from '../../../broker/config/secret-texts.js';
import { readingsOf } from '../../../broker/config/sources.js';
import { withoutReferences, withVariables } from '../../../broker/config/variables.js';
import { YamlFile, type YamlNode } from '../../../broker/config/yaml-file.js';
import {
  LITERAL_TAG,
  NUMBER_TAG,
  type YamlMapping,
  type YamlPair,
  type YamlScalar,
} from '../../../broker/config/yaml-syntax.js';
import { ShoalError } from '../../../common/base/errors.js';
import { PLAIN_ERRORS } from '../../../common/base/schema-errors.js';
import { UNREADABLE, UNREADABLE_ERROR } from '../../../common/base/written-text.js';
import { warn } from '../node-requests.js';

const FAULTS_SHOWN_MAX = 20;
const LARGE_LENGTH = 4 * 2 ** 20;
const ANYTHING = z.unknown();
const UNRESOLVED = `looks like a reference to a variable, but only the form \${NAME}, in capitals, is replaced. If it is meant as written, put ${LITERAL_TAG} before it`;

export class SetupDocument {
  private readonly name: string;
  private readonly env: NodeJS.ProcessEnv;
  private readonly file: YamlFile;
  private readonly indexes = new Map<YamlNode, Map<string, YamlPair<YamlNode>>>();

  /** @throws ShoalError SHOAL_CONFIG_INVALID if the text is not YAML. */
  constructor(name: string, text: string, env: NodeJS.ProcessEnv) {
    this.name = name;
    this.env = env;
    // V8 would let the heap grow to four times its live objects.
    if (text.length > LARGE_LENGTH) setFlagsFromString('--heap-growing-percent=30');
    this.file = new YamlFile(text);
    this.throwFaults();
    // A failed export leaves an empty file, with which --prune would delete everything.
    if (this.file.root === undefined) this.addFault([], 'is empty; for a setup without settings, write {}');
    this.throwFaults();
  }

  /** @throws ShoalError SHOAL_CONFIG_INVALID with all faults. */
  parse<Schema extends z.ZodType>(schema: Schema): z.output<Schema> {
    const written = this.read(this.file.root!, schema, []);
    this.throwFaults();
    const { data, error } = schema.safeParse(written, PLAIN_ERRORS);
    for (const { path, message } of error?.issues ?? []) this.addFault(path as Path, message);
    this.throwFaults();
    return data!;
  }

  /** The fault has the line of the nearest value that the file has. */
  addFault(path: Path, text: string, subject = pathText(path)): void {
    let [node, offset] = [this.file.root, 0];
    for (const step of path) {
      const pair = node?.kind === 'mapping' ? this.indexOf(node).get(String(step)) : undefined;
      node = node?.kind === 'list' ? node.items[Number(step)] : pair?.value;
      offset = (pair ?? node)?.offset ?? offset;
    }
    this.file.faults.push({ offset, text: `${subject} ${text}` });
  }

  throwFaults(): void {
    const { faults } = this.file;
    if (faults.length === 0) return;
    const all = faults.toSorted((one, other) => one.offset - other.offset).map(fault => this.withLine(fault));
    const others =
      all.length > FAULTS_SHOWN_MAX ? [`and ${all.length - FAULTS_SHOWN_MAX} further faults`] : [];
    throw new ShoalError('SHOAL_CONFIG_INVALID', [...all.slice(0, FAULTS_SHOWN_MAX), ...others].join('\n'), {
      remedy: 'Correct that, and run the command again. Nothing was changed.',
    });
  }

  private indexOf(mapping: YamlMapping<YamlNode>): Map<string, YamlPair<YamlNode>> {
    return this.indexes.getOrInsertComputed(
      mapping,
      () => new Map(mapping.pairs.map(pair => [withVariables(pair.key, this.env), pair])),
    );
  }

  private withLine({ offset, text }: { readonly offset: number; readonly text: string }): string {
    return clean(`${this.name} line ${this.file.lineAt(offset)}: ${text}`);
  }

  private read(node: YamlNode, field: z.ZodType, path: Path): unknown {
    const schema = unwrapped(field);
    if (node.kind === 'mapping') return this.readMapping(node, schema, path);
    if (node.kind === 'list') {
      const element = schema instanceof z.ZodArray ? (schema.element as z.ZodType) : ANYTHING;
      return node.items.map((item, at) => this.read(item, element, [...path, at]));
    }
    if (node.value !== null) return this.readScalar(node, schema, path);
    if (freePartOf(path) === 'body' && node.text !== '') return null;
    if (schema instanceof z.ZodObject && typeof path.at(-1) === 'string') return {};
    if (schema instanceof z.ZodMap || (schema instanceof z.ZodArray && path.length <= 2)) return undefined;
    // A forgotten name must not turn the rules of one user into rules for all.
    const found =
      node.text === '' ? `a text that begins with ${node.anchor ? '&' : '#'}` : `the text ${node.text}`;
    this.addFault(path, `has no value; ${found} needs quotes`);
    return undefined;
  }

  private readMapping({ pairs }: YamlMapping<YamlNode>, schema: z.ZodType, path: Path): unknown {
    const kind = pairs.find(({ key }) => key === 'kind')?.value;
    const keys = keysOf(schema, kind?.kind === 'scalar' && withVariables(kind.text, this.env).toLowerCase());
    const { valueType = ANYTHING } = schema.def as { readonly valueType?: z.ZodType };
    const entries = new Map<string, unknown>();
    for (const { key, offset, value } of pairs) {
      const name = this.expanded({ text: key, offset }, path);
      const inner = [...path, name];
      if (entries.has(name)) this.addFault(inner, 'appears twice');
      else if (keys === undefined || Object.hasOwn(keys, name))
        entries.set(name, this.read(value, keys?.[name] ?? valueType, inner));
      else {
        const near = nearest(name, Object.keys(keys));
        const hint = near ? `, did you mean ${near}?` : `; the keys here are ${Object.keys(keys).join(', ')}`;
        this.addFault(inner, `is not a key${hint}`);
      }
    }
    return schema instanceof z.ZodMap ? entries : Object.fromEntries(entries);
  }

  private readScalar(node: YamlScalar, schema: z.ZodType, path: Path): unknown {
    if (node.tag === LITERAL_TAG) return node.text;
    if (node.tag === NUMBER_TAG) return this.numberOf(this.expanded(node, path).trim(), path);
    if (isUnresolved(withoutReferences(node.text), path)) this.addFault(path, UNRESOLVED);
    const doubt = this.file.cutSecret(node, path);
    if (doubt !== undefined) warn(this.withLine({ offset: node.offset, text: `${pathText(path)} ${doubt}` }));
    const text = isSecretAt(path) ? withoutLineEnd(this.expanded(node, path)) : this.expanded(node, path);
    const typed = typeof node.value === 'string' || freePartOf(path) === 'headers' ? [] : [node.value];
    const fits = (reading: unknown) => schema.safeParse(reading).success;
    const direct = [...typed, text].find(fits);
    if (direct !== undefined) return direct;
    const ambiguity = thousandsError(text);
    if (ambiguity !== undefined) this.addFault(path, ambiguity);
    // Only a choice may be read in another case. In a rule or a URL, that would change the meaning.
    const isChoice = schema instanceof z.ZodEnum || schema instanceof z.ZodLiteral;
    const readings = withAmounts(String(path.at(-1)), readingsOf(text)).filter(
      reading => isChoice || typeof reading !== 'string',
    );
    return readings.find(fits) ?? readings.findLast(reading => typeof reading === 'number') ?? text;
  }

  /** An empty text comes from a missing variable, which is a fault already. */
  private numberOf(text: string, path: Path): number {
    const number = Number(text);
    if (text !== '' && !(Number.isFinite(number) && String(number) === text))
      this.addFault(
        path,
        `must be a number with at most 15 digits and no needless zeros; for a text, remove ${NUMBER_TAG}`,
      );
    return number;
  }

  private expanded({ text, offset }: { readonly text: string; readonly offset: number }, path: Path): string {
    const addFault = (fault: string) => this.file.faults.push({ offset, text: `${pathText(path)} ${fault}` });
    if (text.includes(UNREADABLE)) addFault(UNREADABLE_ERROR);
    return withVariables(text, this.env, name =>
      addFault(`needs the environment variable ${name}, which is not set or empty`),
    );
  }
}

function pathText(path: Path): string {
  const steps = path.map(step => (typeof step === 'number' ? `[${step}]` : `.${shownKey(step)}`));
  return steps.join('').slice(1) || 'the file';
}
