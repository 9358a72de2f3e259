import { LimitedLog } from '../../../common/base/limited-log.js';
import type { Hooks, Identity, Redirection } from '../../../common/plugin/plugin.js';
import { CERTIFICATES } from '../../../common/sparkplug/topics.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import { isReserved } from '../../../common/topic/topic.js';
import { REASON } from '../../codec/codec.js';
import type { Features, Limits } from '../../config/limits.js';
import { prefixOf, type RecordChange, readRecord } from '../../records/records.js';
import { TENANT, type TenantRecord } from '../../records/tenants.js';
import { AdmissionTables, admissionTablesMemory } from '../../tenants/admissions.js';
import { changeSettings, NO_SETTINGS, type Settings } from '../../tenants/settings.js';
import {
  AMOUNT,
  addStatistics,
  NO_STATISTICS,
  OTHER_TENANTS,
  type QuotaShortage,
  RATE,
  type Statistics,
  type UsageReport,
  type UsageRow,
} from '../../tenants/tenants.js';
import type { Connection } from '../connection/connection.js';
import type { Io } from '../connection/connection-output.js';
import type { ListenerAccess } from '../connection/listener-access.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { type AccountOwner, TenantAccount } from '../policy/account.js';
import {
  ListenerOverrides,
  type NodeSettings,
  nodePolicyOf,
  type Overrides,
  type Policy,
  policyOver,
  revokesAgreement,
  tenantPolicyOf,
} from '../policy/policy.js';
import { Throttle } from '../policy/throttle.js';
import type { Router } from '../routing/router.js';
import { findIdleTenants, IDLE_SEARCH_MS } from './idle-tenants.js';

export type TenantHooks = Pick<Hooks, 'tenants' | 'balancer'>;

export interface TenantOptions {
  readonly hooks?: TenantHooks | undefined;
  /** The memory from `admissionTablesMemory`. A node with one mqtt thread needs none. */
  readonly memory?: SharedArrayBuffer;
  /** Hands the shard's usage to the main thread. */
  readonly report?: (report: UsageReport) => void;
}

interface TenantSession {
  readonly connection: Connection;
  readonly identity: Identity;
  setPolicy(policy: Policy): void;
}

const PREFIX = prefixOf(TENANT);
/** This keeps a report to other nodes small. */
const SHORTAGES_MAX = 1000;
const REFUSALS = {
  active: undefined,
  suspended: 'the tenant is suspended',
  deleting: 'the tenant is being deleted',
} as const;

export function redirectionCode({ isPermanent }: Redirection): number {
  return isPermanent ? REASON.serverMoved : REASON.useAnotherServer;
}

export const REDIRECTED = 'another server is to serve this client';

/**
 * Applies the settings of tenants and listeners to a shard's connections, and reports their usage. Traffic is taken from the counters
 * of each connection once a second, so measuring adds nothing to the path of a message.
 */
export class ShardTenants implements AccountOwner {
  /** The policy of connections before their login, and of tenants without settings. */
  nodePolicy: Policy;
  /** Rises whenever `sweep` may have something to apply to a connection that has had no traffic. */
  version = 0;
  readonly active = new Set<TenantAccount>();
  /** The tenants that are suspended, or are being deleted. */
  readonly inactive = new Set<string>();
  readonly tables: AdmissionTables;
  readonly dispatcher: Dispatcher;
  private readonly router: Router;
  private readonly io: Io;
  private readonly node: NodeSettings;
  report: TenantOptions['report'];
  /** Is called when `features.sparkplugAware` has changed for a tenant, before any further message. */
  onAwarenessChanged: (tenant: string) => void = () => {};
  private hooks: TenantHooks;
  private readonly errors: LimitedLog;
  private readonly records = new Map<string, TenantRecord>();
  private readonly accounts = new Map<string, TenantAccount>();
  private readonly awareAccounts = new WeakSet<TenantAccount>();
  /** The usage elsewhere of the tenants that have no account here yet. */
  private readonly unclaimed = new Map<string, Statistics>();
  private settingsVersion: number | undefined;
  private balancerVersion: number | undefined;
  /** True during a round of sweeps in which the balancer is asked about every client. */
  private isRebalancing = false;
  private periodStartMs: number;
  private idleSearchAtMs: number;
  /** The totals of the accounts that were released. They keep the sums over all tenants from falling. */
  private releasedTotals = NO_STATISTICS;
  private hasReported = false;

