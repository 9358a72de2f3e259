import type { QueueOwner } from '../delivery/session-queue.js';
import type { Tenant } from '../message/tenant.js';
import type { RetainedInserts } from './retained-inserts.js';
import { RetainedLookups } from './retained-lookups.js';

/** The state that the sessions of one tenant share on a thread. It lasts as long as the `Tenant` object. */
class TenantState {
  /** Null until a session has subscribed. */
  retainedLookups: RetainedLookups | null = null;
  /** Null until a persistent session has found a retained message. */
  retainedInserts: RetainedInserts | null = null;
  /** The monotonic time at which a store has last refused a lookup or a session for lack of a majority, or 0. */
  noQuorumMs = 0;
  /** True once a session has had `$queue/…` as an ordinary filter, because no such queue existed. */
  hadQueueFilter = false;
}

const STATES = new WeakMap<Tenant, TenantState>();

export function stateOfTenant(tenant: Tenant): TenantState {
  let state = STATES.get(tenant);
  if (state === undefined) STATES.set(tenant, (state = new TenantState()));
  return state;
}

export function lookupsOf(session: QueueOwner): RetainedLookups {
  return (stateOfTenant(session.tenant).retainedLookups ??= new RetainedLookups(session));
}
