import { z } from 'zod';
import { type Domain, SETTINGS, type Section, type SettingValue } from '../../../broker/tenants/settings.js';
import { isPlainFilter } from '../../../common/topic/topic.js';

function valueIn(domain: Domain): z.ZodType<SettingValue> {
  if ('filtersMax' in domain)
    return z.array(z.string().refine(isPlainFilter, 'must be a topic filter')).max(domain.filtersMax);
  return 'choices' in domain ? z.literal(domain.choices) : z.int().min(domain.min).max(domain.max);
}

/** Returns the schema of changes to one section of a tenant's settings, in which null removes a setting. */
export function changesOf(section: Section) {
  const fields = Object.entries(SETTINGS[section]).map(
    ([key, domain]) => [key, valueIn(domain).nullish()] as const,
  );
  return z.strictObject(Object.fromEntries(fields)).optional();
}
