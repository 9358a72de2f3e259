/** Describes the keys of each kind of definition for a form. Types, ranges and defaults come from the configuration's schema. */
import { z } from 'zod';
import { appliesTo, BRIDGE_KINDS, bridgeSchema } from '../../../broker/config/bridges.js';
import type { ChainName } from '../../../broker/config/stored-chains.js';
import { type Data, model } from '../../../common/base/data.js';
import { SECRET_KEYS } from './secrets.js';
import { isLocalKey, SOURCE_SCHEMAS } from './stored.js';

const field = model('DefinitionField', {
  key: z.string(),
  type: z.enum(['text', 'texts', 'integer', 'boolean', 'mapping', 'items']),
  isRequired: z.boolean(),
  isSecret: z.boolean(),
  meaning: z.string().optional(),
  default: z.string().optional(),
  choices: z.array(z.string()).optional(),
  min: z.number().optional(),
  max: z.number().optional(),
});
export type Field = Data<typeof field>;

const byKind = z.record(z.string(), z.array(field));
export const fieldsSchema = z.object({ bridge: byKind, login: byKind, rights: byKind });

type Shape = Readonly<Record<string, z.ZodType>>;
type JsonSchema = z.core.JSONSchema.JSONSchema;

export function allFields(): Data<typeof fieldsSchema> {
  const fields = fieldsOf(bridgeSchema.shape);
  const bridge = Object.fromEntries(
    BRIDGE_KINDS.map(kind => [kind, fields.filter(({ key }) => appliesTo(kind, key))]),
  );
  return { bridge, login: sourceFields('login'), rights: sourceFields('rights') };
}

/** Leaves out the kinds that cannot work without a local file. */
function sourceFields(name: ChainName): Record<string, Field[]> {
  const shapes = SOURCE_SCHEMAS[name].element.options.map(({ shape }) => shape);
  const storable = shapes.filter(shape => !('file' in shape || 'module' in shape));
  return Object.fromEntries(storable.map(({ kind, ...shape }) => [kind.value, fieldsOf(shape)]));
}

function fieldsOf(shape: Shape): Field[] {
  return Object.entries(shape)
    .filter(([key]) => !isLocalKey(key))
    .map(([key, schema]) => {
      const json = z.toJSONSchema(schema, { unrepresentable: 'any' });
      const { success: isOptional, data: initial } = schema.safeParse(undefined);
      return {
        key,
        type: typeOf(json),
        isRequired: !isOptional,
        isSecret: SECRET_KEYS.includes(key),
        meaning: json.description || undefined,
        default: initial === undefined || typeof initial === 'object' ? undefined : String(initial),
        choices: json.type === 'boolean' ? ['true', 'false'] : json.enum?.map(String),
        min: json.minimum,
        max: json.maximum,
      };
    });
}

function typeOf({ type, anyOf, items }: JsonSchema): Field['type'] {
  if (type === 'array') return (items as JsonSchema).type === 'object' ? 'items' : 'texts';
  if (type === 'integer' || type === 'boolean') return type;
  if (type === 'object') return 'mapping';
  return anyOf === undefined ? 'text' : 'texts';
}