  constructor(
    io: Io,
    dispatcher: Dispatcher,
    node: NodeSettings,
    keys: HashKeys,
    { hooks = {}, memory = admissionTablesMemory(1), report }: TenantOptions = {},
  ) {
    const { router } = dispatcher;
    this.io = io;
    this.dispatcher = dispatcher;
    this.router = router;
    this.node = node;
    this.tables = new AdmissionTables(memory, router.links.shard, keys);
    this.hooks = hooks;
    this.report = report;
    this.errors = new LimitedLog(
      (fields, message) => io.log.error(fields, message),
      1,
      () => io.turns.monotonicMs(),
    );
    this.nodePolicy = nodePolicyOf(node);
    this.settingsVersion = hooks.tenants?.version;
    this.balancerVersion = hooks.balancer?.version;
    this.periodStartMs = this.idleSearchAtMs = io.turns.monotonicMs();
  }

  nowMs(): number {
    return this.io.turns.clusterMs();
  }

  // -- Settings ----------------------------------------------------------------------------------------------

  /** True if some tenant may be allowed what the node's settings refuse. */
  get mayOverride(): boolean {
    return this.records.size > 0 || this.hooks.tenants !== undefined;
  }

  accountOf(name: string): TenantAccount {
    let account = this.accounts.get(name);
    if (account === undefined) {
      account = this.router.tenant(name).account = new TenantAccount(name, this);
      this.accounts.set(name, account);
      account.setOthers(this.unclaimed.get(name) ?? []);
      this.unclaimed.delete(name);
      this.refresh(account);
    } else if (account.isUnsettled) this.refresh(account);
    return account;
  }

  /** Returns a tenant's policy. No account is made for a name that has neither a record nor clients. */
  policyOf(name: string): Policy {
    return this.accounts.has(name) || this.records.has(name) ? this.accountOf(name).policy : this.nodePolicy;
  }

  /** Returns the policy of a listener's clients that belong to a tenant with this policy. */
  policyAt({ overrides }: ListenerAccess, ofTenant: Policy): Policy {
    return overrides === null ? ofTenant : overrides.over(this.node, ofTenant);
  }

  /** Gives a listener its own limits and features. Its connected clients get them with the next sweep. */
  setOverrides(access: ListenerAccess, { limits, features }: Overrides): void {
    const own = Object.keys({ ...limits, ...features }).length === 0 ? undefined : { limits, features };
    if (JSON.stringify(own) === JSON.stringify(access.overrides?.own)) return;
    access.overrides = own === undefined ? null : new ListenerOverrides(access.name, own);
    this.version++;
  }

  /** Returns whether only the broker may publish to a topic of a tenant. */
  reserves(tenant: string, topic: string): boolean {
    return (
      isReserved(topic) || (topic.startsWith(CERTIFICATES) && this.policyOf(tenant).features.sparkplugAware)
    );
  }

  /** Returns false if a tenant is suspended or is being deleted. */
  isActive(name: string): boolean {
    return !this.inactive.has(name);
  }

  /** Applies the changes of records of any kind. */
  apply(changes: readonly RecordChange[]): void {
    for (const [key, text] of changes) {
      if (!key.startsWith(PREFIX)) continue;
      const name = key.slice(PREFIX.length);
      const record = readRecord(TENANT, text);
      if (record === undefined) this.records.delete(name);
      else this.records.set(name, record);
      if ((record?.state ?? 'active') === 'active') this.inactive.delete(name);
      else this.inactive.add(name);
      const account = this.accounts.get(name);
      if (account === undefined) continue;
      if (record === undefined) account.resetTotals();
      this.refresh(account);
    }
  }

  /** Takes the values of a reload. They are copied in place, so that they apply to open connections too. */
  reconfigure(limits: Limits, features: Features, hooks: TenantHooks = {}): void {
    Object.assign(this.node.limits, limits);
    Object.assign(this.node.features, features);
    this.hooks = hooks;
    this.refreshAll();
  }

  private refreshAll(): void {
    this.nodePolicy = nodePolicyOf(this.node);
    for (const account of this.accounts.values()) this.refresh(account);
  }

