import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { type Arrival, arrival } from '../../kv/balance/arrival.js';
import { statusOf } from '../../kv/balance/cluster-view.js';
import { rulesOf } from '../../kv/balance/rules-entry.js';
import type { KvRelay } from '../../store/relay/relay.js';
import type { HostId } from '../../underlay/message.js';

const CHECK_MS = 200;
/** A starting node waits this long for ranges without a leader, because their voters may be waiting for its start. */
const LEADERLESS_MS_MAX = 10_000;
const RESTORED =
  'the data directory is an older copy, and has not caught up with the cluster; run "shoalmq cluster doctor"';
const UNPUBLISHED: Arrival = { behind: 0, votes: 0, undecided: 1 };

type Stores = Pick<KvRelay, 'statuses' | 'ownStores'>;

/**
 * Keeps a node that has started from being ready until its stores have caught up and have their votes, so that the next
 * node may then be restarted. After that, only the discovery of a restore makes the node unready again.
 */
export class StoreReadiness implements Closable {
  private readonly env: Env;
  private readonly groups: readonly Stores[];
  /** The host id and start time of this node. It is undefined without a cluster, and once the stores have arrived. */
  private starting: { readonly host: HostId; readonly sinceMs: number } | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(env: Env, groups: readonly Stores[]) {
    this.env = env;
    this.groups = groups;
  }

  /** Call this when the node joins its cluster, after its stores have opened. */
  start(host: HostId): void {
    this.starting = { host, sinceMs: this.env.clock.monotonicMs() };
    // The arrival must be noticed even if no probe asks, or a later change of members would count as part of it.
    this.timer = setInterval(() => this.checkArrival(), CHECK_MS).unref();
  }

  /** The reason why the stores are not ready, or undefined if they are. */
  get reason(): string | undefined {
    const isRestored = this.groups.some(({ statuses, ownStores }) =>
      ownStores.some(store => statusOf(statuses.view(), store)?.replicas.some(({ restored }) => restored)),
    );
    return isRestored ? RESTORED : this.checkArrival();
  }

  private checkArrival(): string | undefined {
    if (this.starting === undefined) return undefined;
    const { host, sinceMs } = this.starting;
    const nowMs = this.env.clock.monotonicMs();
    const all = this.groups.flatMap(group => arrivalsOf(group, host, nowMs));
    const sum = (statistic: keyof Arrival) => all.reduce((total, one) => total + one[statistic], 0);
    const isEarly = nowMs - sinceMs < LEADERLESS_MS_MAX;
    if (sum('behind') > 0) return `the node is catching up in ${ranges(sum('behind'))}`;
    if (sum('votes') > 0) return `the node is waiting for the new voters of ${ranges(sum('votes'))}`;
    if (isEarly && sum('undecided') > 0) return 'the node is waiting for the leaders of its ranges';
    // The main thread may not have heard of a store that has just opened.
    if (all.length > 0 || !isEarly) this.close();
    return undefined;
  }

  close(): void {
    this.starting = undefined;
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

function ranges(count: number): string {
  return count === 1 ? 'one range' : `${count} ranges`;
}
