import type {
  BrokenLink,
  ChainAnnouncements,
  ClusterContext,
  ClusterPart,
  LateHost,
} from '../../../admin/control/cluster.js';
import type { Laggard } from '../../../broker/routes/host-stream.js';
import type { LinkState } from '../../../cluster/links/links.js';
import type { Agent, AgentOutput } from '../../../cluster/overlay/agent.js';
import type { HostId, HostRecord } from '../../../cluster/underlay/message.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Log } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import {
  type HostPorts,
  isTooOld,
  NODE_AGENT,
  readHostPorts,
  TOO_OLD_REMEDY,
  writeHostPorts,
} from '../../../common/contract/host-ports.js';
import {
  FRAME_VERSION,
  FRAME_VERSION_MIN,
  type HostList,
  linkIdOf,
  type RemoteHost,
  SOLE_THREAD,
  type StoreGroup,
} from '../../../common/contract/hosts.js';
import { namesOf } from '../modules.js';
import type { LinksControl } from '../threads/links.js';

const AGENT = NODE_AGENT.LINKS;
const MEMBER = 'ports';

function threadName(shard: number): string {
  if (shard >= 0) return `mqtt-${shard}`;
  return shard === SOLE_THREAD.MATCH ? 'match-0' : `apply-${SOLE_THREAD.STORE - shard}`;
}

const CHECK_MS = 50;
/** The longest wait for discovery. Live seeds answer at once, and their hosts' ports follow within a second. */
const DISCOVERY_MS_MAX = 3_000;

/**
 * Maintains the list of other nodes for this node's threads: the underlay's view, joined with the ports that each node
 * announces. A host gets a number when its ports are first seen, and a new number when it returns after being lost, so
 * that threads treat it as a new host.
 *
 * A host that announces no ports is not listed. It has just started, and serves no client yet. Nor is a host listed
 * whose release is too old.
 */
export class RemoteHosts implements ClusterPart, ChainAnnouncements {
  onChainsHeard: ChainAnnouncements['onChainsHeard'] = () => undefined;
  private chains: readonly string[] = [];
  private readonly notify: (control: LinksControl) => void;
  private readonly log: Log;
  private readonly modules: number;
  private readonly groups: readonly Omit<StoreGroup, 'port'>[];
  /** The numbers of the extra stores, whose threads follow those of the groups. */
  private readonly extra: readonly number[];
  private context: ClusterContext | undefined;
  private agent: Agent | undefined;
  private readonly numbers = new Map<HostId, number>();
  /** The link port of each local thread, keyed by the thread's number on links. */
  private readonly ownPorts = new Map<number, number>();
  /** Hosts that are late in confirming this node's subscriptions. */
  laggards: readonly LateHost[] = [];
  private readonly brokenByThread = new Map<number, readonly BrokenLink[]>();
  /** The hosts with a release that is too old that have been logged already. */
  private readonly loggedOldHosts = new Set<HostId>();
  private newest = 0;
  private lastPublished = '';
  private isDiscovered = false;
  private discoveryTimer: NodeJS.Timeout | undefined;
  list: HostList;

  /**
   * `modules` holds this node's MODULE bits, and `groups` those of each store group. `notify` is called whenever the
   * list changes, and first when discovery is complete or has found no other host.
   */
  constructor(
    self: Pick<HostRecord, 'id' | 'name'>,
    modules: number,
    groups: readonly Omit<StoreGroup, 'port'>[],
    log: Log,
    notify: (control: LinksControl) => void,
    extra: readonly number[] = [],
  ) {
    this.extra = extra;
    this.modules = modules;
    this.groups = groups;
    this.log = log;
    this.list = { kind: 'hosts', self: { id: self.id, name: self.name }, newest: 0, hosts: [] };
    this.notify = notify;
  }

  join(context: ClusterContext): void {
    this.context = context;
    this.agent = context.overlay.host(AGENT);
    this.announce();
    const endMs = performance.now() + DISCOVERY_MS_MAX;
    this.discoveryTimer = setInterval(() => this.checkDiscovery(performance.now() >= endMs), CHECK_MS);
  }

  /** Publishes the first list once discovery is complete. Threads serve no client before that, so the wait is short. */
  private checkDiscovery(isLate: boolean): void {
    const { context, list } = this;
    if (this.isDiscovered || context === undefined) return;
    const hosts = context.hosts();
    const linked = hosts.filter(host => !isTooOld(host));
    const hasAllPorts = list.hosts.length === linked.length - 1;
    if (!isLate && !(hosts.length > 1 ? hasAllPorts : context.isFirst())) return;
    this.isDiscovered = true;
    clearInterval(this.discoveryTimer);
    this.notify(list);
  }

  private setList(list: HostList): void {
    this.list = list;
    if (this.isDiscovered) this.notify(list);
    else this.checkDiscovery(false);
  }

  /**
   * Announces a thread's link port, or 0 if the thread died. `shard` is a SOLE_THREAD value or an mqtt thread's number.
   */
  setPort(shard: number, port: number): void {
    if (port === 0) this.ownPorts.delete(shard);
    else this.ownPorts.set(shard, port);
    this.announce();
  }

  announceChains(names: readonly string[]): void {
    this.chains = names;
    this.announce();
  }

  /** Records the state of one local thread's links to other nodes. */
  setLinkStates(shard: number, states: readonly LinkState[]): void {
    const nowMs = Date.now();
    const from = threadName(shard);
    const broken = states.filter(({ isUp }) => !isUp);
    this.brokenByThread.set(
      shard,
      broken.map(({ host, id, isStalled, forMs, why }) => ({
        from,
        host,
        id,
        isStalled,
        sinceMs: nowMs - forMs,
        why,
      })),
    );
  }

