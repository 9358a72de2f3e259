import type { HostId } from '../../../cluster/underlay/message.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { VarintReader } from '../../../common/base/varint.js';
import type { HostList } from '../../../common/contract/hosts.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import { BOUNDARY_BYTES_MAX } from '../../kv/balance/status-codec.js';
import { StoreManager } from '../../kv/balance/store-manager.js';
import type { Publication, StoreStatuses } from '../../kv/balance/store-statuses.js';
import type { Attempts } from '../../kv/client/attempts.js';
import type { Attempt } from '../../kv/client/client.js';
import type { AttemptCaller, StoreHandler } from '../../kv/client/store-server.js';
import { type Boundary, NO_HINTS, type RangeHints } from '../../kv/kv.js';
import { readFrameHead } from '../../kv/replicated/frames.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { RANGE_VERSION } from '../../kv/replicated/records.js';
import type { RangeState } from '../../kv/replicated/state.js';

export interface StoreDriverOptions {
  readonly store: RaftStore;
  /** Serves the calls of remote callers, and receives the store's outcomes. */
  readonly attempts: Attempts;
  readonly env: Env;
  /** The name under which operators see the store. */
  readonly name: string;
  readonly cores: number;
  /** The store's number among the stores of its node and group. The default is 0. */
  readonly thread?: number;
  readonly zone?: string;
  /** The key spans of the services whose ranges the store replicates. */
  readonly services: readonly Boundary[];
  /** True if the node is no longer configured to store data, so its replicas must move to other stores. */
  readonly isDraining?: boolean;
  /** False if another store creates the first ranges. */
  readonly mayBootstrap?: boolean;
  /** If this is set, the store leaves the shared map once it has handed over all ranges, and then calls it. */
  readonly onRetired?: (() => void) | undefined;
  /** Returns false while a retiring store has work left that no other store would do. */
  mayRetire?(): boolean;
  /** Applies changes to the cluster's shared map. */
  publish(changes: readonly Publication[]): void;
  /** Schedules a turn of the store. The turn must not run within this call. */
  turnSoon(): void;
  /**
   * Receives an error thrown in a timer, such as a broken invariant or corrupt storage. The driver is already closed.
   */
  failed(error: unknown): void;
}

const MANAGER_MS = 1_000;
/** The manager runs this long after a range has changed, once for all changes in the meantime. */
const MANAGER_SOON_MS = 20;
/**
 * A manager run costs more with more ranges. The pause after a run is its duration times the first factor if something
 * has changed, and times the second otherwise.
 */
const PAUSE_FACTOR_CHANGED = 10;
const PAUSE_FACTOR_IDLE = 200;
const MANAGER_MS_MAX = 10_000;

interface CachedHints {
  readonly raw: RangeHints;
  readonly hints: RangeHints;
  readonly appliedIndex: number;
  /** True if the coprocessor returned the same hints twice in a row. */
  readonly isSettled: boolean;
}

/**
 * Drives a store with timers: it ticks Raft, runs the store manager and passes on the attempts of callers. The owner
 * moves the bytes and runs the turns. `turnSoon` asks the owner for a turn, and the owner calls `turned` after each
 * one.
 *
 * Ticks stop while no replica needs them, so an idle single store costs one manager run a second. The manager starts
 * with the first call of `setClusterView`.
 */
export class StoreDriver implements Closable, StoreHandler {
  readonly store: RaftStore;
  readonly manager: StoreManager;
  private readonly options: StoreDriverOptions;
  private readonly hints = new WeakMap<RangeState, CachedHints>();
  private ticker: NodeJS.Timeout | undefined;
  private pauseTimer: NodeJS.Timeout | undefined;
  private managerTimer: NodeJS.Timeout | undefined;
  private managerDueMs = Number.POSITIVE_INFINITY;
  /** The duration of the manager's last run, and the time at which it ended. */
  private managerTookMs = 0;
  private managerEndedMs = Number.NEGATIVE_INFINITY;
  private hosts: ReadonlySet<HostId> | undefined;
  /** The hosts that have announced a release beside which this one can run. It is undefined without a cluster. */
  private currentHosts: ReadonlySet<HostId> | undefined;
  /** The services whose first range has been bootstrapped somewhere in the cluster. */
  private bootstrapped: ReadonlySet<number> = new Set();
  private isClosed = false;
  /** A retired store still answers orders, but takes no frames and publishes nothing. */
  private isRetired = false;

