import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../config/config.js';
import { DEFAULT_GROUP } from '../config/services.js';
import { MODULE } from '../contract/hosts.js';
import { SERVICE } from '../kv/keys.js';

/** Bits of MODULE: what `services.*` says that this node has. */
export function modulesOf({ services, admin }: Config): number {
  return (
    (services.mqtt.enabled ? MODULE.MQTT : 0) |
    (services.inbox.enabled ? MODULE.INBOX : 0) |
    (services.retain.enabled ? MODULE.RETAIN : 0) |
    (admin.enabled === true ? MODULE.API : 0) |
    MODULE.STORE_PROXY
  );
}

/** Groups of tenants with stores of their own, that of all others first: ''. */
export function groupsOf({ storage }: Config): readonly string[] {
  return ['', ...storage.groups];
}

/** What the store thread for a group is told: a folder of its own, and the modules that this node has for it. */
export function configOf(config: Config, group: string): Config {
  const { node, services, storage } = config;
  const isKept = storage.keeps.length === 0 || storage.keeps.includes(group === '' ? DEFAULT_GROUP : group);
  const kept = ({ enabled }: { readonly enabled: boolean }) => ({ enabled: enabled && isKept });
  const dataDir = group === '' ? node.dataDir : join(node.dataDir, GROUPS, group);
  return withDiskIfNeeded({
    ...config,
    node: { ...node, dataDir },
    services: { ...services, inbox: kept(services.inbox), retain: kept(services.retain) },
  });
}

/** Of the data directory. */
export const GROUPS = 'groups';

/** Of which the store of a node with these modules takes ranges, besides the map's. */
export function servicesOf(modules: number): ReadonlySet<number> {
  const services = new Set<number>();
  if ((modules & MODULE.INBOX) !== 0) services.add(SERVICE.SESSIONS);
  if ((modules & MODULE.RETAIN) !== 0) services.add(SERVICE.RETAINED);
  return services;
}

/**
 * A node that keeps nothing for its cluster needs no disk. One that did so before has to hand over what is in its directory
 * first: then it is a store like others, that takes nothing new.
 */
function withDiskIfNeeded(config: Config): Config {
  if (servicesOf(modulesOf(config)).size > 0) return config;
  const isLeft = STORES.some(name => existsSync(join(config.node.dataDir, name)));
  return isLeft ? config : { ...config, storage: { ...config.storage, kind: 'memory' } };
}

/** Folders of the data directory: what this release keeps, and what the ones before did. */
const STORES = ['ranges', 'apply-0'];

/** As `services.*` calls them. */
export function namesOf(modules: number): string[] {
  const all = { mqtt: MODULE.MQTT, inbox: MODULE.INBOX, retain: MODULE.RETAIN, api: MODULE.API };
  return Object.entries(all)
    .filter(([, bit]) => (modules & bit) !== 0)
    .map(([name]) => name);
}
