import { NO_LOCAL_SESSION } from '../../../common/contract/bridges.js';
import { NOT_STORED } from '../../connector/connector.js';
import { OwnSession, type OwnSessionOptions } from '../../connector/io/own-session.js';
import type { Sink } from '../sink.js';

/** The tenants in which the sinks of one thread keep sessions (ops/bridges/sink-tenants.ts). */
export interface KnownTenants {
  /** A `tick` must follow whenever names have been added, and whenever names have been removed. */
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

/** The sink may exceed its bound by this many messages. */
const INVITED_MAX = 4;

/**
 * The input of a durable sink for all tenants: one session in each tenant. A tenant's backlog thus has its own limits, counts
 * against its own quota, and is moved, backed up and deleted with the tenant.
 */
export class TenantSessions {
  private readonly options: TenantSessionsOptions;
  private readonly sessions = new Map<string, OwnSession>();
  /** The tenants whose sessions are opening or have failed. */
  private readonly unsubscribed = new Set<string>();
  /** The reason why each session has failed, until it has subscribed again. */
  private readonly problems = new Map<string, string>();
  /** The tenants whose messages the sink has had no room for, longest first. */
  private readonly waiting = new Set<string>();
  /** The tenants whose turn has come while their next message is still being read. Each gets that message in. */
  private readonly invited = new Set<string>();
  private hasStarted = false;
  /** True if the last report had no problem. */
  private wasWhole = false;

  constructor(options: TenantSessionsOptions) {
    this.options = options;
  }

  stateIn(tenant: string): SessionState {
    if (!this.sessions.has(tenant)) return 'absent';
    if (!this.unsubscribed.has(tenant)) return 'subscribed';
    return this.problems.has(tenant) ? 'failed' : 'opening';
  }

  /** Follows the known tenants, and connects where that is due. A session that has subscribed has no time-outs. */
  tick(): void {
    const { sessions } = this;
    const { names } = this.options.tenants;
    if (names.size !== sessions.size) {
      for (const tenant of sessions.keys()) if (!names.has(tenant)) this.remove(tenant);
      for (const tenant of names) if (!sessions.has(tenant)) this.add(tenant);
    }
    for (const tenant of this.unsubscribed) sessions.get(tenant)!.tick();
    if (!this.hasStarted) this.report();
  }

  /** Gives the sink's free room to the tenants that have waited longest. */
  resume(): void {
    const { sessions, waiting, invited } = this;
    for (const tenant of invited) if (!sessions.get(tenant)!.isReading) invited.delete(tenant);
    for (const tenant of [...waiting]) {
      if (invited.size >= INVITED_MAX) return;
      if (this.options.sink.isFullFor(tenant)) continue;
      const session = sessions.get(tenant)!;
      waiting.delete(tenant);
      session.resume();
      if (session.isReading) invited.add(tenant);
    }
  }

  private isFullFor(tenant: string): boolean {
    const isFull = !this.invited.has(tenant) && this.options.sink.isFullFor(tenant);
    if (isFull && this.sessions.has(tenant)) this.waiting.add(tenant);
    return isFull;
  }

  disconnect(): void {
    this.wasWhole = false;
    for (const session of this.sessions.values()) session.disconnect();
  }

  private add(tenant: string): void {
    const options = this.options.optionsFor(tenant);
    const session: OwnSession = new OwnSession({
      ...options,
      isFull: () => this.isFullFor(tenant),
      onMessage: delivery => {
        if (delivery.seq !== NOT_STORED) this.invited.delete(tenant);
        options.onMessage(delivery);
      },
      onReady: refusals => {
        if (refusals.length > 0) return session.onLost(refusals.join('; '));
        this.problems.delete(tenant);
        this.unsubscribed.delete(tenant);
        this.report();
      },
      onLost: reason => {
        this.forget(tenant);
        this.unsubscribed.add(tenant);
        this.problems.set(tenant, reason);
        this.report();
      },
    });
    this.sessions.set(tenant, session);
    this.unsubscribed.add(tenant);
  }

  private remove(tenant: string): void {
    this.sessions.get(tenant)!.disconnect();
    this.sessions.delete(tenant);
    this.unsubscribed.delete(tenant);
    this.forget(tenant);
    this.problems.delete(tenant);
    this.report();
  }

  private forget(tenant: string): void {
    this.waiting.delete(tenant);
    this.invited.delete(tenant);
    this.options.sink.forgetStoredOf(tenant);
    this.options.onForgotten(tenant);
  }

  private report(): void {
    const { sessions, unsubscribed, problems } = this;
    const subscribedCount = sessions.size - unsubscribed.size;
    const { sink, tenants } = this.options;
    this.hasStarted ||= tenants.isComplete && subscribedCount + problems.size === tenants.names.size;
    if (!this.hasStarted) return;
    const [first] = problems;
    const { wasWhole } = this;
    this.wasWhole = first === undefined;
    // A hand-over relies on the time since which all sessions have been subscribed, which a new tenant must not reset.
    if (first === undefined) return wasWhole ? undefined : sink.onLocalReady([]);
    const [tenant, reason] = first;
    if (subscribedCount === 0) return sink.onNoSession(reason);
    const others = problems.size > 1 ? ` and ${problems.size - 1} more` : '';
    sink.onLocalReady([`${NO_LOCAL_SESSION} in the tenant ${tenant}${others}: ${reason}`]);
  }
}
