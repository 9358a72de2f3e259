import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../../broker/config/config.js';
import { DEFAULT_GROUP } from '../../broker/config/services.js';
import { MODULE } from '../../common/contract/hosts.js';
import { SERVICE } from '../../storage/kv/keys.js';

/** Returns the MODULE bits that the configuration enables on this node. */
export function modulesOf({ services, admin }: Config): number {
  return (
    (services.mqtt.enabled ? MODULE.MQTT : 0) |
    (services.inbox.enabled ? MODULE.INBOX : 0) |
    (services.retain.enabled ? MODULE.RETAIN : 0) |
    (admin.enabled === true ? MODULE.API : 0)
  );
}

/** Returns the names of the store groups, starting with the default group ''. */
export function groupsOf({ storage }: Config): readonly string[] {
  return ['', ...storage.groups];
}

/** Returns the configuration of a group's store thread, with the group's own folder and modules. */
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

/** The sub-folder of the data directory that holds one folder for each named group. */
export const GROUPS = 'groups';

/** Returns the services, besides the map, whose ranges a store with these modules accepts. */
export function servicesOf(modules: number): ReadonlySet<number> {
  const services = new Set<number>();
  if ((modules & MODULE.INBOX) !== 0) services.add(SERVICE.SESSIONS);
  if ((modules & MODULE.RETAIN) !== 0) services.add(SERVICE.RETAINED);
  return services;
}

/**
 * Switches a node that stores nothing to memory storage. A node whose directory still holds data keeps its disk: it
 * must hand that data over first, and acts as a store that accepts no new ranges.
 */
function withDiskIfNeeded(config: Config): Config {
  if (servicesOf(modulesOf(config)).size > 0) return config;
  const hasOldData = STORES.some(name => existsSync(join(config.node.dataDir, name)));
  return hasOldData ? config : { ...config, storage: { ...config.storage, kind: 'memory' } };
}

/** The store folders in the data directory, of this release and of earlier ones. */
const STORES = ['ranges', 'apply-0'];

/** Returns the names of the modules whose bits are set, as the configuration spells them. */
export function namesOf(modules: number): string[] {
  const all = { mqtt: MODULE.MQTT, inbox: MODULE.INBOX, retain: MODULE.RETAIN, api: MODULE.API };
  return Object.entries(all)
    .filter(([, bit]) => (modules & bit) !== 0)
    .map(([name]) => name);
}
