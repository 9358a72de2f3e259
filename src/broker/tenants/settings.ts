import { isObject, jsonOf } from '../../common/base/json.js';
import { EXAMPLES, parseAmount, unitOf } from '../../common/base/units.js';
import { isPlainFilter } from '../../common/topic/topic.js';
import {
  type Domain,
  FEATURES,
  type Features,
  LIMITS,
  type OwnLimits,
  type SettingValue,
} from '../config/limits.js';
import { AMOUNTS, RATES, type Resource } from './tenants.js';

export type { Domain, SettingValue };

const QUOTA_MAX = 2 ** 50;

const range = (min: number, max: number) => ({ min, max });

export type QuotaName = `${Resource}Max`;

const QUOTAS = Object.fromEntries([
  ...AMOUNTS.map(amount => [`${amount}Max`, range(0, QUOTA_MAX)]),
  ...RATES.map(rate => [`${rate}Max`, range(1, QUOTA_MAX)]),
]);

export const SECTIONS = ['quotas', 'limits', 'features'] as const;
export type Section = (typeof SECTIONS)[number];

export const SETTINGS: Readonly<Record<Section, Readonly<Record<string, Domain>>>> = {
  quotas: QUOTAS,
  limits: Object.fromEntries(Object.entries(LIMITS).filter(([, key]) => 'isPerTenant' in key)),
  features: FEATURES,
};

/** The listeners, links and stores of a node are set up for these limits, so a tenant can only lower them. */
export const CAPPED_LIMITS = [
  'packetBytesMax',
  'topicBytesMax',
  'topicLevelsMax',
  'topicLevelBytesMax',
] as const;

export type Quotas = { readonly [Name in QuotaName]?: number };

/** A tenant's own settings. An absent limit or feature is that of the node, and an absent quota means none. */
export interface Settings {
  readonly quotas: Quotas;
  readonly limits: OwnLimits;
  readonly features: Partial<Features>;
}

export const NO_SETTINGS: Settings = { quotas: {}, limits: {}, features: {} };

/** Returns the quota's key as operators and clients read it. */
export function quotaKey(resource: Resource): string {
  return `quotas.${resource}Max`;
}

/** Converts an operator's text to a setting's value. An empty text gives null, which removes the setting. */
export function valueOfText(key: string, text: string): SettingValue | null {
  if (text === '') return null;
  if ('filtersMax' in (SETTINGS.features[key] ?? {})) return filtersOfText(text);
  if (text === 'true' || text === 'false') return text === 'true';
  return parseAmount(text, unitOf(key)) ?? text;
}

/** Takes filters between commas, or a list in JSON, which may be empty and whose filters may contain commas. */
function filtersOfText(text: string): string[] | string {
  if (!text.startsWith('[')) return text.split(',').map(filter => filter.trim());
  return (jsonOf(text) as string[] | undefined) ?? text;
}

/** Is the inverse of `valueOfText`. */
export function textOfValue(value: SettingValue): string {
  if (typeof value !== 'object') return String(value);
  const isPlain = value.length > 0 && !value.some(filter => /^[[\s]|,|\s$/.test(filter));
  return isPlain ? value.join(',') : JSON.stringify(value);
}

function describeDomain(key: string, domain: Domain): string {
  if ('filtersMax' in domain)
    return `a list of at most ${domain.filtersMax} topic filters, such as vehicles/#`;
  if ('choices' in domain) return domain.choices.join(' or ');
  const unit = unitOf(key);
  const units =
    unit === 'count'
      ? ''
      : `; the commands and the dashboard also take ${EXAMPLES[unit]}, with a point before decimals`;
  return `a whole number from ${domain.min} to ${domain.max}${units}`;
}

function isIn(domain: Domain, value: unknown): boolean {
  if ('filtersMax' in domain)
    return (
      Array.isArray(value) &&
      value.length <= domain.filtersMax &&
      value.every(filter => typeof filter === 'string' && isPlainFilter(filter))
    );
  if ('choices' in domain) return domain.choices.includes(value as string);
  return Number.isInteger(value) && (value as number) >= domain.min && (value as number) <= domain.max;
}

/**
 * Applies changes to settings, in which null removes a setting. Returns a sentence instead if a change is invalid.
 * `skipsUnknown` ignores the keys and values that only a later release knows.
 */
export function changeSettings(base: Settings, changes: unknown, skipsUnknown = false): Settings | string {
  if (!isObject(changes)) return 'the settings must be an object';
  const stray = Object.keys(changes).find(section => !Object.hasOwn(SETTINGS, section));
  if (stray !== undefined && !skipsUnknown)
    return `${JSON.stringify(stray.slice(0, 64))} is none of ${SECTIONS.join(', ')}`;
  const result: Record<string, Record<string, unknown>> = {};
  for (const section of SECTIONS) {
    const domains = SETTINGS[section];
    const changed = changes[section] ?? {};
    if (!isObject(changed)) return `${section} must be an object`;
    const values: Record<string, unknown> = (result[section] = { ...base[section] });
    for (const [key, value] of Object.entries(changed)) {
      if (!Object.hasOwn(domains, key)) {
        if (skipsUnknown) continue;
        return `a tenant has no ${section}.${key.slice(0, 64)}; it has ${Object.keys(domains).join(', ')}`;
      }
      if (value === null) delete values[key];
      else if (isIn(domains[key]!, value)) values[key] = value;
      else if (value !== undefined && !skipsUnknown)
        return `${section}.${key} must be ${describeDomain(key, domains[key]!)}`;
    }
  }
  return result as unknown as Settings;
}
