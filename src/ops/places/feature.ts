import { setTimeout as sleep } from 'node:timers/promises';
import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { type HostList, MODULE } from '../../contract/hosts.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import { clean, list } from '../../control/finding.js';
import { kvService } from '../../kv/client/service.js';
import type { StorePeers } from '../../mqtt/peers/thread-peers.js';
import type { ServiceView } from '../../rpc/service-view.js';
import type { StoreGroups } from '../../store/relay/store-groups.js';
import { Places, type TenantPlace } from './places.js';

const CHECK_MS = 200;
/** The interval between searches for tenants that are not in the group that a traffic directive names. */
const DIRECTIVES_MS = 2_000;
const WITH_STORE_THREADS = MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN;

export interface TenantMoverOptions {
  readonly env: Env;
  readonly groups: StoreGroups;
  readonly hosts: () => HostList;
  /** Sends the store thread of each tenant to the mqtt threads. */
  readonly announce: (places: StorePeers) => void;
}

/**
 * Drives {@link Places} on one node. It tells the mqtt threads which store thread serves each tenant, and on the node
 * with the lowest id it also moves tenants. A node without `storage.groups` reads the placements only once, at its
 * start.
 */
export class TenantMover implements ClusterPart, Closable {
  readonly places: Places;
  /** The placements that were last sent to the mqtt threads. */
  peers: StorePeers = new Map();
  private readonly options: TenantMoverOptions;
  private readonly closed = new AbortController();
  private directives: ServiceView | undefined;
  private directivesCheckedMs = 0;

  constructor(options: TenantMoverOptions) {
    this.options = options;
    this.places = new Places({
      env: options.env,
      groups: options.groups.byName,
      sleep: this.sleep,
      hindrance: this.obstacleFor,
      directiveFor: tenant => this.directives?.directiveFor(tenant),
      onChanged: places => this.announce(places),
    });
  }

  /** Call it once the stores are open. Resolves when the placements of tenants are known. */
  async start(): Promise<void> {
    const refreshing = this.places.refresh();
    // Without groups there is only one store thread, so the start need not wait for the result.
    if (this.places.groups.length === 0) return;
    await refreshing;
    void this.repeat(() => this.places.refresh());
    void this.repeat(() => this.move());
  }

  private async repeat(work: () => Promise<void>): Promise<void> {
    const { signal } = this.closed;
    while (!signal.aborted) {
      try {
        await this.sleep(CHECK_MS);
        await work();
      } catch (error) {
        if (!signal.aborted)
          this.options.env.log.error(
            { err: error },
            'cannot read or change the placement of tenants; retrying',
          );
      }
    }
  }

  private async move(): Promise<void> {
    const { places, options } = this;
    const { self, hosts } = options.hosts();
    const eligible = hosts.filter(({ groups }) =>
      places.groups.every(own => groups.some(({ name }) => name === own)),
    );
    if (eligible.some(({ id }) => id < self.id)) return;
    await places.finishMoves();
    const nowMs = options.env.clock.monotonicMs();
    if (nowMs - this.directivesCheckedMs < DIRECTIVES_MS) return;
    this.directivesCheckedMs = nowMs;
    if (this.directives?.traffic().length) await places.followDirectives();
  }

  private announce(places: Iterable<TenantPlace>): void {
    const { groups, env, announce } = this.options;
    const peers = new Map<string, number>();
    const unknown = new Set<string>();
    for (const { tenant, group } of places) {
      const peer = groups.peerOf(group);
      if (peer === undefined) unknown.add(group);
      else peers.set(tenant, peer);
    }
    if (unknown.size > 0)
      env.log.error(
        { groups: [...unknown] },
        'tenants of these groups are refused here: add them to storage.groups',
      );
    this.peers = peers;
    announce(peers);
  }

  readonly obstacleFor = (group: string): string | undefined => {
    const lacking = this.options
      .hosts()
      .hosts.filter(
        ({ modules, groups }) =>
          (modules & WITH_STORE_THREADS) !== 0 && !groups.some(({ name }) => name === group),
      );
    if (group === '' || lacking.length === 0) return undefined;
    return `storage.groups of ${list(lacking.map(({ name }) => clean(name)))} lacks ${group}: it has to be the same on all nodes`;
  };

  private readonly sleep = (ms: number): Promise<void> =>
    sleep(ms, undefined, { signal: this.closed.signal });

  join({ rpc }: ClusterContext): void {
    this.directives = rpc.view(kvService.name);
  }

  onAgentOutput(): void {
    // The tenant mover has no agent.
  }

  leftCluster(): void {
    this.directives = undefined;
  }

  close(): void {
    this.closed.abort();
  }
}
