/** Reads a YAML file by its schema, as leniently as the configuration file is read. No fault quotes a value. */
import type { Alias, LineCounter, Node, Scalar, YAMLMap } from 'yaml';
import { z } from 'zod';
import { ShoalError } from '../../base/errors.js';
import { PLAIN_ERRORS } from '../../base/schema-errors.js';
import { UNREADABLE, UNREADABLE_ERROR } from '../../base/written-text.js';
import { keysOf, unwrapped } from '../../config/defaults.js';
import { nearest } from '../../config/keys.js';
import { withAmounts } from '../../config/readings.js';
import { shownKey } from '../../config/redaction.js';
import { lostEntries, readingsOf, syntaxErrorOf, withPlainBlanks, yaml } from '../../config/sources.js';
import { clean } from '../../control/finding.js';
import type { Path } from './setup.js';
import { NUMBER_TAG, withVariables } from './variables.js';

const { isAlias, isMap, isScalar, isSeq, ...library } = yaml();

const FAULTS_SHOWN_MAX = 20;
/** Aliases let a small file stand for a huge or an endless one. */
const VALUES_MAX = 2_000_000;
const DEPTH_MAX = 16;
const ANYTHING = z.unknown();

export class SetupDocument {
  private readonly name: string;
  private readonly env: NodeJS.ProcessEnv;
  private readonly lineCounter: LineCounter = new library.LineCounter();
  private readonly root: unknown;
  private readonly targets = new Map<Alias, Node | undefined>();
  /** The position of each value in the text, by its path as JSON. */
  private readonly offsets = new Map<string, number>();
  private readonly faults: { readonly line: number; readonly text: string }[] = [];
  private valueCount = 0;

  /** @throws ShoalError SHOAL_CONFIG_INVALID if the text is not YAML. */
  constructor(name: string, text: string, env: NodeJS.ProcessEnv) {
    this.name = name;
    this.env = env;
    const { lineCounter } = this;
    const document = library.parseDocument(withPlainBlanks(text), {
      lineCounter,
      customTags: [{ tag: NUMBER_TAG, resolve: (text: string) => text }],
      prettyErrors: false,
      logLevel: 'error',
    });
    const unknownTag = document.warnings.find(({ code }) => code === 'TAG_RESOLVE_FAILED');
    if (unknownTag !== undefined) document.errors.push(unknownTag);
    const error = syntaxErrorOf(document);
    if (error !== undefined)
      this.faults.push({ line: lineCounter.linePos(error.offset).line, text: error.message });
    for (const { offset, message } of lostEntries(document, withPlainBlanks(text)))
      this.faults.push({ line: lineCounter.linePos(offset).line, text: message });
    this.root = document.contents;
    // A failed export leaves an empty file, with which --prune would delete everything.
    if (error === undefined && isEmpty(this.root))
      this.addFault([], 'is empty; for a setup without settings, write {}');
    this.throwFaults();
    const anchors = new Map<string, Node>();
    library.visit(document, {
      Node: (_, node) => {
        if (isAlias(node)) this.targets.set(node, anchors.get(node.source));
        else if (node.anchor !== undefined) anchors.set(node.anchor, node);
      },
    });
  }

  /** @throws ShoalError SHOAL_CONFIG_INVALID with all faults. */
  parse<Schema extends z.ZodType>(schema: Schema): z.output<Schema> {
    const written = this.read(this.root, schema, []);
    this.throwFaults();
    const { data, error } = schema.safeParse(written, PLAIN_ERRORS);
    for (const { path, message } of error?.issues ?? []) this.addFault(path as Path, message);
    this.throwFaults();
    return data!;
  }

  /** The fault has the line of the nearest value that the file has. */
  addFault(path: Path, text: string, subject = pathText(path)): void {
    let offset: number | undefined;
    for (let length = path.length; length > 0; length--)
      offset ??= this.offsets.get(JSON.stringify(path.slice(0, length)));
    this.faults.push({
      line: offset === undefined ? 1 : this.lineCounter.linePos(offset).line,
      text: `${subject} ${text}`,
    });
  }

  throwFaults(): void {
    const { faults, name } = this;
    if (faults.length === 0) return;
    const all = faults
      .toSorted((one, other) => one.line - other.line)
      .map(({ line, text }) => clean(`${name} line ${line}: ${text}`));
    const others =
      all.length > FAULTS_SHOWN_MAX ? [`and ${all.length - FAULTS_SHOWN_MAX} further faults`] : [];
    throw new ShoalError('SHOAL_CONFIG_INVALID', [...all.slice(0, FAULTS_SHOWN_MAX), ...others].join('\n'), {
      remedy: 'Correct that, and run the command again. Nothing was changed.',
    });
  }

  private resolved(node: unknown, path: Path): unknown {
    if (++this.valueCount > VALUES_MAX || path.length > DEPTH_MAX) {
      this.addFault(path, 'is nested too deeply, or makes the file too large');
      this.throwFaults();
    }
    if (!isAlias(node)) return node;
    const target = this.targets.get(node);
    if (target === undefined)
      this.addFault(path, 'is an alias without an anchor; a text that begins with * needs quotes');
    return target ?? new library.Scalar('*');
  }

