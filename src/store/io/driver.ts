import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { VarintReader } from '../../base/varint.js';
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
import type { HostId } from '../../underlay/message.js';

export interface KvHostOptions {
  readonly store: RaftStore;
  /** The store's sink. */
  readonly attempts: Attempts;
  readonly env: Env;
  /** How operators call the store. */
  readonly name: string;
  readonly cores: number;
  /** The key spaces that the store takes ranges of. */
  readonly services: readonly Boundary[];
  /** Its node keeps nothing any more: the ranges that it has are to go to others. */
  readonly isDraining?: boolean;
  /** The shared map is to be changed so. */
  publish(changes: readonly Publication[]): void;
  /** The store is `pending`: have it take a turn, soon and not from within this call. */
  turnSoon(): void;
  /** What a timer's work has thrown: a broken invariant, or storage that cannot be trusted. The host is closed. */
  failed(error: unknown): void;
}

const MANAGER_MS = 1_000;
/** After a change of a range the manager looks this soon, once for all that changes meanwhile. */
const MANAGER_SOON_MS = 20;
/** A look costs more the more ranges there are: so many times what it took it pauses, for news and without any. */
const PAUSE_FOR_NEWS = 10;
const PAUSE_WITHOUT = 200;
const MANAGER_MS_MAX = 10_000;

interface Hinted {
  readonly asked: RangeHints;
  readonly hints: RangeHints;
  readonly appliedIndex: number;
  /** The coprocessor had nothing new to say. */
  readonly isSettled: boolean;
}

/**
 * What drives a store, wherever it runs: its ticks, its manager, and the attempts of callers. How
 * bytes come and go is its owner's part, and so are the turns: `turnSoon` asks for one, and `turned` is to be called
 * behind it.
 *
 * Ticks stop while nobody would hear them: a lone store at rest costs one look of the manager a second. The manager begins with the first `standing`.
 */
export class StoreDriver implements Closable, StoreHandler {
  readonly store: RaftStore;
  readonly manager: StoreManager;
  private readonly options: KvHostOptions;
  private readonly hints = new WeakMap<RangeState, Hinted>();
  private ticker: NodeJS.Timeout | undefined;
  private managerTimer: NodeJS.Timeout | undefined;
  private managerDueMs = Number.POSITIVE_INFINITY;
  /** Of the manager's last look: how long it took, and its end. */
  private lookMs = 0;
  private lookedMs = Number.NEGATIVE_INFINITY;
  private hosts: ReadonlySet<HostId> | undefined;
  /** Of the services, those that have a beginning somewhere. */
  private begun: ReadonlySet<number> = new Set();
  private isClosed = false;

  constructor(options: KvHostOptions) {
    const { store, attempts, env, name, cores, services, publish } = options;
    this.options = options;
    this.store = store;
    const mayBegin = () =>
      options.isDraining === true ? [] : services.filter(({ start }) => !this.begun.has(start[0]!));
    this.manager = new StoreManager({
      ...{ store, env, publish },
      get services() {
        return mayBegin();
      },
      status: {
        ...{ host: 0, name, cores, draining: options.isDraining === true, level: RANGE_VERSION },
        services: services.map(({ start }) => start[0]!),
      },
      loadOf: range => ({ ...this.hintsOf(range), ...attempts.load.of(range) }),
    });
    attempts.serve(store, {
      outcome: (session, sequence, outcome) => this.manager.outcome(session, sequence, outcome),
      changed: () => this.careSoon(MANAGER_SOON_MS),
    });
    this.wake();
  }

  /** It was told to hand over what it leads, since its node is about to go. */
  get isLeaving(): boolean {
    return this.manager.isLeaving;
  }

  get statuses(): StoreStatuses {
    return this.manager.statuses;
  }

