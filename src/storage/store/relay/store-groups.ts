import type { AgentOutput } from '../../../cluster/overlay/agent.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import type { NodeClusterStatus, RelayWire } from './main-side.js';
import { type KvCluster, KvRelay } from './relay.js';

/** The interface through which the cluster drives this node's stores. */
export type ClusterStores = Pick<KvRelay, 'join' | 'setStatus' | 'onAgentOutput' | 'leftCluster' | 'drain'>;

/**
 * This node's stores, by group of tenants (`storage.groups`). The group '' holds all tenants that are in no named
 * group. Each group is an independent replicated storage: its store threads on all nodes share ranges and know nothing
 * of other groups.
 */
export class StoreGroups implements ClusterStores, Closable {
  readonly byName: ReadonlyMap<string, KvRelay>;
  private readonly groups: readonly string[];
  private readonly relays: readonly KvRelay[];
  private readonly firstPeer: number;

  /** `groups` starts with ''. `firstPeer` is the mesh index of that group's store thread, and the others follow it. */
  constructor(
    env: Env,
    wire: RelayWire,
    status: NodeClusterStatus | undefined,
    groups: readonly string[],
    firstPeer: number,
  ) {
    this.groups = groups;
    this.firstPeer = firstPeer;
    this.relays = groups.map(group => new KvRelay(env, wire, status, group));
    this.byName = new Map(groups.map((group, at) => [group, this.relays[at]!]));
  }

  /** The names of the groups, without the default group ''. */
  get names(): readonly string[] {
    return this.groups.slice(1);
  }

  get all(): readonly KvRelay[] {
    return this.relays;
  }

  relayOfPeer(peer: number): KvRelay | undefined {
    // The extra stores of the default group follow the threads of all groups.
    return peer < this.firstPeer ? undefined : (this.relays[peer - this.firstPeer] ?? this.relays[0]);
  }

  /** Returns the mesh index of a group's store thread on this node. */
  peerOf(group: string): number | undefined {
    const at = this.groups.indexOf(group);
    return at < 0 ? undefined : this.firstPeer + at;
  }

  // -- For the cluster -----------------------------------------------------------------------------------------

  join(cluster: KvCluster): void {
    for (const relay of this.relays) relay.join(cluster);
  }

  setStatus(status: NodeClusterStatus): void {
    for (const relay of this.relays) relay.setStatus(status);
  }

  onAgentOutput(output: AgentOutput): void {
    for (const relay of this.relays) relay.onAgentOutput(output);
  }

  leftCluster(status: NodeClusterStatus): void {
    for (const relay of this.relays) relay.leftCluster(status);
  }

  /** Transfers the leaderships of this node's stores to other nodes. */
  async drain(timeoutMs: number): Promise<void> {
    await Promise.all(this.relays.map(relay => relay.drain(timeoutMs)));
  }

  close(): void {
    for (const relay of this.relays) relay.close();
  }
}