  constructor(options: StoreDriverOptions) {
    const { store, attempts, env, name, cores, services, publish } = options;
    this.options = options;
    this.store = store;
    const mayBootstrap = () =>
      options.isDraining === true || options.mayBootstrap === false
        ? []
        : services.filter(({ start }) => !this.bootstrapped.has(start[0]!));
    this.manager = new StoreManager({
      store,
      env,
      publish,
      get services() {
        return mayBootstrap();
      },
      status: {
        host: 0,
        node: 0,
        thread: options.thread ?? 0,
        zone: options.zone ?? '',
        name,
        cores,
        draining: options.isDraining === true,
        isFull: false,
        version: RANGE_VERSION,
        services: services.map(({ start }) => start[0]!),
      },
      loadOf: range => ({ ...this.hintsOf(range), ...attempts.load.of(range) }),
    });
    attempts.serve(store, {
      outcome: (session, sequence, outcome) => this.manager.outcome(session, sequence, outcome),
      changed: () => this.scheduleManager(MANAGER_SOON_MS),
    });
    // The node's readiness waits until the replicas found on disk have caught up (kv/balance/arrival.ts).
    if (services.length > 0) for (const replica of store.replicas) replica.verify();
    this.wake();
  }

  /** True if the store was told to hand over its leaderships because its node is about to stop. */
  get isLeaving(): boolean {
    return this.manager.isLeaving;
  }

  get statuses(): StoreStatuses {
    return this.manager.statuses;
  }

  /**
   * Returns a range's size and split key. The coprocessor is polled after new commands, until its response stops
   * changing.
   */
  private hintsOf(range: number): RangeHints {
    const { store } = this;
    const replica = store.replica(range);
    const state = replica?.state;
    if (replica === undefined || state?.coprocessor.hints === undefined) return NO_HINTS;
    const { appliedIndex } = replica;
    const known = this.hints.get(state);
    if (known?.isSettled === true && known.appliedIndex === appliedIndex) return known.hints;
    const raw = state.coprocessor.hints(store.engine);
    const isSettled = known?.raw === raw;
    // Drop an overlong split key, because the boundaries of the two halves could not be published to the other stores.
    const isTooLong = raw.splitKey.length > BOUNDARY_BYTES_MAX;
    const hints = isTooLong ? { ...raw, splitKey: NO_HINTS.splitKey } : raw;
    this.hints.set(state, { raw, hints, appliedIndex, isSettled });
    return hints;
  }

  // -- Input ---------------------------------------------------------------------------------------------------

  frame(bytes: Uint8Array): void {
    const head = readFrameHead(new VarintReader(bytes));
    if (head === undefined || this.isClosed || this.isRetired) return;
    this.store.step(head.from, bytes);
    this.wake();
  }

  attempt(attempt: Attempt, caller: AttemptCaller): void {
    if (this.isClosed) return;
    this.options.attempts.attempt(attempt, caller);
    this.wake();
  }

  steer(order: Uint8Array, onResponse: (response: Uint8Array) => void): void {
    if (this.isClosed) return;
    onResponse(this.manager.order(order));
    this.scheduleManager(MANAGER_SOON_MS);
    this.wake();
  }

  /** Handles a changed entry of the shared map. `bytes` is undefined for a deleted entry, and is not retained. */
  mapChanged(key: string, bytes: Uint8Array | undefined): void {
    this.statuses.applyEntry(key, bytes);
    this.scheduleManager(MANAGER_SOON_MS);
  }

  /**
   * Sets the underlay's view of the cluster. The manager changes nothing unless `isSettled`, which is false before the
   * node has found the cluster and while it is cut off. `bootstrapped` lists the services for which no first range may
   * be created.
   */
  setClusterView(
    isSettled: boolean,
    self: HostId,
    hosts: ReadonlySet<HostId>,
    bootstrapped = this.bootstrapped,
  ): void {
    const { name, cores } = this.options;
    this.hosts = hosts;
    this.bootstrapped = bootstrapped;
    this.manager.isSettled = isSettled;
    this.manager.setHost({ host: self, name, cores });
    this.scheduleManager(0);
  }