  private refresh(account: TenantAccount): void {
    const { policy: before } = account;
    account.setPolicy(this.policyFor(account));
    if (before !== undefined && before !== account.policy) this.version++;
    // A reload changes the node's features in place, so the last policy does not have the last value.
    const { sparkplugAware } = account.policy.features;
    if (sparkplugAware === this.awareAccounts.has(account)) return;
    if (sparkplugAware) this.awareAccounts.add(account);
    else this.awareAccounts.delete(account);
    if (before !== undefined) this.onAwarenessChanged(account.name);
  }

  private policyFor(account: TenantAccount): Policy {
    const record = this.records.get(account.name);
    const provided = this.providedFor(account.name);
    account.isUnsettled = provided === undefined;
    const base = provided ?? account.provided;
    account.provided = base;
    if (record === undefined && base === NO_SETTINGS) return this.nodePolicy;
    const settings = changeSettings(base, record ?? {}, true) as Settings;
    return policyOver(this.node, settings, REFUSALS[record?.state ?? 'active']);
  }

  /** Returns the settings that the plugin gives a tenant, or undefined if it fails to. */
  private providedFor(tenant: string): Settings | undefined {
    let problem: string;
    try {
      const response = this.hooks.tenants?.settingsOf(tenant);
      const settings = response === undefined ? NO_SETTINGS : changeSettings(NO_SETTINGS, response);
      if (typeof settings !== 'string') return settings;
      problem = settings;
    } catch (error) {
      problem = (error as Error).message;
    }
    this.errors.write(
      () => ({ tenant, fault: problem }),
      "the plugin gives no valid settings, so the tenant's new clients are refused",
    );
    return undefined;
  }

  redirectionOf({ policy }: Connection, identity: Identity): Redirection | undefined {
    return policy.rules.isScreened ? this.hooks.balancer?.redirect(identity) : undefined;
  }

  // -- Connections -------------------------------------------------------------------------------------------

  /** Counts a connection for its tenant, unless the tenant has as many as its quota allows. */
  admit(connection: Connection, account: TenantAccount): boolean {
    const { hasQuotas } = connection.policy.rules;
    if (hasQuotas && !account.admits(AMOUNT.CONNECTIONS)) return false;
    account.addConnection(hasQuotas, 1);
    connection.account = account;
    connection.throttle = Throttle.of(connection, account);
    return true;
  }

  release(connection: Connection): void {
    const { account } = connection;
    if (account === null) return;
    meter(connection, account);
    account.addConnection(connection.policy.rules.hasQuotas, -1);
    connection.throttle?.cancel();
  }

  /** Measures a session's connection, and applies any new settings. Returns whether it was closed. */
  sweep(session: TenantSession): boolean {
    const { connection, identity } = session;
    const account = connection.account!;
    meter(connection, account);
    const policy = this.policyAt(connection.access, account.policy);
    if (tenantPolicyOf(connection.policy) !== policy) this.renew(session, account, policy);
    const redirection =
      this.isRebalancing && connection.openSocket !== null && this.redirectionOf(connection, identity);
    if (redirection)
      connection.redirect(redirectionCode(redirection), REDIRECTED, redirection.serverReference);
    return connection.openSocket === null;
  }

  private renew(session: TenantSession, account: TenantAccount, policy: Policy): void {
    const { connection } = session;
    const mustReconnect =
      connection.policy.rules.dependsOnConnack &&
      revokesAgreement(connection.policy, policy, connection.version);
    const changed = connection.policy.listener === policy.listener ? 'tenant' : 'listener';
    const reason =
      policy.refusal ?? (mustReconnect ? `the ${changed}'s settings have changed; reconnect` : undefined);
    if (reason !== undefined) {
      const reasonCode = REASON.administrativeAction;
      this.io.clientLog.rejected(connection, { reasonCode }, `a client is disconnected: ${reason}`);
      if (policy.refusal === undefined) return connection.dismiss(reasonCode, reason, 'defer-will');
      return connection.disconnect(reasonCode, reason, 'drop-will');
    }
    const { throttle } = connection;
    session.setPolicy(policy);
    throttle?.cancel();
    connection.throttle = Throttle.of(connection, account);
    throttle?.resumeWriting();
    connection.resumeAfterRate();
  }

  // -- Usage -------------------------------------------------------------------------------------------------