  private read(written: unknown, field: z.ZodType, path: Path): unknown {
    const node = this.resolved(written, path);
    const schema = unwrapped(field);
    if (isMap(node)) return this.readMapping(node, schema, path);
    if (isSeq(node)) {
      const element = schema instanceof z.ZodArray ? (schema.element as z.ZodType) : ANYTHING;
      return node.items.map((item, at) => this.read(item, element, this.placed(path, at, item)));
    }
    if (!isEmpty(node)) return this.readScalar(node as Scalar, schema, path);
    if (requestPartOf(path) === 'body' && isScalar(node) && node.source) return null;
    if (schema instanceof z.ZodObject && typeof path.at(-1) === 'string') return {};
    if (schema instanceof z.ZodMap || (schema instanceof z.ZodArray && path.length <= 2)) return undefined;
    // A forgotten name must not turn the rules of one user into rules for all.
    this.addFault(path, 'has no value; a text that begins with # needs quotes');
    return undefined;
  }

  private readMapping(node: YAMLMap, schema: z.ZodType, path: Path): unknown {
    const pairs = this.pairsOf(node, path);
    const kind = this.resolved(pairs.get('kind')?.value, path);
    const keys = keysOf(schema, isScalar(kind) ? kind.value : undefined);
    const { valueType = ANYTHING } = schema.def as { readonly valueType?: z.ZodType };
    const entries = [...pairs].flatMap(([name, { key, value }]): [string, unknown][] => {
      const inner = this.placed(path, name, key);
      if (keys === undefined || Object.hasOwn(keys, name))
        return [[name, this.read(value, keys?.[name] ?? valueType, inner)]];
      const near = nearest(name, Object.keys(keys));
      const hint =
        near === undefined
          ? `; the keys here are ${Object.keys(keys).join(', ')}`
          : `, did you mean ${near}?`;
      this.addFault(inner, `is not a key${hint}`);
      return [];
    });
    return schema instanceof z.ZodMap ? new Map(entries) : Object.fromEntries(entries);
  }

  /** Returns the pairs of a mapping by their keys as written. It includes those that `<<` merges into it. */
  private pairsOf(node: YAMLMap, path: Path): Map<string, YAMLMap['items'][number]> {
    const pairs = new Map(
      node.items.map(pair => [isScalar(pair.key) ? this.textAt(pair.key, path) : '', pair]),
    );
    const inner = [...path, '<<'];
    const merged = this.resolved(pairs.get('<<')?.value, path);
    if (!isMap(merged) && !isSeq(merged)) return pairs;
    pairs.delete('<<');
    for (const item of isSeq(merged) ? merged.items : [merged]) {
      const source = this.resolved(item, inner);
      if (!isMap(source)) this.addFault(inner, 'must be a mapping');
      else
        for (const [name, pair] of this.pairsOf(source, inner)) if (!pairs.has(name)) pairs.set(name, pair);
    }
    return pairs;
  }

  private readScalar(node: Scalar, schema: z.ZodType, path: Path): unknown {
    const text = this.textAt(node, path);
    if (node.tag === NUMBER_TAG) return this.numberOf(text.trim(), path);
    if (
      /^\$\{\w+\}$/.test(text) &&
      text === textOf(node) &&
      requestPartOf(path) === undefined &&
      /^(password|passphrase|secret|url)$/.test(String(path.at(-1)))
    )
      this.addFault(path, 'names a variable in lower case; write its name in capitals');
    // A name such as 007 must not become 7.
    const typed = typeof node.value !== 'string' && String(node.value) === text ? [node.value] : [];
    const fits = (reading: unknown) => schema.safeParse(reading).success;
    const direct = [...typed, text].find(fits);
    if (direct !== undefined) return direct;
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

  private textAt(node: Scalar, path: Path): string {
    const addFault = (text: string) =>
      this.faults.push({
        line: this.lineCounter.linePos(node.range?.[0] ?? 0).line,
        text: `${pathText(path)} ${text}`,
      });
    if (textOf(node).includes(UNREADABLE)) addFault(UNREADABLE_ERROR);
    return withVariables(textOf(node), this.env, name =>
      addFault(`needs the environment variable ${name}, which is not set or empty`),
    );
  }

  private placed(path: Path, step: string | number, node: unknown): Path {
    const inner = [...path, step];
    const offset = (node as Node | null)?.range?.[0];
    if (offset !== undefined) this.offsets.set(JSON.stringify(inner), offset);
    return inner;
  }
}

/** Says whether a value lies inside the `body` or the `headers` of a source, where users choose the keys. */
function requestPartOf([section, , , key, inner]: Path): 'body' | 'headers' | undefined {
  return section === 'auth' && inner !== undefined && (key === 'body' || key === 'headers') ? key : undefined;
}

function isEmpty(node: unknown): boolean {
  return node === null || node === undefined || (isScalar(node) && node.value === null);
}

function textOf({ source, value }: Scalar): string {
  return typeof value === 'string' ? value : (source ?? String(value));
}

function pathText(path: Path): string {
  const steps = path.map(step => (typeof step === 'number' ? `[${step}]` : `.${shownKey(step)}`));
  return steps.join('').slice(1) || 'the file';
}
