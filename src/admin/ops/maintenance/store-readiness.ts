import type { HostId } from '../../../cluster/underlay/message.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { type Arrival, arrival, isOutdated } from '../../../storage/kv/balance/arrival.js';
import { type ClusterView, type StoreStatus, statusOf } from '../../../storage/kv/balance/cluster-view.js';
import { rulesOf } from '../../../storage/kv/balance/rules-entry.js';
import type { KvRelay } from '../../../storage/store/relay/relay.js';

const CHECK_MS = 1000;
/** A starting node waits this long for ranges without a leader, because their voters may be waiting for its start. */
const LEADERLESS_MS_MAX = 10_000;
/** A new voter's last report of its copy may outlast its promotion, but not by this long. */
const OUTDATED_MS_MIN = 3000;
const RESTORED =
  'the data directory is an older copy, and has not caught up with the cluster; run "shoalmq cluster doctor"';
const UNPUBLISHED: Arrival = { lacking: 0, behind: 0, votes: 0, undecided: 1 };

type Stores = Pick<KvRelay, 'statuses' | 'ownStores'>;

/**
 * Keeps a node from being ready until its stores have caught up and have their votes, so that the next node may then be
 * restarted. A store that was put back to an older copy makes the node unready in any phase.
 *
 * | phase | the node | it is `arriving` again when |
 * | --- | --- | --- |
 * | `arriving` | is not ready | |
 * | `presumed` | is ready, because it lacks nothing as far as it can tell without leaders | it lacks data after all |
 * | `arrived` | is ready | one of its voters needs a copy |
 */
export class StoreReadiness implements Closable {
  private readonly env: Env;
  private readonly groups: readonly Stores[];
  /** The host id and start time of this node. It is undefined without a cluster. */
  private joined: { readonly host: HostId; readonly sinceMs: number } | undefined;
  private phase: 'arriving' | 'presumed' | 'arrived' = 'arriving';
  private outdatedSinceMs: number | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(env: Env, groups: readonly Stores[]) {
    this.env = env;
    this.groups = groups;
  }

  /** Call this when the node joins its cluster, after its stores have opened. */
  start(host: HostId): void {
    this.joined = { host, sinceMs: this.env.clock.monotonicMs() };
    // The arrival must be noticed even if no probe asks, or a later change of members would count as part of it.
    this.timer = setInterval(() => this.checkArrival(), CHECK_MS).unref();
  }

  /** The reason why the stores are not ready, or undefined if they are. */
  get reason(): string | undefined {
    const isRestored = this.hasStore((_, { replicas }) => replicas.some(({ restored }) => restored));
    return isRestored ? RESTORED : this.checkArrival();
  }

  private checkArrival(): string | undefined {
    if (this.joined === undefined) return undefined;
    const { host, sinceMs } = this.joined;
    const nowMs = this.env.clock.monotonicMs();
    this.outdatedSinceMs = this.hasStore(isOutdated) ? (this.outdatedSinceMs ?? nowMs) : undefined;
    if (this.phase === 'arrived' && nowMs - (this.outdatedSinceMs ?? nowMs) < OUTDATED_MS_MIN)
      return undefined;
    const all = this.groups.flatMap(group => arrivalsOf(group, host, nowMs));
    const sum = (statistic: keyof Arrival) => all.reduce((total, one) => total + one[statistic], 0);
    const isEarly = nowMs - sinceMs < LEADERLESS_MS_MAX;
    const reason = reasonOf(sum, isEarly);
    if (sum('lacking') > 0) this.phase = 'arriving';
    // The main thread may not have heard of a store that has just opened.
    else if (reason === undefined && (all.length > 0 || !isEarly))
      this.phase = sum('undecided') > 0 ? 'presumed' : 'arrived';
    return this.phase === 'arriving' ? reason : undefined;
  }

  private hasStore(matches: (view: ClusterView, own: StoreStatus) => boolean): boolean {
    return this.groups.some(({ statuses, ownStores }) => {
      const view = statuses.view();
      return view.stores.some(status => ownStores.includes(status.store) && matches(view, status));
    });
  }

  close(): void {
    this.joined = undefined;
    clearInterval(this.timer);
  }
}

function arrivalsOf({ statuses, ownStores }: Stores, host: HostId, nowMs: number): Arrival[] {
  const { overrides } = statuses;
  const input = { view: statuses.view(), rules: rulesOf(overrides), stopped: overrides.stopped, nowMs };
  return ownStores.map(store => {
    const own = statusOf(input.view, store);
    // The shared map may still hold the status of the store's previous run.
    return own?.alive === true && statuses.hostOf(store) === host ? arrival(input, own) : UNPUBLISHED;
  });
}

function reasonOf(sum: (statistic: keyof Arrival) => number, isEarly: boolean): string | undefined {
  const behind = sum('lacking') + sum('behind');
  if (behind > 0) return `the node is catching up in ${ranges(behind)}`;
  if (sum('votes') > 0) return `the node is waiting for the new voters of ${ranges(sum('votes'))}`;
  return isEarly && sum('undecided') > 0 ? 'the node is waiting for the leaders of its ranges' : undefined;
}

function ranges(count: number): string {
  return count === 1 ? 'one range' : `${count} ranges`;
}
