import type { Config } from './schema.js';

/** The modules that a node must run itself unless it is in a cluster. */
const NEEDED = ['mqtt', 'inbox', 'retain'] as const;

/**
 * Applies `services.*` in place. It overrides `listeners.*` and `admin.*`, so that nodes with different modules can
 * share one file. `cluster.enabled` and `admin.enabled` must already be resolved.
 */
export function resolveServices(
  config: Config,
  sourceOf: (key: string) => string | undefined,
  errors: string[],
): void {
  const { services, listeners, admin, cluster } = config;
  if (!services.mqtt.enabled) for (const listener of Object.values(listeners)) listener.enabled = false;
  if (!services.api.enabled) admin.enabled = false;
  checkGroups(config, sourceOf, errors);
  if (cluster.enabled === true) return;
  for (const name of NEEDED) {
    if (services[name].enabled) continue;
    const key = `services.${name}.enabled`;
    errors.push(
      `${key} is false (from ${sourceOf(key) ?? 'the default'}), which is allowed only in a cluster where other nodes run this module: name one of them in cluster.seeds`,
    );
  }
}

/** The name that `storage.keeps` and commands use for the stores of tenants that are in no group. */
export const DEFAULT_GROUP = 'default';

function checkGroups(
  { storage: { groups, keeps } }: Config,
  sourceOf: (key: string) => string | undefined,
  errors: string[],
): void {
  const from = (key: string) => `(from ${sourceOf(key) ?? 'the default'})`;
  if (groups.includes(DEFAULT_GROUP) || new Set(groups).size < groups.length)
    errors.push(
      `storage.groups is ${JSON.stringify(groups)} ${from('storage.groups')}, allowed are distinct names other than "${DEFAULT_GROUP}"`,
    );
  const known = [DEFAULT_GROUP, ...groups];
  for (const name of keeps)
    if (!known.includes(name))
      errors.push(
        `storage.keeps has "${name}" ${from('storage.keeps')}, allowed are the names in storage.groups and "${DEFAULT_GROUP}"`,
      );
}
