import { z } from 'zod';

/** The building blocks of the schemas that declare what operators send and get. Types derive from those schemas. */

/** The read-only type of the values that a schema describes. */
export type Data<Schema extends z.ZodType> = Frozen<z.output<Schema>>;

/** Makes a type deeply read-only. */
export type Frozen<T> = T extends object ? { readonly [Key in keyof T]: Frozen<T[Key]> } : T;

/** Returns the schema of an object that has a name in the OpenAPI document, and so a class in generated clients. */
export function model<Shape extends z.ZodRawShape>(id: string, shape: Shape): z.ZodObject<Shape> {
  return z.object(shape).meta({ id });
}

export const time = z.number().describe('Milliseconds since 1970.');
export const texts = z.array(z.string());
export const missing = texts.describe('The names of the nodes that did not answer.');
export const warnings = texts.optional().describe('The reasons why the request may not do what was meant.');
