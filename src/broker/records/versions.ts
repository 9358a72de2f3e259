/**
 * The versions of stored settings. A change that names the version on which it is based is refused if the record has
 * another one by then, so that it cannot undo a change that its author has not seen. A version is computed from the
 * record, so all nodes agree on it, and no record needs a field for it.
 */
import { shortDigestOf } from '../../common/base/digest.js';
import { isObject } from '../../common/base/json.js';
import { NO_VERSION } from '../../common/base/no-version.js';

export interface Versioned<Value> {
  /**
   * Returns the part of a record that its version stands for, or undefined if the record has no settings. It must hold no
   * secret, because a weak one could be guessed from the version. By default it is the whole record.
   */
  versionedPart?(value: Value): unknown;
}

/** As the expected version, it matches any but `NO_VERSION`. */
export const ANY_VERSION = '*';

export class VersionConflict extends Error {
  override readonly name = 'VersionConflict';
  /** The present version. */
  readonly version: string;

  constructor(expected: string, version: string) {
    const cause =
      version === NO_VERSION ? 'has deleted' : expected === NO_VERSION ? 'has added' : 'has changed';
    super(`nothing was changed, because somebody else ${cause} these settings; read them again`);
    this.version = version;
  }
}

export function versionOf<Value>(kind: Versioned<Value>, value: Value | undefined): string {
  const part = value !== undefined && kind.versionedPart ? kind.versionedPart(value) : value;
  return part === undefined ? NO_VERSION : shortDigestOf('version', JSON.stringify(part, withSortedKeys));
}

function withSortedKeys(_: string, value: unknown): unknown {
  return isObject(value)
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value;
}

/** Accepts any record if `expected` is undefined. @throws VersionConflict. */
export function requireVersion<Value>(
  kind: Versioned<Value>,
  value: Value | undefined,
  expected: string | undefined,
): void {
  if (expected === undefined) return;
  const version = versionOf(kind, value);
  if (expected === ANY_VERSION ? version === NO_VERSION : version !== expected)
    throw new VersionConflict(expected, version);
}

/** A record with secrets has the time of its change as its version, so each change needs another time. */
export function nextChangeMs(wallMs: number, present: { readonly changedAtMs: number } | undefined): number {
  const nowMs = Math.round(wallMs);
  return nowMs === present?.changedAtMs ? nowMs + 1 : nowMs;
}
