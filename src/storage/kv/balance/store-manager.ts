import type { Env } from '../../../common/base/env.js';
import { type Boundary, overlap } from '../kv.js';
import { type MemberSpec, OUTCOME, type Outcome } from '../replicated/commands.js';
import { firstRange, ROLE } from '../replicated/descriptor.js';
import { randomU53 } from '../replicated/identity.js';
import type { Lag } from '../replicated/lag.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { isConverted } from '../replicated/records.js';
import type { RangeSizes } from '../replicated/replica.js';
import type { Command } from './balancer.js';
import { BalancerLoop } from './balancer-loop.js';
import { BrokenLinks } from './broken-links.js';
import {
  eligible,
  hasLag,
  isSlow,
  lagAt,
  leadersOf,
  MEMBER,
  replicaAt,
  SLOW,
  type StoreStatus,
  statusOf,
} from './cluster-view.js';
import { leaderSpread } from './leader-spread.js';
import {
  type BalancerReport,
  type DrainMode,
  decodeOrder,
  encodeResponse,
  type OrderResponse,
  STAND_BACK_MS,
} from './order-codec.js';
import { executeOrder, formatCommand } from './orders.js';
import { membersOf, OwnStatus, type ReportedLoad } from './own-status.js';
import { recreate, tenantsOf } from './recovery-orders.js';
import { replacementOf } from './redundant.js';
import { DEFAULT_RULES, type Rules } from './rules.js';
import { NO_OVERRIDES, type RuleOverrides, rulesOf } from './rules-entry.js';
import { type DelaySample, Slowness } from './slowness.js';
import { LAGS_MAX, type PublishedStore } from './status-codec.js';
import { type Publication, StoreStatuses } from './store-statuses.js';
import { versionOfNewRange } from './upgrade.js';

export interface StoreManagerOptions {
  readonly store: RaftStore;
  readonly env: Env;
  readonly status: PublishedStore;
  /** The boundaries of all services, which ranges must cover. */
  readonly services: readonly Boundary[];
  loadOf(range: number): ReportedLoad;
  /** Applies changes to the shared map. */
  publish(changes: readonly Publication[]): void;
}

/** A command that has had no effect after this long counts as failed, unless it waits for a copy. */
const COMMAND_MS_MAX = 30_000;
/** A retire command times out sooner, because its inquiry is answered either at once or never. */
const RETIRE_MS_MAX = 3000;

const EMPTY_MS = 3000;

interface RangeRequest {
  readonly command: Command;
  readonly untilMs: number;
  readonly sequence: number;
}

/**
 * Manages one store: it publishes the store's status, collects the other stores' statuses, polls the balancers, and
 * executes their commands. A command counts as done when its effect is visible, not when it is accepted, so the next
 * decision is based on the actual state.
 *
 * The class is pure, and is driven by `tick` about once a second and after every change. A tick without changes only
 * compares the local statuses: nothing is published, the view stays the same object, and the balancers are not polled.
 */
export class StoreManager {
  readonly statuses: StoreStatuses;
  readonly balancerLoop = new BalancerLoop();
  /** The base rules, which apply unless an operator has overridden them. */
  rules: Rules = DEFAULT_RULES;
  private overrides = NO_OVERRIDES;
  private readonly options: StoreManagerOptions;
  private readonly session: number;
  private readonly jitter: number;
  private status: PublishedStore;
  private emptySinceMs: number | undefined;
  private mayAccept = false;
  private isIsolated = true;
  private unready: { readonly of: PublishedStore; readonly shown: PublishedStore } | undefined;
  private lastSequence = 0;
  private rangeRequest: RangeRequest | undefined;
  private readonly slowness = new Slowness();
  private readonly brokenLinks = new BrokenLinks();
  private readonly ownStatus: OwnStatus;
  /** Caches the effective rules together with the overrides and base rules that they were built from. */
  private inEffect:
    | { readonly overrides: RuleOverrides; readonly base: Rules; readonly rules: Rules }
    | undefined;
  /** True once the node has joined its cluster, or has none to join. Key spaces must not be bootstrapped earlier. */
  isSettled = false;
  areHostsCurrent = true;

