import { z } from 'zod';
import { type Domain, SETTINGS, type Section } from '../../tenants/settings.js';

function valueIn(domain: Domain): z.ZodType<number | string | boolean> {
  return 'choices' in domain ? z.literal(domain.choices) : z.int().min(domain.min).max(domain.max);
}

/** Returns the schema of changes to one section of a tenant's settings, in which null removes a setting. */
export function changesOf(section: Section) {
  const fields = Object.entries(SETTINGS[section]).map(
    ([key, domain]) => [key, valueIn(domain).nullish()] as const,
  );
  return z.strictObject(Object.fromEntries(fields)).optional();
}