  /** Takes the usage of all other threads and nodes. */
  setOthers(rows: readonly UsageRow[]): void {
    for (const [name, statistics] of rows) {
      const account = this.accounts.get(name);
      if (account !== undefined) account.setOthers(statistics);
      else if (statistics.length === 0) this.unclaimed.delete(name);
      else this.unclaimed.set(name, statistics);
    }
  }

  /** Serves the clients that wait for a rate, and reports changes. `endsRound` is true when all connections were swept. */
  tick(nowMs: number, endsRound: boolean): void {
    const rows: UsageRow[] = [];
    const shortages: QuotaShortage[] = [];
    if (nowMs - this.idleSearchAtMs >= IDLE_SEARCH_MS) this.releaseIdle(nowMs, rows);
    for (const account of this.active) {
      account.serveWaiting();
      if (endsRound) account.endPeriod(Math.max(1, nowMs - this.periodStartMs));
      if (endsRound && shortages.length < SHORTAGES_MAX) shortages.push(...account.takeShortages());
      const statistics = account.takeReport();
      if (statistics !== undefined) rows.push([account.name, statistics]);
      if (endsRound && account.isIdle) this.active.delete(account);
    }
    if (rows.length + shortages.length > 0 || !this.hasReported)
      this.report?.({ rows, isFirst: !this.hasReported, ...(shortages.length > 0 && { shortages }) });
    this.hasReported = true;
    if (endsRound) this.beginRound(nowMs);
  }

  /** Frees the tenants that have neither a record nor any usage, and adds the resulting changes to `rows`. */
  private releaseIdle(nowMs: number, rows: UsageRow[]): void {
    const { router } = this;
    this.idleSearchAtMs = nowMs;
    router.forgetUnused();
    const idle = findIdleTenants(router, ({ name }) => {
      const account = this.accounts.get(name);
      return (
        account !== undefined && (this.records.has(name) || this.active.has(account) || account.holdsAnything)
      );
    });
    for (const tenant of idle) {
      const { name } = tenant;
      const account = this.accounts.get(name);
      router.release(tenant);
      if (account === undefined) continue;
      tenant.account = null;
      account.release();
      this.accounts.delete(name);
      this.setOthers([[name, account.others]]);
      this.releasedTotals = addStatistics(this.releasedTotals, account.reported);
      rows.push([name, NO_STATISTICS]);
    }
    if (rows.length > 0) rows.push([OTHER_TENANTS, this.releasedTotals]);
  }

  private beginRound(nowMs: number): void {
    const settingsVersion = this.hooks.tenants?.version;
    const balancerVersion = this.hooks.balancer?.version;
    if (settingsVersion !== this.settingsVersion) this.refreshAll();
    this.isRebalancing = balancerVersion !== this.balancerVersion;
    if (this.isRebalancing) this.version++;
    this.settingsVersion = settingsVersion;
    this.balancerVersion = balancerVersion;
    this.periodStartMs = nowMs;
  }
}

/** Counts a connection's traffic since the last call. */
function meter(connection: Connection, account: TenantAccount): void {
  const { decodedBytes, sentBytes } = connection;
  if (decodedBytes === connection.meteredBytesIn && sentBytes === connection.meteredBytesOut) return;
  const received = connection.receivedQos0 + connection.receivedQos1 + connection.receivedQos2;
  const sent = connection.sentQos0 + connection.sentQos1 + connection.sentQos2;
  const messagesIn = received - connection.meteredMessagesIn;
  const bytesIn = decodedBytes - connection.meteredBytesIn;
  const messagesOut = sent - connection.meteredMessagesOut;
  const bytesOut = sentBytes - connection.meteredBytesOut;
  account.count(RATE.MESSAGES_IN, messagesIn);
  account.count(RATE.BYTES_IN, bytesIn);
  account.count(RATE.MESSAGES_OUT, messagesOut);
  account.count(RATE.BYTES_OUT, bytesOut);
  const { turns, unmeteredRefusals } = connection;
  connection.addTraffic(turns.clusterMs(), messagesIn, bytesIn, messagesOut, bytesOut, unmeteredRefusals);
  connection.unmeteredRefusals = 0;
  connection.meteredMessagesIn = received;
  connection.meteredBytesIn = decodedBytes;
  connection.meteredMessagesOut = sent;
  connection.meteredBytesOut = sentBytes;
}
