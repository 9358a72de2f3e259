import { z } from 'zod';
import { isObject } from './json.js';

/** The building blocks of the schemas that declare what operators send and get. Types derive from those schemas. */

/** The read-only type of the values that a schema describes. */
export type Data<Schema extends z.ZodType> = Frozen<z.output<Schema>>;

/** Makes a type deeply read-only. */
export type Frozen<T> = T extends object ? { readonly [Key in keyof T]: Frozen<T[Key]> } : T;

/** Returns the schema of an object that has a name in the OpenAPI document, and so a class in generated clients. */
export function model<Shape extends z.ZodRawShape>(id: string, shape: Shape): z.ZodObject<Shape> {
  return z.object(shape).meta({ id });
}

/** Returns the schema of a record whose keys are counted before its values are checked, as zod does for an array. */
export function recordOf<Value extends z.ZodType>(value: Value, keysMax: number) {
  const count = (given: Record<string, z.input<Value>>, context: z.RefinementCtx) => {
    if (isObject(given) && Object.keys(given).length > keysMax)
      context.addIssue({ code: 'custom', message: `has more than ${keysMax} keys` });
    return given;
  };
  return z.preprocess(count, z.record(z.string(), value).meta({ maxProperties: keysMax }));
}

export const time = z.number().describe('Milliseconds since 1970.');
export const texts = z.array(z.string());
export const missing = texts.describe('The names of the nodes that did not answer.');
export const version = z
  .string()
  .describe('The version of the stored settings, for If-Match. It is "none" without any.');
export const warnings = texts.optional().describe('The reasons why the request may not do what was meant.');
