import { z } from 'zod';
import { isPlainFilter } from '../../common/topic/topic.js';

/** The building blocks of the schema, and the facts that a key states beside its type. */

/** The keys of a section have its facts, unless they state their own. */
export interface KeyFacts {
  /** True if a running node takes a new value at a reload. */
  readonly isLive?: boolean;
  /** True if no message or command may show the value. */
  readonly isSecret?: boolean;
  /** Returns an item of a secret list without its secrets, so that the rest of it can be shown. */
  readonly redactItem?: (item: object) => object;
  /** A `path` names a file or directory. A fault in `items` is reported with its place in the list. */
  readonly holds?: 'path' | 'host' | 'items';
}

const FACTS = new WeakMap<z.ZodType, KeyFacts>();

export function withFacts<Schema extends z.ZodType>(facts: KeyFacts, schema: Schema): Schema {
  const copy = schema.clone();
  FACTS.set(copy, { ...statedFacts(schema), ...facts });
  return copy;
}

/** Returns the facts of a schema, which it keeps when it is described, made optional or given a default. */
export function statedFacts(schema: z.ZodType): KeyFacts {
  const inner = schema._zod.parent ?? (schema.def as { innerType?: z.ZodType }).innerType;
  return FACTS.get(schema) ?? (inner === undefined ? {} : statedFacts(inner as z.ZodType));
}

export const live = <Schema extends z.ZodType>(schema: Schema) => withFacts({ isLive: true }, schema);
export const secret = <Schema extends z.ZodType>(schema: Schema) => withFacts({ isSecret: true }, schema);

export const text = z.string().min(1).max(4096);
export const filter = (example: string) =>
  text.refine(isPlainFilter, `must be a topic filter, such as ${example}`);
export const path = withFacts({ holds: 'path' }, text);
export const address = withFacts({ holds: 'host' }, text);
/** A certificate or a key that is written in place of the name of its file. */
export const pem = z
  .string()
  .max(32_768)
  .refine(value => value.includes('-----BEGIN '), 'must be PEM text, which has a line -----BEGIN');
export const file = (meaning: string) => path.optional().describe(meaning);

export const flag = (initial: boolean, meaning: string) => z.boolean().default(initial).describe(meaning);
export const whole = (initial: number, low: number, high: number, meaning = '') =>
  z.number().int().min(low).max(high).default(initial).describe(meaning);
export const optionalWhole = (low: number, high: number, meaning: string) =>
  z.number().int().min(low).max(high).optional().describe(meaning);
export const choice = <const T extends readonly string[]>(values: T, initial: T[number], meaning: string) =>
  z
    .enum(values)
    .default(initial as never)
    .describe(meaning);

export const countOrAuto = (meaning: string) =>
  z
    .union([z.literal('auto'), z.number().int().min(1).max(256)])
    .default('auto')
    .describe(meaning);

export const port = (initial: number) => whole(initial, 0, 65_535, 'port; 0 takes any free one');
