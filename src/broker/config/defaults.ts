import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { isObject } from '../../common/base/json.js';

type Fields = Readonly<Record<string, unknown>>;

/** Returns the schema of a key's value, without its default. */
export function unwrapped(schema: z.ZodType): z.ZodType {
  const { innerType } = schema.def as { readonly innerType?: z.ZodType };
  return innerType === undefined ? schema : unwrapped(innerType);
}

/** Returns the keys of a mapping. The kind decides if there are several. */
export function keysOf(schema: z.ZodType, kind: unknown): Readonly<Record<string, z.ZodType>> | undefined {
  if (schema instanceof z.ZodObject) return schema.shape;
  if (!(schema instanceof z.ZodDiscriminatedUnion)) return undefined;
  return (schema.options as z.ZodObject[]).find(({ shape }) => shape.kind.value === kind)?.shape;
}

/**
 * Returns the settings in the order of their schema, and without the keys that have their default. Settings with the same
 * meaning therefore give the same result. A value that does not fit, such as a hidden secret, stays as it is.
 */
export function withoutDefaults(schema: z.ZodType, settings: object): Fields {
  const fields = settings as Fields;
  const entries = Object.entries(keysOf(schema, fields.kind) ?? {}).flatMap(([key, field]) => {
    if (fields[key] === undefined) return [];
    const value = field.safeParse(fields[key]).data ?? fields[key];
    const initial = field.safeParse(undefined).data ?? false;
    return isDeepStrictEqual(value, initial) ? [] : [[key, plainest(unwrapped(field), value)]];
  });
  return Object.fromEntries(entries);
}

function plainest(schema: z.ZodType, value: unknown): unknown {
  if (isObject(value)) return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
  if (!Array.isArray(value)) return value;
  if (schema instanceof z.ZodArray)
    return value.map(item => (isObject(item) ? withoutDefaults(schema.element as z.ZodType, item) : item));
  // The key takes one value or a list.
  return value.length === 1 ? value[0] : value;
}

/** Returns the keys whose values differ. */
export function changedKeys(before: Fields, after: Fields): string[] {
  return Object.keys({ ...before, ...after }).filter(key => !isDeepStrictEqual(before[key], after[key]));
}