  /** Asked again when commands were applied since, and until that gives nothing new. */
  private hintsOf(range: number): RangeHints {
    const { store } = this;
    const replica = store.replica(range);
    const state = replica?.state;
    if (replica === undefined || state?.coprocessor.hints === undefined) return NO_HINTS;
    const { appliedIndex } = replica;
    const known = this.hints.get(state);
    if (known?.isSettled === true && known.appliedIndex === appliedIndex) return known.hints;
    const asked = state.coprocessor.hints(store.engine);
    const isSettled = known?.asked === asked;
    // Such a range cannot be divided there: its halves could not be told to the others.
    const isTooLong = asked.splitKey.length > BOUNDARY_BYTES_MAX;
    const hints = isTooLong ? { ...asked, splitKey: NO_HINTS.splitKey } : asked;
    this.hints.set(state, { asked, hints, appliedIndex, isSettled });
    return hints;
  }

  // -- What comes in -------------------------------------------------------------------------------------------

  frame(bytes: Uint8Array): void {
    const head = readFrameHead(new VarintReader(bytes));
    if (head === undefined || this.isClosed) return;
    this.store.step(head.from, bytes);
    this.wake();
  }

  attempt(attempt: Attempt, caller: AttemptCaller): void {
    if (this.isClosed) return;
    this.options.attempts.attempt(attempt, caller);
    this.wake();
  }

  steer(order: Uint8Array, answered: (answer: Uint8Array) => void): void {
    if (this.isClosed) return;
    answered(this.manager.order(order));
    this.careSoon(MANAGER_SOON_MS);
    this.wake();
  }

  /** An entry of the shared map is now this; undefined: it is gone. The bytes are not kept. */
  mapChanged(key: string, bytes: Uint8Array | undefined): void {
    this.statuses.applyEntry(key, bytes);
    this.careSoon(MANAGER_SOON_MS);
  }

  /**
   * The underlay's view. Not settled: the cluster was not found yet, or this node is out of it, so nothing is changed.
   * `begun`: services that nothing may begin of.
   */
  setClusterView(isSettled: boolean, self: HostId, hosts: ReadonlySet<HostId>, begun = this.begun): void {
    const { name, cores } = this.options;
    this.hosts = hosts;
    this.begun = begun;
    this.manager.isSettled = isSettled;
    this.manager.setHost({ host: self, name, cores });
    this.careSoon(0);
  }

  // -- What drives it ------------------------------------------------------------------------------------------

  /** The store has had a turn. */
  turned(): void {
    if (this.ticker === undefined) this.tickSoon();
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
    return setTimeout(() => {
      try {
        work();
      } catch (error) {
        this.close();
        this.options.failed(error);
      }
    }, waitMs);
  }

  private careSoon(waitMs: number): void {
    if (this.isClosed || this.hosts === undefined) return;
    const nowMs = this.options.env.clock.monotonicMs();
    const dueMs = Math.max(nowMs + waitMs, this.lookedMs + PAUSE_FOR_NEWS * this.lookMs);
    if (dueMs >= this.managerDueMs) return;
    this.managerDueMs = dueMs;
    clearTimeout(this.managerTimer);
    this.managerTimer = this.later(dueMs - nowMs, () => this.care(this.hosts!));
  }

  private care(hosts: ReadonlySet<HostId>): void {
    const { clock } = this.options.env;
    const beganMs = clock.monotonicMs();
    this.managerDueMs = Number.POSITIVE_INFINITY;
    this.statuses.setHosts(hosts);
    this.manager.tick();
    this.wake();
    this.lookedMs = clock.monotonicMs();
    this.lookMs = this.lookedMs - beganMs;
    this.careSoon(Math.min(Math.max(MANAGER_MS, PAUSE_WITHOUT * this.lookMs), MANAGER_MS_MAX));
  }

  /** Serves nobody any more, at once; what is under way has an unknown outcome. The store is closed with it. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.ticker);
    clearTimeout(this.managerTimer);
    this.store.close();
  }
}