  constructor(options: StoreManagerOptions) {
    const { store, env, status } = options;
    this.options = options;
    this.status = status;
    this.session = randomU53(env.random) + 1;
    this.jitter = env.random.u32() / 2 ** 32;
    const { loadOf } = options;
    this.ownStatus = new OwnStatus({ loadOf });
    this.statuses = new StoreStatuses(env.clock, { id: store.id, status });
    store.sizesOf = range => this.sizesOf(range);
  }

  /** Returns the published sizes of a range. A replica that is behind cannot stand in for an unknown leader. */
  private sizesOf(range: number): RangeSizes {
    const view = this.statuses.view();
    const ownBytes = replicaAt(statusOf(view, this.options.store.id), range)?.load.bytes ?? 0;
    return { bytes: Math.round(leadersOf(view).of(range)?.replica.load.bytes ?? 0), ownBytes };
  }

  private updateLags(): void {
    const { status } = this;
    const lags: Lag[] = [];
    for (const { lag } of this.options.store.replicas)
      if (lag.report !== undefined && lags.length < LAGS_MAX) lags.push(lag.report);
    if (lags.length === (status.lags?.length ?? 0) && lags.every((lag, at) => lag === status.lags![at]))
      return;
    this.status = { ...status, lags: lags.length > 0 ? lags : undefined };
  }

  /** Updates the host id, name and core count that the store publishes. */
  setHost({ host, name, cores }: Pick<PublishedStore, 'host' | 'name' | 'cores'>): void {
    const { status } = this;
    if (host === status.host && name === status.name && cores === status.cores) return;
    this.status = { ...status, host, node: host, name, cores };
  }

  /** Publishes that the store's node stops. */
  setStop(stop: PublishedStore['stop']): void {
    this.status = { ...this.status, stop };
  }

  /** Publishes the state of the store's disk. Returns true if that is a change. */
  setDisk(isFull: boolean, capacityBytes: number | undefined): boolean {
    if (isFull === this.status.isFull && capacityBytes === this.status.capacityBytes) return false;
    this.status = { ...this.status, isFull, capacityBytes };
    return true;
  }

  /**
   * Takes the delays of the last second. A slow store hands over all its ranges at once, because each command of a
   * balancer would take it seconds. An operator who has stopped `leader-spread` has stopped this too.
   */
  measured(sample: DelaySample): void {
    const delays = this.slowness.second(sample, this.statuses.view(), this.options.store.id);
    if (delays !== this.status.delays) this.status = { ...this.status, delays };
    if (delays.slow !== SLOW.NONE) this.yieldTo(() => true);
  }

  /** Takes the state of the links once a second. A store that some node does not reach hands over like a slow one. */
  watchLinks(states: ReadonlyMap<number, boolean>): void {
    const { brokenLinks: links, status } = this;
    links.second(states, this.statuses.view(), this.options.store.id);
    if (links.nodes !== status.brokenLinks) this.status = { ...status, brokenLinks: links.nodes };
    const { successors } = links;
    if (successors.length > 0) this.yieldTo(({ store }) => successors.includes(store));
  }

  private yieldTo(isBetter: (status: StoreStatus) => boolean): void {
    if (this.overrides.stopped.includes(leaderSpread.name)) return;
    // A range takes no proposals until its next leader has the whole log.
    this.handOver(
      (status, hasCommitted) => hasCommitted && !status.isFull && !isSlow(status) && isBetter(status),
    );
  }

