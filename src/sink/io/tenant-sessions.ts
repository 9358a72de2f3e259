import { OwnSession, type OwnSessionOptions } from '../../connector/io/own-session.js';
import { NO_LOCAL_SESSION } from '../../contract/bridges.js';
import type { Sink } from '../sink.js';

/** The tenants in which the sinks of one thread keep sessions (ops/bridges/sink-tenants.ts). */
export interface KnownTenants {
  readonly names: ReadonlySet<string>;
  /** False until the names include every tenant that was in use when the sinks started. */
  readonly isComplete: boolean;
}

export type SessionState = 'absent' | 'opening' | 'subscribed' | 'failed';

export interface TenantSessionsOptions {
  readonly tenants: KnownTenants;
  readonly sink: Pick<Sink, 'isFullFor' | 'forgetStoredOf' | 'onLocalReady' | 'onNoSession'>;
  /** Returns the settings of the session in a tenant. */
  optionsFor(tenant: string): Omit<OwnSessionOptions, 'isFull' | 'onReady' | 'onLost'>;
  /** Called when a tenant's queue will send its unacknowledged messages again. */
  onForgotten(tenant: string): void;
}

/**
 * The input of a durable sink for all tenants: one session in each tenant. A tenant's backlog thus has its own limits, counts
 * against its own quota, and is moved, backed up and deleted with the tenant.
 */
export class TenantSessions {
  private readonly options: TenantSessionsOptions;
  private readonly sessions = new Map<string, OwnSession>();
  private readonly subscribed = new Set<string>();
  /** The reason why each session has failed, until it has subscribed again. A session in neither set is still opening. */
  private readonly problems = new Map<string, string>();
  private hasStarted = false;
  /** True if the last report had no problem. */
  private wasWhole = false;

  constructor(options: TenantSessionsOptions) {
    this.options = options;
  }

  stateIn(tenant: string): SessionState {
    if (this.subscribed.has(tenant)) return 'subscribed';
    if (this.problems.has(tenant)) return 'failed';
    return this.sessions.has(tenant) ? 'opening' : 'absent';
  }

  /** Follows the known tenants, and connects where that is due. */
  tick(): void {
    const { sessions } = this;
    const { names } = this.options.tenants;
    for (const tenant of sessions.keys()) if (!names.has(tenant)) this.remove(tenant);
    for (const tenant of names) if (!sessions.has(tenant)) sessions.set(tenant, this.open(tenant));
    for (const session of sessions.values()) session.tick();
    if (!this.hasStarted) this.report();
  }

  resume(): void {
    for (const session of this.sessions.values()) session.resume();
  }

  disconnect(): void {
    this.wasWhole = false;
    for (const session of this.sessions.values()) session.disconnect();
  }

  private open(tenant: string): OwnSession {
    const session: OwnSession = new OwnSession({
      ...this.options.optionsFor(tenant),
      isFull: () => this.options.sink.isFullFor(tenant),
      onReady: refusals => {
        if (refusals.length > 0) return session.onLost(refusals.join('; '));
        this.problems.delete(tenant);
        this.subscribed.add(tenant);
        this.report();
      },
      onLost: reason => {
        this.forget(tenant);
        this.problems.set(tenant, reason);
        this.report();
      },
    });
    return session;
  }

  private remove(tenant: string): void {
    this.sessions.get(tenant)!.disconnect();
    this.sessions.delete(tenant);
    this.forget(tenant);
    this.problems.delete(tenant);
    this.report();
  }

  private forget(tenant: string): void {
    this.subscribed.delete(tenant);
    this.options.sink.forgetStoredOf(tenant);
    this.options.onForgotten(tenant);
  }

  private report(): void {
    const { subscribed, problems } = this;
    const { sink, tenants } = this.options;
    this.hasStarted ||= tenants.isComplete && subscribed.size + problems.size === tenants.names.size;
    if (!this.hasStarted) return;
    const [first] = problems;
    const { wasWhole } = this;
    this.wasWhole = first === undefined;
    // A hand-over relies on the time since which all sessions have been subscribed, which a new tenant must not reset.
    if (first === undefined) return wasWhole ? undefined : sink.onLocalReady([]);
    const [tenant, reason] = first;
    if (subscribed.size === 0) return sink.onNoSession(reason);
    const others = problems.size > 1 ? ` and ${problems.size - 1} more` : '';
    sink.onLocalReady([`${NO_LOCAL_SESSION} in the tenant ${tenant}${others}: ${reason}`]);
  }
}
