import type { Config } from './config.js';
import { LISTENER_KINDS } from './security.js';

/** Modules that a broker is none without, unless other nodes have them. */
const NEEDED = ['mqtt', 'inbox', 'retain'] as const;

/**
 * What `services.*` says goes before `listeners.*` and `admin.*`, so that nodes with other modules can share a file. In place.
 * To be called when `cluster.enabled` and `admin.enabled` are known.
 */
export function resolveServices(
  config: Config,
  sourceOf: (key: string) => string | undefined,
  faults: string[],
): void {
  const { services, listeners, admin, cluster } = config;
  if (!services.mqtt.enabled) for (const kind of LISTENER_KINDS) listeners[kind].enabled = false;
  if (!services.api.enabled) admin.enabled = false;
  checkGroups(config, sourceOf, faults);
  if (cluster.enabled === true) return;
  for (const name of NEEDED) {
    if (services[name].enabled) continue;
    const key = `services.${name}.enabled`;
    faults.push(
      `${key} is false (from ${sourceOf(key) ?? 'the default'}), allowed in a cluster alone, whose other nodes have it: name one of them in cluster.seeds`,
    );
  }
}

/** How `storage.keeps` calls the stores of tenants that are in no group. */
export const DEFAULT_GROUP = 'default';

function checkGroups(
  { storage: { groups, keeps } }: Config,
  sourceOf: (key: string) => string | undefined,
  faults: string[],
): void {
  const from = (key: string) => `(from ${sourceOf(key) ?? 'the default'})`;
  if (groups.includes(DEFAULT_GROUP) || new Set(groups).size < groups.length)
    faults.push(
      `storage.groups is ${JSON.stringify(groups)} ${from('storage.groups')}, allowed are different names, and none is "${DEFAULT_GROUP}"`,
    );
  const known = [DEFAULT_GROUP, ...groups];
  for (const name of keeps)
    if (!known.includes(name))
      faults.push(
        `storage.keeps has "${name}" ${from('storage.keeps')}, allowed is what storage.groups has, and "${DEFAULT_GROUP}"`,
      );
}
