import { prefixOf, type RecordChange, readRecord } from '../../records/records.js';
import { TENANT } from '../../records/tenants.js';

/** The reason for refusing a client or a message of a tenant that could not be prepared. */
export const UNPREPARED = 'a sink for all tenants cannot collect the messages of this tenant yet';

type Waiter = (isPrepared: boolean) => void;

/**
 * Holds back a tenant's first clients and operator messages on a thread, until every durable sink for all tenants has a
 * session in that tenant. Any login can create a tenant, and the sinks would otherwise miss its first messages.
 */
export class TenantPreparation {
  /** Asks for a call of `onAnswer`, which always comes. It is null while there is no such sink. */
  private request: ((tenant: string) => void) | null = null;
  /** Each of these tenants has a stored session, which bounds their number. */
  private readonly prepared = new Set<string>();
  private readonly waiting = new Map<string, Waiter[]>();

  /** Call it whenever the set of such sinks changes. */
  reset(request: TenantPreparation['request']): void {
    this.request = request;
    this.prepared.clear();
  }

  isDue(tenant: string): boolean {
    return this.request !== null && !this.prepared.has(tenant);
  }

  /** Calls `waiter` in a later turn. The preparation must be due. */
  wait(tenant: string, waiter: Waiter): void {
    if (this.waiting.get(tenant)?.push(waiter) !== undefined) return;
    this.waiting.set(tenant, [waiter]);
    this.request!(tenant);
  }

  onAnswer(tenant: string, isPrepared: boolean): void {
    const waiters = this.waiting.get(tenant);
    if (waiters === undefined) return;
    this.waiting.delete(tenant);
    if (isPrepared) this.prepared.add(tenant);
    for (const waiter of waiters) waiter(isPrepared);
  }

  /** Applies the changes of records of any kind. The sinks leave a tenant that is suspended or deleted. */
  apply(changes: readonly RecordChange[]): void {
    const prefix = prefixOf(TENANT);
    for (const [key, text] of changes)
      if (key.startsWith(prefix) && readRecord(TENANT, text)?.state !== 'active')
        this.prepared.delete(key.slice(prefix.length));
  }
}
