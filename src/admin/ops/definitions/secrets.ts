/** Hides the secrets of a definition, and gives them back to an edit that leaves its target as it is. */
import { isDeepStrictEqual } from 'node:util';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { HIDDEN, HIDDEN_NUMBER, shownTargetUrl } from '../../../broker/config/redaction.js';
import type { Settings } from '../../../broker/records/definitions.js';
import { isObject } from '../../../common/base/json.js';

export const SECRET_KEYS: readonly string[] = ['password', 'passphrase', 'keyPem', 'secret'];
/** Each header, and each text and number in a body, is a secret, unless it is empty or only a placeholder. */
const MAPPING_KEYS: readonly string[] = ['headers', 'body'];
const URL_KEYS: readonly string[] = ['url', 'jwksUrl'];
/** These keys decide who receives a secret, and in which form. */
const TARGET_KEYS = [...URL_KEYS, 'kind', 'username', 'caPem', 'serverName', 'saslMechanism', 'publicKeyPem'];
const PLACEHOLDER = /^\$\{[\w.]+\}$/;
const PRIVATE_KEY = /PRIVATE KEY-----/;

function mapValues(fields: Settings, change: (value: unknown, key: string) => unknown): Settings {
  return Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, change(value, key)]));
}

export const SECRETS =
  'A secret that is left out or is "(not shown)" is kept while the target stays the same; null removes it.';

export function withoutSecrets(settings: Settings): Settings {
  return mapValues(settings, (value, key) => {
    if (URL_KEYS.includes(key)) return Array.isArray(value) ? value.map(hiddenUrl) : hiddenUrl(value);
    if (MAPPING_KEYS.includes(key))
      return isObject(value) ? mapValues(value, key === 'body' ? hiddenBodyValue : hiddenValue) : HIDDEN;
    // Many files of certificates also hold the key.
    return SECRET_KEYS.includes(key) || (typeof value === 'string' && PRIVATE_KEY.test(value))
      ? HIDDEN
      : value;
  });
}

function hiddenValue(value: unknown): unknown {
  return typeof value === 'string' && (value === '' || PLACEHOLDER.test(value)) ? value : HIDDEN;
}

function hiddenBodyValue(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(hiddenBodyValue);
  if (isObject(value)) return mapValues(value, hiddenBodyValue);
  if (typeof value === 'number') return HIDDEN_NUMBER;
  return typeof value === 'string' ? hiddenValue(value) : value;
}

/** The schema allows no secret among the parameters of PostgreSQL. */
function hiddenUrl(url: unknown): string {
  if (typeof url !== 'string') return HIDDEN;
  return sinkKindOf(url) === 'postgres'
    ? url.replace(/(?<=\/\/[^:/]*:)[^/]*@/s, `${HIDDEN}@`)
    : shownTargetUrl(url);
}

function targetOf(settings: Settings): unknown {
  const hosts = Object.entries(settings.headers ?? {}).filter(([name]) => /host$/i.test(name));
  return [TARGET_KEYS.map(key => [settings[key] ?? []].flat()), hosts];
}

/** A list of another length gets nothing back, because its items may have moved. */
function restored(value: unknown, before: unknown): unknown {
  if (Array.isArray(value) && Array.isArray(before) && value.length === before.length)
    return value.map((one, at) => restored(one, before[at]));
  if (isObject(value) && isObject(before))
    return mapValues(value, (one, name) => (Object.hasOwn(before, name) ? restored(one, before[name]) : one));
  return value === HIDDEN || value === HIDDEN_NUMBER ? before : value;
}

/** Fills in each secret that an edit leaves out or repeats in its hidden form. */
function filled(edit: Settings, stored: Settings): Settings {
  const omitted = Object.entries(stored).filter(([key]) => [...SECRET_KEYS, ...MAPPING_KEYS].includes(key));
  const given = mapValues(edit, (value, key) => {
    const before = stored[key];
    if (before === undefined) return value;
    if (URL_KEYS.includes(key))
      return isDeepStrictEqual([value].flat(), [before].flat().map(hiddenUrl)) ? before : value;
    return restored(value, before);
  });
  return { ...Object.fromEntries(omitted), ...given };
}

function hasSameTarget(edit: Settings, stored: Settings): boolean {
  return isDeepStrictEqual(targetOf(filled(edit, stored)), targetOf(stored));
}

function withoutNulls(settings: Settings): Settings {
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== null));
}

/** Returns an edit that keeps no stored secret. */
export function withOnlyGivenSecrets(settings: Settings): Settings {
  return { ...Object.fromEntries([...SECRET_KEYS, ...MAPPING_KEYS].map(key => [key, null])), ...settings };
}

/** Returns an edit with the stored secrets that it may keep. The value null removes a key. */
export function withKeptSecrets(edit: Settings, stored: Settings | undefined): Settings {
  return withoutNulls(stored !== undefined && hasSameTarget(edit, stored) ? filled(edit, stored) : edit);
}

/**
 * Does the same for the sources of a chain, which may have moved. Sources that look alike keep their secrets only if all of them
 * stay, because a guess could keep the very secret that was to be revoked.
 */
export function withKeptSourceSecrets(edits: readonly Settings[], stored: readonly Settings[]): Settings[] {
  const looksLike = (edit: Settings, source: Settings) =>
    isDeepStrictEqual(withoutNulls(edit), withoutSecrets(source));
  const changed = stored.filter(source => !edits.some(edit => looksLike(edit, source)));
  return edits.map(edit => {
    const alike = stored.filter(source => looksLike(edit, source));
    if (alike.length > 0) {
      const twins = edits.filter(other => looksLike(other, alike[0]!));
      return withKeptSecrets(edit, twins.length === alike.length ? alike[twins.indexOf(edit)] : undefined);
    }
    const candidates = changed.filter(source => hasSameTarget(edit, source));
    return withKeptSecrets(edit, candidates.length === 1 ? candidates[0] : undefined);
  });
}

/** Describes a key that is still in its hidden form, because its secret could not be kept. */
export function hiddenKeyError(settings: Settings): string | undefined {
  const key = Object.keys(settings).find(
    one => /^\w+$/.test(one) && JSON.stringify(settings[one]).includes(HIDDEN),
  );
  const remedy = URL_KEYS.includes(key ?? '')
    ? ' in full, with the part that is not shown'
    : ', or remove it';
  return key && `enter ${key} again${remedy}: a secret is kept only while its target stays the same`;
}

/** Returns a warning for each secret that an edit has lost without saying so. */
export function droppedSecrets(edit: Settings, result: Settings, stored: Settings = {}): string[] {
  return [...SECRET_KEYS, ...MAPPING_KEYS]
    .filter(key => key in stored && !(key in edit) && !(key in result))
    .map(
      key =>
        `The key ${key} was removed, because the target has changed. Set it again if the new target needs it.`,
    );
}

/** Does the same for a chain. An edited source is compared with the first replaced one of its kind. */
export function droppedSourceSecrets(
  edits: readonly Settings[],
  results: readonly Settings[],
  stored: readonly Settings[] = [],
): string[] {
  const isAmong = (all: readonly Settings[], one: Settings) =>
    all.some(other => isDeepStrictEqual(one, other));
  const replaced = stored.filter(source => !isAmong(results, source));
  return results.flatMap((result, at) => {
    const index = isAmong(stored, result) ? -1 : replaced.findIndex(({ kind }) => kind === result.kind);
    return index < 0 ? [] : droppedSecrets(edits[at]!, result, replaced.splice(index, 1)[0]);
  });
}
