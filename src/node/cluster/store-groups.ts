import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { AgentOutput } from '../../overlay/agent.js';
import type { KvStanding, RelayWire } from '../relay/main-side.js';
import { type KvCluster, KvRelay } from '../relay/relay.js';

/** What connects the stores of this node with their cluster. */
export type ClusterStores = Pick<KvRelay, 'join' | 'standingIs' | 'onAgentOutput' | 'part' | 'drain'>;

/**
 * The stores of this node, by group of tenants (`storage.groups`): that of all tenants that are in none, '', and one for each
 * group. The store threads of a group on all nodes have ranges of their own, and know nothing of those of others: to the
 * cluster each group is a storage by itself.
 */
export class StoreGroups implements ClusterStores, Closable {
  readonly byName: ReadonlyMap<string, KvRelay>;
  private readonly groups: readonly string[];
  private readonly relays: readonly KvRelay[];
  private readonly firstPeer: number;

  /** `groups`: with '' first. `firstPeer`: the mesh peer of its store thread; the others follow. */
  constructor(
    env: Env,
    wire: RelayWire,
    standing: KvStanding | undefined,
    groups: readonly string[],
    firstPeer: number,
  ) {
    this.groups = groups;
    this.firstPeer = firstPeer;
    this.relays = groups.map(group => new KvRelay(env, wire, standing, group));
    this.byName = new Map(groups.map((group, at) => [group, this.relays[at]!]));
  }

  /** Without ''. */
  get names(): readonly string[] {
    return this.groups.slice(1);
  }

  get all(): readonly KvRelay[] {
    return this.relays;
  }

  ofPeer(peer: number): KvRelay | undefined {
    return this.relays[peer - this.firstPeer];
  }

  /** Its store thread here. */
  peerOf(group: string): number | undefined {
    const at = this.groups.indexOf(group);
    return at < 0 ? undefined : this.firstPeer + at;
  }

  // -- For the cluster -----------------------------------------------------------------------------------------

  join(cluster: KvCluster): void {
    for (const relay of this.relays) relay.join(cluster);
  }

  standingIs(standing: KvStanding): void {
    for (const relay of this.relays) relay.standingIs(standing);
  }

  onAgentOutput(output: AgentOutput): void {
    for (const relay of this.relays) relay.onAgentOutput(output);
  }

  part(standing: KvStanding): void {
    for (const relay of this.relays) relay.part(standing);
  }

  /** Has the stores of this node hand over what they lead. */
  async drain(timeoutMs: number): Promise<void> {
    await Promise.all(this.relays.map(relay => relay.drain(timeoutMs)));
  }

  close(): void {
    for (const relay of this.relays) relay.close();
  }
}
