/** A tenant's own limit, which is undefined once it has been removed. */
export type OwnExpiryLimit = readonly [tenant: string, seconds: number | undefined];

/**
 * The present `limits.sessionExpirySecondsMax` of each tenant, as this node knows it. Nodes may differ, so a replica takes
 * the limit only from a command.
 */
export class ExpiryLimits {
  /** The limit of the tenants that have none of their own. */
  nodeSeconds = 0;
  readonly byTenant = new Map<string, number>();

  of(tenant: string): number {
    return this.byTenant.get(tenant) ?? this.nodeSeconds;
  }

  apply(changes: readonly OwnExpiryLimit[]): void {
    for (const [tenant, seconds] of changes) {
      if (seconds === undefined) this.byTenant.delete(tenant);
      else this.byTenant.set(tenant, seconds);
    }
  }
}
