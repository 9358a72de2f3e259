/** Generates requests from the OpenAPI document: mostly such as it describes, and sometimes such as it forbids. */
import type { SeededRandom } from '../sim/random.js';

// biome-ignore lint/suspicious/noExplicitAny: the document is walked as plain JSON
type Schema = any;

export interface Operation {
  readonly method: string;
  /** The path as the document has it, such as `/api/v1/keys/{name}`. */
  readonly path: string;
  readonly parameters: readonly Schema[];
  readonly body: Schema;
}

export function operationsOf(document: Schema): Operation[] {
  return Object.entries<Schema>(document.paths).flatMap(([path, methods]) =>
    Object.entries<Schema>(methods).map(([method, { parameters, requestBody }]) => ({
      method: method.toUpperCase(),
      path,
      parameters,
      body: resolved(requestBody?.content['application/json'].schema, document.components.schemas),
    })),
  );
}

/** Replaces all references with the schemas that they name. */
function resolved(schema: Schema, schemas: Schema): Schema {
  const replace = (_: string, value: Schema) =>
    value?.$ref ? resolved(schemas[value.$ref.split('/').at(-1)], schemas) : value;
  return schema && JSON.parse(JSON.stringify(schema), replace);
}

const ODD_TEXTS = [
  '',
  ' ',
  '..',
  '#',
  '+/+',
  '$share/g/#',
  '$SYS/x',
  '\0',
  '\ud800',
  '__proto__',
  '<b>ü😀',
  '%',
  '::/0',
  'AAAA',
  'x'.repeat(700),
];
const ODD_VALUES = [null, true, -1, 0.5, 2 ** 53, 1e308, 'text', [], [[]], {}, { constructor: null }];

export class RequestGenerator {
  private readonly random: SeededRandom;
  private readonly names: readonly string[];
  private readonly oddRate: number;

  /** `names` are strings that mean something to the broker. `oddRate` is the share of values that may be invalid. */
  constructor(random: SeededRandom, names: readonly string[], oddRate: number) {
    this.random = random;
    this.names = names;
    this.oddRate = oddRate;
  }

  /** Returns the request line and the body. `fixed` sets query parameters, or leaves them out if it has undefined. */
  request(
    { method, path, parameters, body }: Operation,
    fixed: Record<string, string | undefined> = {},
  ): [string, unknown] {
    const query = new URLSearchParams();
    let filled = path;
    for (const { name, in: place, required, schema } of parameters) {
      const isFixed = place === 'query' && name in fixed;
      const value = isFixed
        ? fixed[name]
        : required || this.random.chance(0.3)
          ? this.value(schema)
          : undefined;
      const texts = [value].flat().flatMap(one => (one === undefined ? [] : [textOf(one)]));
      if (place === 'query') for (const text of texts) query.append(name, text);
      else filled = filled.replace(`{${name}}`, encodeURIComponent(texts[0] || 'x'));
    }
    return [`${method} ${filled.replace('{*}', 'x')}?${query}`, body && this.value(body)];
  }

  value(schema: Schema): unknown {
    const { random } = this;
    if (random.chance(this.oddRate)) return random.pick(ODD_VALUES);
    if ('const' in schema) return schema.const;
    if (schema.enum !== undefined) return random.pick(schema.enum);
    const choices = schema.anyOf ?? schema.oneOf;
    if (choices !== undefined) return this.value(random.pick(choices));
    const some = <T>(make: () => T) => Array.from({ length: random.below(3) }, make);
    switch (schema.type) {
      case 'object': {
        const wanted = Object.entries(schema.properties ?? {}).filter(
          ([name]) => schema.required?.includes(name) || random.chance(0.5),
        );
        const { additionalProperties: other } = schema;
        const others = other ? some(() => [this.text(), other] as const) : [];
        return Object.fromEntries([...wanted, ...others].map(([name, field]) => [name, this.value(field)]));
      }
      case 'array':
        return schema.maxItems === 2
          ? [this.value(schema.items), this.value(schema.items)]
          : some(() => this.value(schema.items));
      case 'integer':
      case 'number':
        return random.pick([schema.minimum ?? 0, 1, 1, 2, schema.maximum ?? 65_536]);
      case 'boolean':
        return random.chance(0.5);
      default:
        return this.text();
    }
  }

  private text(): string {
    return this.random.pick(this.random.chance(3 * this.oddRate) ? ODD_TEXTS : this.names);
  }
}

/** Returns a value as a URL can carry it, which excludes unpaired surrogates. */
function textOf(value: unknown): string {
  return Buffer.from(typeof value === 'string' ? value : JSON.stringify(value)).toString();
}