  /** Sets the nodes that have announced their release. The format upgrade waits for all others, with a store or not. */
  setHostList({ self, hosts }: HostList): void {
    this.currentHosts = new Set([self, ...hosts].map(({ id }) => id));
    this.scheduleManager(MANAGER_SOON_MS);
  }

  /** Tells the other stores whether this one's disk is full, and how much capacity it has for backlogs. */
  setDisk(isFull: boolean, capacityBytes: number | undefined): void {
    if (this.manager.setDisk(isFull, capacityBytes)) this.scheduleManager(0);
  }

  /** Tells the other stores that this one's node stops. */
  announceStop({ defersWills }: NodeStop): void {
    this.manager.setStop({ defersWills });
    this.scheduleManager(0);
  }

  // -- Timers --------------------------------------------------------------------------------------------------

  /** Resumes ticking if necessary. Call it after each turn of the store. */
  turned(): void {
    if (this.ticker === undefined) this.tickSoon();
  }

  /** Asks for a turn at the end of the commit pacer's pause, if it has one. Call it after each turn of the store. */
  turnAfterPause(): void {
    const { pacer, env } = this.store;
    if (!pacer.isPausing || this.pauseTimer !== undefined || this.isClosed) return;
    this.pauseTimer = this.later(Math.ceil(pacer.dueMs - env.clock.monotonicMs()), () => {
      this.pauseTimer = undefined;
      this.options.turnSoon();
    });
  }

  private wake(): void {
    if (this.store.pending) this.options.turnSoon();
    if (this.ticker === undefined) this.tickSoon();
  }

  private tickSoon(): void {
    if (this.isClosed || !this.store.needsTicks) return;
    this.ticker = this.later(this.store.timing.tickMs, () => {
      this.ticker = undefined;
      this.store.tick();
      this.wake();
    });
  }

  private later(waitMs: number, work: () => void): NodeJS.Timeout {
    return setTimeout(
      () => {
        try {
          work();
        } catch (error) {
          this.close();
          this.options.failed(error);
        }
      },
      Math.max(0, waitMs),
    );
  }

  private scheduleManager(waitMs: number): void {
    if (this.isClosed || this.isRetired || this.hosts === undefined) return;
    const nowMs = this.options.env.clock.monotonicMs();
    const dueMs = Math.max(nowMs + waitMs, this.managerEndedMs + PAUSE_FACTOR_CHANGED * this.managerTookMs);
    if (dueMs >= this.managerDueMs) return;
    this.managerDueMs = dueMs;
    clearTimeout(this.managerTimer);
    this.managerTimer = this.later(dueMs - nowMs, () => this.runManager(this.hosts!));
  }

  private runManager(hosts: ReadonlySet<HostId>): void {
    const { clock } = this.options.env;
    const beganMs = clock.monotonicMs();
    this.managerDueMs = Number.POSITIVE_INFINITY;
    this.statuses.setHosts(hosts);
    this.manager.areHostsCurrent = [...hosts].every(host => this.currentHosts?.has(host) !== false);
    this.manager.tick();
    const { onRetired, mayRetire } = this.options;
    if (onRetired !== undefined && this.manager.retire(mayRetire?.() === false)) {
      this.isRetired = true;
      return onRetired();
    }
    this.wake();
    this.managerEndedMs = clock.monotonicMs();
    this.managerTookMs = this.managerEndedMs - beganMs;
    this.scheduleManager(
      Math.min(Math.max(MANAGER_MS, PAUSE_FACTOR_IDLE * this.managerTookMs), MANAGER_MS_MAX),
    );
  }

  /** Stops serving at once and closes the store. Requests in flight have an unknown outcome. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.ticker);
    clearTimeout(this.pauseTimer);
    clearTimeout(this.managerTimer);
    this.store.close();
  }
}
