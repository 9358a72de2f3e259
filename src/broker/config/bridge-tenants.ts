/** The tenants that a bridge serves. This file loads no schema, so threads and the dashboard can use it. */
import { ALL_TENANTS } from '../../common/plugin/login-name.js';
import type { BridgeSettings, Bridges } from './bridges.js';

/** Returns the bridge's tenant, or `ALL_TENANTS`. */
export function tenantOfBridge({
  tenant,
  allTenants,
}: Pick<BridgeSettings, 'tenant' | 'allTenants'>): string {
  return allTenants ? ALL_TENANTS : tenant;
}

/** Takes the status of a bridge, whose tenant is that of `tenantOfBridge`. */
export function servesTenant(bridge: { readonly tenant: string }, tenant: string): boolean {
  return bridge.tenant === tenant || bridge.tenant === ALL_TENANTS;
}

/** Returns whether a sink keeps a session in every tenant. */
export function hasTenantSessions({ allTenants = false, durable }: BridgeSettings): boolean {
  return allTenants && durable;
}

export function namesWithTenantSessions(bridges: Bridges): string[] {
  return Object.keys(bridges).filter(name => hasTenantSessions(bridges[name]!));
}
