/** Builds the sections `limits` and `features` of the node and of a listener from the declarations in limits.ts. */
import { z } from 'zod';
import { FEATURES, type Features, isPerListener, LIMITS, type OwnLimits, type Setting } from './limits.js';
import { choice, filter, flag, live, optionalWhole, whole, withFacts } from './values.js';

function section<Keys extends Readonly<Record<string, Setting>>>(keys: Keys) {
  const schemaOf = (key: Setting): z.ZodType => {
    if ('min' in key && key.isOptional) return optionalWhole(key.min, key.max, key.meaning);
    if ('min' in key) return whole(key.initial as number, key.min, key.max, key.meaning);
    if ('filtersMax' in key)
      return z.array(filter('vehicles/+/position')).max(key.filtersMax).default([]).describe(key.meaning);
    if (typeof key.initial === 'boolean') return flag(key.initial, key.meaning);
    return choice(key.choices as readonly string[], key.initial as string, key.meaning);
  };
  const shape = Object.entries(keys).map(([name, key]) => [
    name,
    withFacts({ isLive: !key.isFixed }, schemaOf(key)),
  ]);
  type Shape = {
    -readonly [Name in keyof Keys]: Keys[Name] extends { isOptional: true }
      ? z.ZodOptional<z.ZodNumber>
      : z.ZodDefault<z.ZodType<Keys[Name]['initial']>>;
  };
  return z.strictObject(Object.fromEntries(shape) as Shape).prefault({} as never);
}

export const limits = section(LIMITS);
export const features = section(FEATURES);

/** Returns the keys of a section that a listener may have. They have no defaults, so that an absent key is inherited. */
function ofListener<Values>(name: 'limits' | 'features', node: z.ZodPrefault<z.ZodObject>) {
  const shape = Object.entries(node.unwrap().shape)
    .filter(([key]) => isPerListener(name, key))
    .map(([key, schema]) => [
      key,
      schema.unwrap().optional().describe(`overrides ${name}.${key} for the clients of this listener`),
    ]);
  return live(z.strictObject(Object.fromEntries(shape)) as z.ZodType as z.ZodType<Values, object>).prefault(
    {},
  );
}

export const listenerOverrides = {
  limits: ofListener<OwnLimits>('limits', limits),
  features: ofListener<Partial<Features>>('features', features),
};