  tick(): void {
    const { store, env, publish } = this.options;
    const nowMs = env.clock.monotonicMs();
    this.updateLags();
    this.statuses.setOwn(this.shownStatus(), this.ownStatus.of(store.replicas, nowMs));
    const changes = this.statuses.publications();
    if (changes.length > 0) publish(changes);
    const view = this.statuses.view();
    this.settleRangeRequest(nowMs);
    this.applyOverrides();
    if (!this.isSettled) return;
    const { node } = statusOf(view, store.id)!;
    this.isIsolated &&= view.stores.every(status => status.node === node);
    const { jitter, areHostsCurrent, isIsolated } = this;
    const rules = this.rulesInEffect();
    const { services } = this.options;
    const command = this.balancerLoop.decide({
      self: store.id,
      view,
      rules,
      nowMs,
      services,
      areHostsCurrent,
      isIsolated,
      jitter,
    });
    if (command !== undefined) this.begin(command, nowMs);
  }

  /**
   * Returns the status to publish. The additional stores of a node accept nothing until a range of sessions exists,
   * because the first store that accepts a service must bootstrap it, and they never do.
   */
  private shownStatus(): PublishedStore {
    const { status } = this;
    this.mayAccept ||= status.thread === 0 || leadersOf(this.statuses.view()).sessions.length > 0;
    if (this.mayAccept) return status;
    if (this.unready?.of !== status) this.unready = { of: status, shown: { ...status, services: [] } };
    return this.unready.shown;
  }

  private rulesInEffect(): Rules {
    const { overrides, rules: base } = this;
    if (this.inEffect?.overrides !== overrides || this.inEffect.base !== base)
      this.inEffect = { overrides, base, rules: rulesOf(overrides, base) };
    return this.inEffect.rules;
  }

