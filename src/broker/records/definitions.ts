import { Dates, type Period } from '../../common/base/dates.js';
import { isObject } from '../../common/base/json.js';
import { prefixOf, type RecordKind } from './records.js';

/** The kinds `bridge` and `chain`. They hold settings as they were written, which ops/definitions checks and applies. */

/** The keys of a bridge or of a source, as in the configuration file. */
export type Settings = Readonly<Record<string, unknown>>;

export interface BridgeRecord {
  readonly settings: Settings;
  readonly changedAtMs: number;
}

export interface Chain {
  readonly links: readonly Settings[];
  /** True if a chain of logins also admits clients that send no user name. */
  readonly anonymous?: boolean | undefined;
}

export interface ChainRecord extends Chain {
  readonly changedAtMs: number;
  /** The chain that this one has replaced. */
  readonly previous?: Chain | undefined;
}

/** The id of a bridge is its name. */
export const BRIDGE: RecordKind<BridgeRecord> = {
  name: 'bridge',
  versionedPart: ({ changedAtMs }) => changedAtMs,
  read: json => (isObject((json as BridgeRecord).settings) ? (json as BridgeRecord) : undefined),
};

/** The id of a chain is `login` or `rights`. */
export const CHAIN: RecordKind<ChainRecord> = {
  name: 'chain',
  versionedPart: ({ changedAtMs }) => changedAtMs,
  read: json => ((json as ChainRecord).links.every(isObject) ? (json as ChainRecord) : undefined),
};

/** Returns whether a key is that of a bridge or a chain. Such a record may hold secrets in plain text. */
export function isDefinitionKey(key: string): boolean {
  return key.startsWith(prefixOf(BRIDGE)) || key.startsWith(prefixOf(CHAIN));
}

/** The dates of a sink (sink/sink-dates.ts), by its name. The broker writes this record after a correction of the clock. */
export const SINK_PERIODS: RecordKind<readonly Period[]> = {
  name: 'dates',
  read: json => Dates.from(json)?.periods,
};

/** The client id of a bridge whose settings name none (ops/bridges/client-ids.ts), by the bridge's name. */
export const CLIENT_ID: RecordKind<string> = {
  name: 'clientid',
  read: json => (typeof json === 'string' ? json : undefined),
};

/** While this record exists, all other bridges and sinks are paused, also those that a configuration adds later. */
export interface RestorePause {
  readonly except: readonly string[];
}

export const RESTORE_PAUSE: RecordKind<RestorePause> = {
  name: 'pause',
  read: json => (Array.isArray((json as RestorePause).except) ? (json as RestorePause) : undefined),
};
export const RESTORE_PAUSE_ID = 'restore';

export function isPausedByRestore(pause: RestorePause | undefined, bridge: string): boolean {
  return pause !== undefined && !pause.except.includes(bridge);
}
