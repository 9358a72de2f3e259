import { TIMINGS } from '../../../common/base/timings.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { withDueTime } from '../../../common/contract/will.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { DOWNTIME_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { INBOX_COMMAND } from '../format/commands.js';
import type { SessionInstance } from '../format/keys.js';
import { type Client, InboxKeys, KIND, nameOf } from '../format/keys.js';
import { aliveCommand, rekeyCommand, writeWillDone } from '../format/session-commands.js';
import { deduplicationIdOfWill, readWillValue } from '../format/values.js';
import type { InboxCoprocessor } from '../inbox.js';
import { REKEYED_MAX } from '../migrate/rekey.js';
import type { FiredWill, Sessions } from '../state/sessions.js';
import type { TenantState } from '../state/tenant-state.js';
import { DEADLINE_KINDS, DeadlineWalk } from './deadline-walk.js';
import { type GatewaysContext, GoneGateways } from './gone-gateways.js';
import type { ThreadCalls } from './thread-calls.js';

export interface SweeperContext extends GatewaysContext {
  readonly threads: ThreadCalls;
  monotonicMs(): number;
}

const REKEYS_PER_TICK = 16;
/** A will that could not be published is retried after this many ticks. */
const RETRY_TICKS = 1;
const VISITS_PER_TURN = 512; // @tiny 1 2

/**
 * Looks for background work in the ranges that this store leads, about once a second. It starts the jobs that expire
 * sessions, fire delayed wills, delete the entries of ended sessions (deadline-walk.ts) and detach those of dead nodes
 * (gone-gateways.ts). It also has an mqtt thread publish the wills that have fired, on the same node if possible.
 *
 * Receivers drop a will that a previous leader has already published (contract/will.ts), but shared groups of clean
 * sessions cannot. For their sake a new leader gives its predecessor time to report the wills that it has published.
 */
export class Sweeper {
  private readonly context: SweeperContext;
  /** The wills that were handed to a thread, by {@link idOf}, each with the tick from which it may be retried. */
  private readonly retryTicks = new Map<string, number>();
  /** The fired wills that `publish` has yet to visit. */
  private unvisited: Iterator<ReadonlyMap<number, FiredWill>> | undefined;
  private ticks = 0;
  /** The replicas that lead, each with its term and the time from which it may publish wills. */
  private led = new Map<Replica, { readonly term: number; readonly publishesMs: number }>();
  private seenChanges = 0;
  private readonly gateways: GoneGateways;
  private readonly keys = new InboxKeys();

  constructor(context: SweeperContext) {
    this.context = context;
    this.gateways = new GoneGateways(context);
  }

  sweeps(replica: Replica | undefined): boolean {
    return this.context.proposer.directory.leads(replica);
  }

  replicaOf({ tenant, clientId }: Client): Replica | undefined {
    return this.context.proposer.directory.replicaAt(this.keys.client(tenant, clientId));
  }

  tick(sessions: Sessions, nowMs: number): void {
    this.ticks++;
    if (!this.context.proposer.directory.replicas.some(replica => this.sweeps(replica)))
      return this.gateways.clear();
    this.startDueJobs(sessions, nowMs);
    this.convertOldKeys(sessions);
    this.gateways.tick(sessions);
    this.unpinIdleImports();
    this.recordUptime(nowMs);
  }

  private recordUptime(nowMs: number): void {
    const { proposer } = this.context;
    for (const replica of proposer.directory.replicas) {
      const { meta, tally } = replica.state!.coprocessor as InboxCoprocessor;
      const isDue =
        meta.version >= DOWNTIME_VERSION && tally.total.sessions > 0 && meta.downtime.isAliveDue(nowMs);
      if (isDue && this.sweeps(replica)) proposer.submitIn(replica.heldBoundary!, aliveCommand(nowMs));
    }
  }

  private startDueJobs(sessions: Sessions, nowMs: number): void {
    for (const tenantState of sessions.tenantStates.values()) this.addJobs(tenantState, nowMs);
  }

  /** Proposes a few steps of the conversion of sessions that an older release has keyed by instance (migrate/rekey.ts). */
  private convertOldKeys(sessions: Sessions): void {
    let rekeys = REKEYS_PER_TICK;
    for (const tenantState of sessions.tenantStates.values()) {
      const { tenant, span, byInstance } = tenantState;
      if (byInstance === 0 || !this.converts(tenantState)) continue;
      for (let rest = byInstance; rest > 0 && rekeys > 0; rest -= REKEYED_MAX, rekeys--)
        this.context.proposer.submitTo(span.start, rekeyCommand(tenant));
    }
  }

  /** Releases the bodies that an import has pinned, once the import has been idle for long enough (state/body-pins.ts). */
  private unpinIdleImports(): void {
    const { proposer } = this.context;
    for (const replica of proposer.directory.replicas)
      if (this.sweeps(replica) && (replica.state!.coprocessor as InboxCoprocessor).pins.second())
        proposer.submitIn(replica.heldBoundary!, Uint8Array.of(INBOX_COMMAND.UNPIN));
  }

  private addJobs({ tenant, deadlines: byKind }: TenantState, nowMs: number): void {
    const { context } = this;
    for (const kind of DEADLINE_KINDS) {
      const deadlines = byKind.get(kind);
      if (!deadlines?.hasCurrent(nowMs)) continue;
      const { step } = new DeadlineWalk(context, tenant, kind, deadlines);
      context.dueWork.add(kind === KIND.GARBAGE ? 'cleanup' : 'deadline', deadlines, step);
    }
  }

  /** Returns true if this store converts a tenant's sessions that are keyed by instance. */
  private converts({ tenant, span }: TenantState): boolean {
    const replica = this.context.proposer.directory.replicaAt(span.start);
    if (replica === undefined || !this.sweeps(replica)) return false;
    return !(replica.state!.coprocessor as InboxCoprocessor).placements.isMovedOut(tenant);
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  /** Notes since when each local replica leads. */
  private followLeaders(): void {
    const { proposer, monotonicMs } = this.context;
    if (this.seenChanges === proposer.directory.changes) return;
    this.seenChanges = proposer.directory.changes;
    const before = this.led;
    this.led = new Map();
    for (const replica of proposer.directory.replicas) {
      if (!replica.isLeader) continue;
      const { term, configuration } = replica.raft;
      const known = before.get(replica);
      const isAlone = configuration.voters.length + configuration.learners.length === 1;
      const publishesMs = isAlone ? 0 : monotonicMs() + TIMINGS.newLeaderPauseMs;
      // No client could resume its session while the range had no leader.
      if (known?.term !== term && !isAlone) this.context.heldWills.extend(this.context.nowMs());
      this.led.set(replica, known?.term === term ? known : { term, publishesMs });
    }
  }

  /**
   * Asks mqtt threads to publish the wills that have fired. Call it in every turn. A turn visits only some of them,
   * because very many may belong to ranges that other stores lead.
   */
  publish(sessions: Sessions, reader: KvReader): void {
    this.followLeaders();
    if (sessions.firedWills.size === 0 || this.led.size === 0) {
      this.unvisited = undefined;
      return;
    }
    const nowMs = this.context.monotonicMs();
    const unvisited = (this.unvisited ??= sessions.firedWills.values());
    for (let left = VISITS_PER_TURN; left > 0 && this.context.threads.hasCapacity; left--) {
      const next = unvisited.next();
      if (next.done === true) {
        this.unvisited = undefined;
        return;
      }
      for (const will of next.value.values())
        if (this.isDue(will, nowMs)) this.publishOne(will, sessions, reader);
    }
  }

  /** True if `publish` needs another turn to visit all wills. */
  get behind(): boolean {
    return this.unvisited !== undefined && this.context.threads.hasCapacity;
  }

  /** Returns true if this store leads a client's range, and its predecessor has had time to finish. */
  publishesFor(client: Client, nowMs = this.context.monotonicMs()): boolean {
    const leader = this.replicaOf(client);
    const led = leader && this.led.get(leader);
    return led !== undefined && nowMs >= led.publishesMs;
  }

  private isDue(will: FiredWill, nowMs: number): boolean {
    return this.publishesFor(will, nowMs) && (this.retryTicks.get(idOf(will)) ?? 0) <= this.ticks;
  }

  private publishOne(will: FiredWill, { keys }: Sessions, reader: KvReader): void {
    const stored = reader.get(keys.ofInstance(will, KIND.FIRED_WILL));
    if (stored === undefined) return;
    this.retryTicks.set(idOf(will), Number.POSITIVE_INFINITY);
    const { bytes, position, end } = readWillValue(stored).will;
    const encoded = bytes.subarray(position, end);
    const dated = will.dueMs === undefined ? encoded : withDueTime(encoded, will.dueMs);
    const deduplicationId = deduplicationIdOfWill(stored);
    this.context.threads.request(
      OP.INBOX_WILL,
      body => body.text(will.tenant).raw(dated),
      status => this.onResponse(will, deduplicationId, status),
    );
  }

  private onResponse(will: FiredWill, deduplicationId: number, status: Status | undefined): void {
    // FULL counts as published: a receiver whose queue is full misses the will, and the will is not retried.
    if (status === STATUS.OK || status === STATUS.FULL) {
      const { proposer } = this.context;
      writeWillDone(proposer.begin(NO_CALLER, 0), will, deduplicationId);
      proposer.end();
    } else if (status === undefined) this.retryTicks.delete(idOf(will));
    else this.retryTicks.set(idOf(will), this.ticks + RETRY_TICKS);
  }

  /** Forgets a will once its WILL_DONE command has been applied. */
  willDone(will: SessionInstance): void {
    this.retryTicks.delete(idOf(will));
  }
}

function idOf({ tenant, clientId, instance }: SessionInstance): string {
  return `${instance} ${nameOf(tenant, clientId)}`;
}