  /** Returns the links that are down although their host is in the underlay's view. */
  broken(): BrokenLink[] {
    const seen = new Set(this.list.hosts.map(({ name }) => name));
    return [...this.brokenByThread.values()].flat().filter(({ host }) => seen.has(host));
  }

  /** Records the hosts that have not confirmed this node's subscriptions. */
  setLaggards(laggards: readonly Laggard[]): void {
    const nowMs = Date.now();
    this.laggards = laggards.map(({ host, forMs, isWaitedFor }) => ({
      host,
      isWaitedFor,
      sinceMs: nowMs - forMs,
    }));
  }

  /** Returns the names of the modules that each node of the cluster runs. */
  modulesByHost(): ReadonlyMap<HostId, readonly string[]> {
    const { list, modules } = this;
    const all = [{ id: list.self.id, modules }, ...list.hosts];
    return new Map(all.map(one => [one.id, namesOf(one.modules)]));
  }

  /** Sends the list again. A restarted thread waits for it, and the list may not change for months. */
  resendList(): void {
    if (this.isDiscovered) this.notify(this.list);
  }

  onCredentialsRenewed(): void {
    this.notify({ kind: 'renew-links' });
  }

  private announce(): void {
    const { context, agent, ownPorts } = this;
    if (context === undefined || agent === undefined) return;
    const shards = [...ownPorts.keys()].filter(shard => shard >= 0).sort((left, right) => left - right);
    const writer = new ByteWriter(64);
    writeHostPorts(writer, {
      frameVersion: FRAME_VERSION,
      address: context.address,
      matchPort: ownPorts.get(SOLE_THREAD.MATCH) ?? 0,
      mqttPorts: shards.map(shard => ownPorts.get(shard)!),
      storePort: ownPorts.get(SOLE_THREAD.STORE) ?? 0,
      modules: this.modules,
      groups: this.groups.map((group, at) => ({
        ...group,
        port: ownPorts.get(SOLE_THREAD.STORE - 1 - at) ?? 0,
      })),
      extra: this.extra.map((thread, at) => ({
        thread,
        port: ownPorts.get(SOLE_THREAD.STORE - 1 - this.groups.length - at) ?? 0,
      })),
      chains: this.chains,
    });
    agent.register(MEMBER, writer.copy());
    context.overlayUsed();
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent === AGENT) this.refresh();
  }

  /** Rebuilds the list after the underlay's view or a host's announcement may have changed. */
  refresh(): void {
    const { numbers, context, agent, list } = this;
    if (context === undefined || agent === undefined) return;
    this.logOldHosts(context.hosts());
    const announced = new Map(agent.members().map(({ host, metadata }) => [host, metadata]));
    const hosts: RemoteHost[] = [];
    const listed = new Set<number>();
    const numberOf = (id: number) => {
      listed.add(id);
      if (!numbers.has(id)) numbers.set(id, ++this.newest);
      return numbers.get(id)!;
    };
    for (const { id, name } of context.hosts()) {
      const ports = id === context.self.id ? undefined : portsOf(announced.get(id));
      if (ports === undefined || ports.frameVersion < FRAME_VERSION_MIN) continue;
      const number = numberOf(id);
      const extra = ports.extra.map(one => ({ ...one, number: numberOf(linkIdOf(id, one.thread)) }));
      hosts.push({ number, id, name, ...ports, extra });
    }
    for (const id of numbers.keys()) if (!listed.has(id)) numbers.delete(id);
    const closing = this.onChainsHeard(hosts.flatMap(({ chains = [] }) => chains));
    const hasNewHost = hosts.some(({ number }) => number > list.newest);
    if (closing !== undefined && hasNewHost) return void closing.then(() => this.refresh());
    const fingerprint = JSON.stringify(hosts);
    if (fingerprint === this.lastPublished) return;
    this.lastPublished = fingerprint;
    this.setList({ ...list, newest: this.newest, hosts });
  }

  private logOldHosts(hosts: readonly HostRecord[]): void {
    for (const { id, name, version } of hosts.filter(isTooOld)) {
      if (this.loggedOldHosts.has(id)) continue;
      this.loggedOldHosts.add(id);
      this.log.error(
        { host: name, release: version, remedy: TOO_OLD_REMEDY },
        'that node runs a release that is too old: it exchanges no messages with this one',
      );
    }
  }

  /**
   * Throws if all other nodes are too old, so that this one must not start. An old node among current ones is only
   * reported, because it must not keep them from restarting.
   */
  assertCompatible(): void {
    const others = this.context?.hosts().filter(({ id }) => id !== this.list.self.id) ?? [];
    if (others.length === 0 || !others.every(isTooOld)) return;
    const nodes = others.map(({ name, version }) => `${name} (${version})`).sort();
    throw new ShoalError(
      'SHOAL_RELEASE_TOO_OLD',
      `the other nodes are too old for this release: ${nodes.join(', ')}`,
      {
        remedy: TOO_OLD_REMEDY,
      },
    );
  }

  /** Empties the list, because this node is no longer in a cluster. */
  leftCluster(): void {
    const { context, list } = this;
    if (context === undefined) return;
    clearInterval(this.discoveryTimer);
    this.isDiscovered = true;
    this.context = this.agent = undefined;
    this.numbers.clear();
    context.overlay.unhost(AGENT);
    this.setList({ ...list, hosts: [] });
  }
}

function portsOf(metadata: Uint8Array | undefined): HostPorts | undefined {
  if (metadata === undefined) return undefined;
  try {
    return readHostPorts(new ByteReader().over(Buffer.from(metadata), 0, metadata.length));
  } catch {
    return undefined; // a host with a malformed announcement is not listed
  }
}
