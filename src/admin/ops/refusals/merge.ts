import type { RefusalGroup, RefusedClient } from '../../../common/clients/refusals.js';

/** A response has at most this many causes, and this many clients of each. */
export const CAUSES_MAX = 50;
const CLIENTS_MAX = 10;

/** Adds up the groups of several threads or nodes, and returns the latest, newest first. */
export function mergeRefusals(groups: readonly RefusalGroup[]): RefusalGroup[] {
  const causes = latestEquals(groups, CAUSES_MAX, ({ tenant, kind, reasonCode, cause }) => [
    tenant,
    kind,
    reasonCode,
    cause,
  ]);
  return causes.map(parts => {
    const isByFilter = parts[0]!.kind === 'subscription';
    const clients = latestEquals(
      parts.flatMap(part => part.clients),
      Number.POSITIVE_INFINITY,
      one => [one.clientId, one.user, one.address, one.listener, isByFilter && one.topic],
    );
    return {
      ...summed(parts),
      firstAtMs: Math.min(...parts.map(part => part.firstAtMs)),
      clients: ofManyDevices(clients.map(summed)),
    };
  });
}

/**
 * Chooses the listed clients. Each user at each address gets one row before any gets a second, so that a device
 * with random client ids hides no other.
 */
function ofManyDevices(newestFirst: readonly RefusedClient[]): RefusedClient[] {
  const devices = latestEquals(newestFirst, CLIENTS_MAX, ({ user, address }) => [user, address]);
  const chosen = new Set(devices.map(([newest]) => newest!));
  for (const client of newestFirst) if (chosen.size < CLIENTS_MAX) chosen.add(client);
  return newestFirst.filter(client => chosen.has(client));
}

/** Returns a list of items for each of the latest keys. Each list has its newest item first. */
function latestEquals<Item extends { readonly lastAtMs: number }>(
  items: readonly Item[],
  keysMax: number,
  keyOf: (item: Item) => unknown[],
): Item[][] {
  const byKey = new Map<string, Item[]>();
  for (const item of items.toSorted((one, other) => other.lastAtMs - one.lastAtMs)) {
    const key = JSON.stringify(keyOf(item));
    if (!byKey.has(key) && byKey.size < keysMax) byKey.set(key, []);
    byKey.get(key)?.push(item);
  }
  return [...byKey.values()];
}

function summed<Item extends { readonly count: number }>(items: readonly Item[]): Item {
  return { ...items[0]!, count: items.reduce((sum, { count }) => sum + count, 0) };
}
