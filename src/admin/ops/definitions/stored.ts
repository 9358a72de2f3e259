/** Checks definitions with the configuration's schema, and reads the stored ones. No problem's text quotes a value. */

import { loginSources, rightsSources, sourceErrors } from '../../../broker/config/auth-sources.js';
import { type BridgeSettings, bridgeErrors, bridgeSchema } from '../../../broker/config/bridges.js';
import type { Config } from '../../../broker/config/config.js';
import { shownKey } from '../../../broker/config/redaction.js';
import {
  CHAIN_NAMES,
  type ChainName,
  type CheckedChain,
  type StoredChains,
  withChains,
} from '../../../broker/config/stored-chains.js';
import { BRIDGE, CHAIN, type Chain, type Settings } from '../../../broker/records/definitions.js';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import { PLAIN_ERRORS } from '../../../common/base/schema-errors.js';

export const SOURCE_SCHEMAS = { login: loginSources, rights: rightsSources } as const;
/** These are the names that the configuration allows. Every object has a property `constructor`. */
export const BRIDGE_NAME = /^(?!constructor$)[a-z][a-z0-9_-]{0,31}$/;
export const BRIDGE_NAME_ERROR =
  'must be a lower-case letter and up to 31 of a-z, 0-9, _ and -, as in archive-db';

const UNREADABLE = 'its record is unreadable';

/** Returns whether a key names a file, a folder or a module of the node. */
export function isLocalKey(key: string): boolean {
  return /(^file|^module|File|Dir)$/.test(key);
}

function localKeyError(settings: Settings): string | undefined {
  const key = Object.keys(settings).find(isLocalKey);
  return (
    key &&
    `a stored definition names no local file or plugin, so it takes no ${shownKey(key)}; paste a certificate or a secret into its own key, such as caPem or password`
  );
}

/** Returns the settings with their defaults, or a problem. */
export function checkBridge(name: string, settings: Settings | undefined): BridgeSettings | string {
  if (settings === undefined || !BRIDGE_NAME.test(name)) return UNREADABLE;
  const unknown = Object.keys(settings).find(key => !Object.hasOwn(bridgeSchema.shape, key));
  if (unknown !== undefined)
    return `a bridge has no key ${shownKey(unknown)}; "shoalmq config-keys" lists the keys`;
  return (
    localKeyError(settings) || bridgeErrors({ [name]: settings }).join('; ') || bridgeSchema.parse(settings)
  );
}

export function checkChain(name: ChainName, chain: Chain | undefined): CheckedChain {
  const failed = (problem: string): CheckedChain => ({ links: [], problem });
  if (chain === undefined) return failed(UNREADABLE);
  // An empty list in the configuration allows everything.
  if (chain.links.length === 0) return failed('a chain needs a source; to have none, delete the chain');
  if (chain.anonymous && name !== 'login') return failed('only the chain of logins takes anonymous');
  const local = chain.links.map(localKeyError).find(Boolean);
  if (local !== undefined) return failed(local);
  const { data, error } = SOURCE_SCHEMAS[name].safeParse(chain.links, PLAIN_ERRORS);
  if (error !== undefined) return failed(sourceErrors(`auth.${name}`, 'the definition', error));
  return { links: data, anonymous: chain.anonymous === true };
}

export function storedBridgeNames(records: Records): string[] {
  return Array.from(records.keys(prefixOf(BRIDGE)), key => key.slice(prefixOf(BRIDGE).length));
}

/** A chain whose record is unreadable counts too, because its absence would open the broker. */
export function storedChainNames(records: Records): ChainName[] {
  return CHAIN_NAMES.filter(name => records.stored.has(prefixOf(CHAIN) + name));
}

export function storedChains({ admin }: Config, records: Records): StoredChains {
  const names = admin.definitions ? storedChainNames(records) : [];
  return Object.fromEntries(names.map(name => [name, checkChain(name, records.get(CHAIN, name))]));
}

/** Returns the configuration as if the stored chains were written in it. */
export function withStoredChains(config: Config, records: Records): Config {
  return withChains(config, storedChains(config, records));
}
