import { assert } from '../../../common/base/assert.js';
import type { Shape } from '../../../common/topic/fingerprint.js';
import { type HashKeys, hashBytes } from '../../../common/topic/hash.js';
import type { Features } from '../../config/limits.js';
import { type Quotas, quotaKey } from '../../tenants/settings.js';
import type { Resource } from '../../tenants/tenants.js';
import type { LocalGroup } from './local-group.js';
import type { LocalRoute } from './local-route.js';

/** The settings and quotas of a tenant that apply when a message is stored. */
export interface TenantQuotas {
  readonly policy: { readonly quotas: Quotas; readonly features: Features };
  /** True if the tenant has a connection to this thread. */
  readonly isConnected: boolean;
  /** The kinds of queue that have used up `quotas.queuedBytesMax`, as flags of NO_CAPACITY. */
  readonly noCapacity: number;
  /** False once the tenant's queues hold so much that the rest of its quota is kept for QoS 1 and 2. */
  readonly hasCapacityForQos0: boolean;
  /** Returns whether the tenant may have one more of an AMOUNT. */
  hasCapacityFor(amount: number): boolean;
  countRefusal(): void;
}

/** A shard's state for one tenant. Tenants share nothing. */
export class Tenant {
  readonly name: string;
  readonly nameBytes: Buffer;
  /** The keyed hash of the name. */
  readonly hash: number;
  /** The mesh peers of the store threads that serve this tenant's sessions and hold its retained messages. */
  store = 0;
  retainStore = 0;
  /** Null until a client, the API or a stored will has needed them on this shard. */
  account: TenantQuotas | null = null;
  /** True if the last search for idle tenants found the tenant unused, and no topic was looked up since. */
  isIdle = false;
  /** True once the router has forgotten this object. */
  isReleased = false;
  /** The routes that this shard has registered with the match thread, by filter or group key. */
  readonly routes = new Map<string, LocalRoute>();
  /** The shapes that `ThreadFilters` has read for the tenant. Null until it has matched a topic. */
  shapes: Shape[] | null = null;
  /** Shared groups with members on this shard. */
  readonly groups = new Map<string, LocalGroup>();

  constructor(name: string, keys: HashKeys) {
    this.name = name;
    this.nameBytes = Buffer.from(name, 'utf8');
    this.hash = hashBytes(keys, this.nameBytes, 0, this.nameBytes.length);
  }

  get isSparkplugAware(): boolean {
    return this.account?.policy.features.sparkplugAware === true;
  }

  /** True if QoS 0 messages also go to the stores, for absent sessions (contract/qos0.ts). */
  get queuesQos0(): boolean {
    return this.account?.policy.features.queueQos0 === true;
  }
}

/**
 * Stops the thread before a message crosses to another tenant. A message that has waited may refer to a released object of
 * its receiver's tenant, so different objects are compared by name.
 */
export function assertSameTenant(ofMessage: Tenant, ofReceiver: Tenant): void {
  if (ofMessage !== ofReceiver)
    assert(ofMessage.name === ofReceiver.name, 'a message and its receiver have the same tenant');
}

export function quotaReached(resource: Resource): string {
  return `the tenant has reached ${quotaKey(resource)}`;
}
