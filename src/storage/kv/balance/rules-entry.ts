import { isObject, jsonObjectOf } from '../../../common/base/json.js';
import { changedRules, DEFAULT_RULES, type Rules } from './rules.js';

/**
 * The operators' changes to the rules, stored as one entry of the shared map. The entry with the later time wins as a
 * whole. The map is lost when all nodes stop, so each node saves the latest entry and republishes it if the map has an
 * older one. A release with more rules writes a higher version, which older releases ignore, so rules should be changed
 * only after an upgrade is complete.
 */
export interface RuleOverrides {
  /** The rules that differ from the defaults. */
  readonly changes: Readonly<Partial<Rules>>;
  /** The sorted names of the balancers that are stopped on all stores. */
  readonly stopped: readonly string[];
  /**
   * The time of the change in milliseconds since 1970, or 0 if there was none. It is always later than the previous
   * one.
   */
  readonly atMs: number;
}

export const NO_OVERRIDES: RuleOverrides = { changes: {}, stopped: [], atMs: 0 };

/** The key of the overrides in the shared map. */
export const RULES_KEY = 'rules';

const VERSION = 1;
const ENTRY_BYTES_MAX = 4096;
const STOPPED_MAX = 32;

/** Encodes the overrides into a new buffer. */
export function encodeOverrides({ changes, stopped, atMs }: RuleOverrides): Uint8Array {
  return new Uint8Array(Buffer.from(JSON.stringify({ version: VERSION, rules: changes, stopped, atMs })));
}

/**
 * Decodes overrides. It returns undefined if they are malformed, inconsistent or from a newer release, and never
 * throws.
 */
export function decodeOverrides(bytes: Uint8Array): RuleOverrides | undefined {
  if (bytes.length > ENTRY_BYTES_MAX) return undefined;
  const found = jsonObjectOf(Buffer.from(bytes).toString());
  if (found?.version !== VERSION) return undefined;
  const { rules: changes, stopped, atMs } = found;
  if (!isObject(changes) || typeof changedRules(DEFAULT_RULES, changes) === 'string') return undefined;
  if (!Array.isArray(stopped) || stopped.length > STOPPED_MAX) return undefined;
  if (!stopped.every(name => typeof name === 'string')) return undefined;
  if (!Number.isSafeInteger(atMs) || (atMs as number) < 0) return undefined;
  return { changes, stopped, atMs: atMs as number };
}

/** Applies the overrides to `base`. It returns `base` unchanged if the result would be inconsistent. */
export function rulesOf({ changes }: RuleOverrides, base: Rules = DEFAULT_RULES): Rules {
  const rules = changedRules(base, changes);
  return typeof rules === 'string' ? base : rules;
}
