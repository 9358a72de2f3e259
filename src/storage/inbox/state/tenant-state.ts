import type { Boundary } from '../../kv/kv.js';
import { DUE_BYTES } from '../format/keys.js';
import { Deadlines } from './deadlines.js';
import { QueueLengths } from './queue-lengths.js';
import type { SessionRecord } from './session-record.js';
import type { Subscribers } from './subscribers.js';

/** A store's in-memory state for one tenant, shared by all ranges that hold a part of the tenant. */
export class TenantState {
  readonly tenant: string;
  /** The span that contains all keys of the tenant. */
  readonly span: Boundary;
  /** The sessions that are attached or were read recently, by client id. */
  readonly byClient = new Map<string, SessionRecord>();
  /** The tenant's deadlines, by kind of entry: EXPIRY, WILL_DUE or GARBAGE. */
  readonly deadlines = new Map<number, Deadlines>();
  readonly queueLengths = new QueueLengths();
  subscribers: Subscribers | undefined;
  /** The number of the tenant's sessions, and of those that are still keyed by instance. */
  count = 0;
  byInstance = 0;

  constructor(tenant: string, span: Boundary) {
    this.tenant = tenant;
    this.span = span;
  }

  get isEmpty(): boolean {
    return this.count + this.deadlines.size === 0;
  }

  cache(session: SessionRecord): void {
    this.evict(session.clientId);
    this.byClient.set(session.clientId, session);
    session.isCached = true;
  }

  evict(clientId: string): void {
    const session = this.byClient.get(clientId);
    if (session === undefined) return;
    this.byClient.delete(clientId);
    session.isCached = false;
  }

  addDue(key: Uint8Array): void {
    const kind = key[key.length - DUE_BYTES]!;
    if (!this.deadlines.has(kind)) this.deadlines.set(kind, new Deadlines());
    this.deadlines.get(kind)!.add(key);
  }

  removeDue(key: Uint8Array): void {
    const kind = key[key.length - DUE_BYTES]!;
    const deadlines = this.deadlines.get(kind);
    deadlines?.remove(key);
    if (deadlines?.isEmpty) this.deadlines.delete(kind);
  }
}