  /** Starts and stops balancers according to the latest overrides. */
  private applyOverrides(): void {
    const { overrides } = this.statuses;
    if (overrides === this.overrides) return;
    this.overrides = overrides;
    for (const { name, running } of this.balancerLoop.states()) {
      const wanted = !overrides.stopped.includes(name);
      if (running !== wanted) this.balancerLoop.setRunning(name, wanted);
    }
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /**
   * Executes an encoded order (orders.ts) and returns the encoded answer. It never throws. The caller should tick soon.
   */
  order(bytes: Uint8Array): Uint8Array {
    const order = decodeOrder(bytes);
    if (order === undefined) {
      const reason = 'the store does not know that order: its node may run another version';
      return encodeResponse({ kind: 'refused', why: reason, leader: 0 });
    }
    if (order.kind === 'stopping') {
      this.status = { ...this.status, services: this.status.draining ? this.status.services : [] };
      return encodeResponse(this.handOver());
    }
    if (order.kind === 'drain') return encodeResponse(this.drain(order.wanted));
    if (order.kind === 'balancers')
      return encodeResponse({ kind: 'balancers', balancers: this.balancerReports() });
    const { store, env, loadOf } = this.options;
    if (order.kind === 'tenants') return encodeResponse(tenantsOf(order.range, store));
    if (order.kind === 'recreate') return encodeResponse(recreate(order, store, this.statuses.view()));
    if (order.kind === 'stand-back') {
      this.balancerLoop.pauseOptional(env.clock.monotonicMs() + STAND_BACK_MS);
      return encodeResponse({ kind: 'done' });
    }
    const response = executeOrder(order, {
      store,
      membersOf,
      view: this.statuses.view(),
      splitKeyOf: range => loadOf(range).splitKey,
      execute: command => this.execute(command, ++this.lastSequence),
    });
    return encodeResponse(response);
  }

  private drain(wanted: DrainMode): OrderResponse {
    const draining = wanted !== 'no';
    const services = wanted === 'for-good' ? [] : this.options.status.services;
    this.status = { ...this.status, draining, services };
    return draining ? this.handOver() : { kind: 'done' };
  }

  /**
   * Transfers the leadership of each range to the most up-to-date voter that `accepts` allows. This store is no longer
   * eligible to get it back.
   */
  private handOver(accepts = (_status: StoreStatus, _hasCommitted: boolean) => true): OrderResponse {
    const view = this.statuses.view();
    let left = 0;
    for (const replica of this.options.store.replicas) {
      const { descriptor, rangeId } = replica;
      if (!replica.isLeader || descriptor === undefined) continue;
      const matched = (id: number) => replica.raft.progress.get(id)?.match ?? 0;
      // Skip stores that are draining too, because they would only pass the leadership on.
      const staying = eligible(view, descriptor.service).map(({ store }) => store);
      const [target] = membersOf(descriptor)
        .filter(({ role, store }) => role === MEMBER.VOTER && store !== this.options.store.id)
        .filter(({ store }) => staying.includes(store) && !lagAt(statusOf(view, store), rangeId))
        .filter(one => accepts(statusOf(view, one.store)!, matched(one.replica) >= replica.raft.commitIndex))
        .sort((one, other) => matched(other.replica) - matched(one.replica));
      if (target === undefined) continue;
      this.options.store.transfer(rangeId, target.store);
      left++;
    }
    return { kind: left === 0 ? 'done' : 'begun' };
  }

  /**
   * Removes a draining store from the shared map once it has held nothing for a while, and returns true. The caller
   * must not tick after that. The wait lets a leader that still counts it as a member be heard. The store stays
   * while it `hasWork` in ranges of other stores.
   */
  retire(hasWork: boolean): boolean {
    const { store, env, publish } = this.options;
    const nowMs = env.clock.monotonicMs();
    const view = this.statuses.view();
    const isMember = [...leadersOf(view).all].some(({ replica }) =>
      replica.members.some(one => one.store === store.id),
    );
    const isEmpty = [...store.replicas].length === 0 && store.table.garbage.isEmpty;
    if (!this.isSettled || isMember || !isEmpty) this.emptySinceMs = nowMs;
    if (nowMs - (this.emptySinceMs ??= nowMs) < EMPTY_MS || hasWork) return false;
    publish(this.statuses.deletionsFor(store.id));
    return true;
  }

  /** True if the store was ordered to drain or to hand over its leaderships. */
  get isLeaving(): boolean {
    const { services, draining } = this.status;
    const { status: atFirst } = this.options;
    return services.length < atFirst.services.length || (draining && !atFirst.draining);
  }

  private balancerReports(): readonly BalancerReport[] {
    const nowMs = this.options.env.clock.monotonicMs();
    const view = this.statuses.view();
    return this.balancerLoop.states().map(({ last, lastMs, restsUntilMs, ...state }) => ({
      ...state,
      last: last === undefined ? '' : formatCommand(last, view).slice(0, LAST_LENGTH_MAX),
      lastAgoMs: last === undefined ? 0 : nowMs - lastMs,
      restsMs: Math.max(0, restsUntilMs - nowMs),
    }));
  }

  private begin(command: Command, nowMs: number): void {
    const sequence = ++this.lastSequence;
    const untilMs = nowMs + (command.kind === 'retire' ? RETIRE_MS_MAX : COMMAND_MS_MAX);
    if (this.execute(command, sequence)) this.rangeRequest = { command, untilMs, sequence };
    else this.balancerLoop.finished(false, nowMs, this.jitter);
  }

  private execute(command: Command, sequence: number): boolean {
    const { store } = this.options;
    const { session } = this;
    switch (command.kind) {
      case 'bootstrap': {
        const version = versionOfNewRange(this.statuses.view());
        for (const boundary of command.boundaries)
          store.bootstrap({ ...firstRange(boundary, store.id, this.options.env.random), version });
        return true;
      }
      case 'change': {
        if (store.replica(command.range)?.descriptor?.membersAt !== command.membersAt) return false;
        const places = [
          ...command.voters.map((at): MemberSpec => ({ store: at, role: ROLE.VOTER })),
          ...command.learners.map((at): MemberSpec => ({ store: at, role: ROLE.LEARNER })),
        ];
        store.configure(command.range, session, sequence, places);
        return true;
      }
      case 'transfer':
        return (
          store.replica(command.range)?.raft.term === command.term &&
          store.transfer(command.range, command.to)
        );
      case 'split':
        if (!isConverted(store.replica(command.range)?.descriptor ?? { version: 0 })) return false;
        return store.split(command.range, command.epoch, session, sequence, command.key) !== 0;
      case 'merge':
        if (store.replica(command.range)?.descriptor?.epoch !== command.epoch) return false;
        if (store.replica(command.upper)?.descriptor?.epoch !== command.upperEpoch) return false;
        store.merge(command.upper, command.range, session, sequence);
        return true;
      case 'raise':
        return store.raise(command.range, command.version, session, sequence);
      case 'retire': {
        const view = this.statuses.view();
        const own = replicaAt(statusOf(view, store.id), command.range);
        const leader = (own && replacementOf(view, own)) ?? leadersOf(view).of(command.range);
        store.inquire(command.range, leader?.status.store);
        return true;
      }
      case 'discard':
        return store.discard(command.range);
    }
  }

  /** Handles a proposal's outcome. A refused command fails at once, without waiting for its time-out. */
  outcome(session: number, sequence: number, outcome: Outcome): void {
    if (session !== this.session || this.rangeRequest?.sequence !== sequence) return;
    if (outcome === OUTCOME.DONE || outcome === OUTCOME.DONE_BEFORE || outcome === OUTCOME.UNKNOWN) return;
    this.end(false, this.options.env.clock.monotonicMs());
  }

  private settleRangeRequest(nowMs: number): void {
    if (this.rangeRequest === undefined) return;
    const { command } = this.rangeRequest;
    if (hasTakenEffect(command, this.options.store) || this.overlapsOtherKeySpace(command))
      this.end(true, nowMs);
    else if (nowMs >= this.rangeRequest.untilMs) this.end(this.awaitsCopy(command), nowMs);
  }

  /** Such a change completes by itself however long it takes, and commands for other ranges must not wait for it. */
  private awaitsCopy(command: Command): boolean {
    const view = this.statuses.view();
    const replica = command.kind === 'change' ? leadersOf(view).of(command.range)?.replica : undefined;
    return replica !== undefined && hasLag(view, replica);
  }

  /**
   * Returns whether a new member's store holds the same keys from another bootstrap. It cannot install the snapshot
   * until that range is gone, and commands for other ranges must not wait for this.
   */
  private overlapsOtherKeySpace(command: Command): boolean {
    if (command.kind !== 'change') return false;
    const own = this.options.store.replica(command.range)?.descriptor;
    if (own?.changing !== true) return false;
    const view = this.statuses.view();
    return own.members.some(({ store }) =>
      statusOf(view, store)?.replicas.some(
        other => other.keySpaceId !== own.keySpaceId && overlap(other.boundary, own.boundary),
      ),
    );
  }

  private end(isDone: boolean, nowMs: number): void {
    this.rangeRequest = undefined;
    this.balancerLoop.finished(isDone, nowMs, this.jitter);
  }
}

const LAST_LENGTH_MAX = 200;

/** Returns whether a command's effect is visible on this store. */
function hasTakenEffect(command: Command, store: RaftStore): boolean {
  if (command.kind === 'bootstrap') {
    const started = new Set([...store.replicas].map(({ descriptor }) => descriptor?.service));
    return command.boundaries.every(({ start }) => started.has(start[0]));
  }
  const replica = store.replica(command.range);
  const descriptor = replica?.descriptor;
  switch (command.kind) {
    case 'retire':
    case 'discard':
      return replica === undefined;
    case 'transfer':
      return replica?.isLeader !== true;
    case 'change':
      return descriptor === undefined || (descriptor.membersAt > command.membersAt && !descriptor.changing);
    case 'split':
      return descriptor !== undefined && descriptor.epoch > command.epoch;
    case 'merge':
      return store.replica(command.upper) === undefined;
    case 'raise':
      return descriptor === undefined || descriptor.version >= command.version;
  }
}
