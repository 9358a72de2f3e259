import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { waitingTenantOf } from '../dispatch/ack-call.js';
import type { Tenant } from '../message/tenant.js';
import type { Router } from '../routing/router.js';

/** Call `findIdleTenants` at this interval. An unused tenant is found after one to two intervals. */
export const IDLE_SEARCH_MS = 10_000;

/**
 * Returns the tenants whose state a shard can free, because it has not used them since the last call. A login may name
 * any tenant, so that state would otherwise grow without bound.
 */
export function findIdleTenants(router: Router, isNeeded: (tenant: Tenant) => boolean): Set<Tenant> {
  const idle = new Set<Tenant>();
  for (const tenant of router.allTenants) {
    const hasFilters = tenant.routes.size > 0 || router.subscribers.hasFiltersOf(tenant);
    const isUsed = tenant.name === DEFAULT_TENANT || hasFilters || isNeeded(tenant);
    if (!isUsed && tenant.isIdle) idle.add(tenant);
    tenant.isIdle = !isUsed;
  }
  // A message that waits for a store must learn of a move of its tenant.
  if (idle.size > 0)
    for (const call of router.caller.pending) {
      const tenant = waitingTenantOf(call);
      if (tenant !== undefined) idle.delete(tenant);
    }
  return idle;
}
