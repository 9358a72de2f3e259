import type { BrokenLink, LateHost } from '../../admin/links-doctor.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Log } from '../../base/env.js';
import {
  type HostPorts,
  isWithoutLinks,
  NODE_AGENT,
  readHostPorts,
  writeHostPorts,
} from '../../contract/host-ports.js';
import {
  FRAME_VERSION,
  type HostList,
  type RemoteHost,
  SOLE_THREAD,
  type StoreGroup,
} from '../../contract/hosts.js';
import type { LinkState } from '../../deliverer/deliverer.js';
import type { Agent, AgentOutput } from '../../overlay/agent.js';
import type { Laggard } from '../../routes/host-stream.js';
import type { HostId, HostRecord } from '../../underlay/message.js';
import { namesOf } from '../modules.js';
import type { LinksControl } from '../threads/links.js';
import type { ClusterContext, ClusterPart } from './part.js';

const AGENT = NODE_AGENT.LINKS;
const MEMBER = 'ports';

function threadName(shard: number): string {
  if (shard >= 0) return `mqtt-${shard}`;
  return shard === SOLE_THREAD.MATCH ? 'match-0' : `apply-${SOLE_THREAD.STORE - shard}`;
}

const LOOK_MS = 50;
/** Seeds that answer do so at once, and what their hosts announce follows within some tenths of a second. */
const MEET_MS_MAX = 3_000;

/**
 * The other nodes as this node's threads have to know them: what the underlay sees, joined with the ports that each node
 * announces. A host gets a number when it is first seen with its ports, and another one when it comes back after it was
 * lost, so that threads forget a host and meet it again as they would any other.
 *
 * A host that announces nothing is not listed: it is of a release without links, or has only just come and serves nobody.
 */
export class RemoteHosts implements ClusterPart {
  private readonly tell: (control: LinksControl) => void;
  private readonly log: Log;
  private readonly modules: number;
  private readonly groups: readonly Omit<StoreGroup, 'port'>[];
  private ground: ClusterGround | undefined;
  private agent: Agent | undefined;
  private readonly numbers = new Map<HostId, number>();
  /** Ports by thread, as links know them. */
  private readonly own = new Map<number, number>();
  /** Hosts that are late with confirming subscriptions. */
  laggards: readonly LateHost[] = [];
  private readonly unreached = new Map<number, readonly BrokenLink[]>();
  /** Hosts of the first release. */
  private readonly former = new Set<HostId>();
  private newest = 0;
  private told = '';
  private hasMet = false;
  private meeting: NodeJS.Timeout | undefined;
  list: HostList;

  /**
   * `modules`: what this node has, bits of MODULE. `groups`: the same of its stores for groups of tenants.
   * `tell`: the list is another than before; for the first time when this node has met the others, or nobody is there.
   */
  constructor(
    self: Pick<HostRecord, 'id' | 'name'>,
    modules: number,
    groups: readonly Omit<StoreGroup, 'port'>[],
    log: Log,
    tell: (control: LinksControl) => void,
  ) {
    this.modules = modules;
    this.groups = groups;
    this.log = log;
    this.list = { kind: 'hosts', self: { id: self.id, name: self.name }, newest: 0, hosts: [] };
    this.tell = tell;
  }

  join(ground: ClusterGround): void {
    this.ground = ground;
    this.agent = ground.overlay.host(AGENT);
    this.announce();
    const endMs = performance.now() + MEET_MS_MAX;
    this.meeting = setInterval(() => this.meet(performance.now() >= endMs), LOOK_MS);
  }

  /** Threads answer nobody before they know whom to ask, so this is not to take long. */
  private meet(isLate: boolean): void {
    const { ground, list } = this;
    if (this.hasMet || ground === undefined) return;
    const hosts = ground.hosts();
    const linked = hosts.filter(({ agents }) => !isWithoutLinks(agents));
    const hasMetAll = list.hosts.length === linked.length - 1;
    if (!isLate && !(hosts.length > 1 ? hasMetAll : ground.isFirst())) return;
    this.hasMet = true;
    clearInterval(this.meeting);
    this.tell(list);
  }

  private renew(list: HostList): void {
    this.list = list;
    if (this.hasMet) this.tell(list);
    else this.meet(false);
  }

  /** A thread of this node listens there; `shard` is one of SOLE_THREAD or the mqtt thread's number. Port 0: it died. */
  listens(shard: number, port: number): void {
    if (port === 0) this.own.delete(shard);
    else this.own.set(shard, port);
    this.announce();
  }

  /** How that thread of this node stands with those of the others. */
  reaches(shard: number, states: readonly LinkState[]): void {
    const nowMs = Date.now();
    const from = threadName(shard);
    const broken = states.filter(({ isUp }) => !isUp);
    this.unreached.set(
      shard,
      broken.map(({ host, forMs, why }) => ({ from, host, sinceMs: nowMs - forMs, why })),
    );
  }

  /** Links of this node that do not stand now, to hosts that the underlay sees. */
  broken(): BrokenLink[] {
    const seen = new Set(this.list.hosts.map(({ name }) => name));
    return [...this.unreached.values()].flat().filter(({ host }) => seen.has(host));
  }

  /** Which hosts have not confirmed this node's subscriptions. */
  lags(laggards: readonly Laggard[]): void {
    const nowMs = Date.now();
    this.laggards = laggards.map(({ host, forMs, isWaitedFor }) => ({
      ...{ host, isWaitedFor, sinceMs: nowMs - forMs },
    }));
  }

  /** What each node of the cluster does. */
  modulesByHost(): ReadonlyMap<HostId, readonly string[]> {
    const { list, modules } = this;
    const all = [{ id: list.self.id, modules }, ...list.hosts];
    return new Map(all.map(one => [one.id, namesOf(one.modules)]));
  }

  /** For the successor of a thread: it waits for the list, which may not change for months. */
  tellAgain(): void {
    if (this.hasMet) this.tell(this.list);
  }

  renewed(): void {
    this.tell({ kind: 'renew-links' });
  }

  private announce(): void {
    const { ground, agent, own } = this;
    if (ground === undefined || agent === undefined) return;
    const shards = [...own.keys()].filter(shard => shard >= 0).sort((left, right) => left - right);
    const writer = new ByteWriter(64);
    writeHostPorts(writer, {
      frameVersion: FRAME_VERSION,
      address: ground.address,
      matchPort: own.get(SOLE_THREAD.MATCH) ?? 0,
      mqttPorts: shards.map(shard => own.get(shard)!),
      storePort: own.get(SOLE_THREAD.STORE) ?? 0,
      modules: this.modules,
      groups: this.groups.map((group, at) => ({ ...group, port: own.get(SOLE_THREAD.STORE - 1 - at) ?? 0 })),
    });
    agent.register(MEMBER, writer.copy());
    ground.overlayUsed();
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent === AGENT) this.refresh();
  }

  /** The underlay's view, or what a host announces, may have changed. */
  refresh(): void {
    const { numbers, ground, agent, list } = this;
    if (ground === undefined || agent === undefined) return;
    this.nameFormer(ground.hosts());
    const announced = new Map(agent.members().map(({ host, metadata }) => [host, metadata]));
    const hosts: RemoteHost[] = [];
    for (const { id, name } of ground.hosts()) {
      const ports = id === ground.self.id ? undefined : portsOf(announced.get(id));
      if (ports === undefined) continue;
      let number = numbers.get(id);
      if (number === undefined) numbers.set(id, (number = ++this.newest));
      hosts.push({ number, id, name, ...ports });
    }
    const listed = new Set(hosts.map(({ id }) => id));
    for (const id of numbers.keys()) if (!listed.has(id)) numbers.delete(id);
    const form = JSON.stringify(hosts);
    if (form === this.told) return;
    this.told = form;
    this.renew({ ...list, newest: this.newest, hosts });
  }

  /** Says once of each node of the first release what it is. */
  private nameFormer(hosts: readonly HostRecord[]): void {
    for (const { id, name, agents } of hosts) {
      if (!isWithoutLinks(agents) || this.former.has(id)) continue;
      this.former.add(id);
      this.log.info(
        { host: name },
        'that node runs an older release: until it is upgraded it is a broker for itself, with its own sessions and retained messages',
      );
    }
  }

  /** This node is in no cluster any more: its threads are alone. */
  leftCluster(): void {
    const { ground, list } = this;
    if (ground === undefined) return;
    clearInterval(this.meeting);
    this.hasMet = true;
    this.ground = this.agent = undefined;
    this.numbers.clear();
    ground.overlay.unhost(AGENT);
    this.renew({ ...list, hosts: [] });
  }
}

function portsOf(metadata: Uint8Array | undefined): HostPorts | undefined {
  if (metadata === undefined) return undefined;
  try {
    return readHostPorts(new ByteReader().over(Buffer.from(metadata), 0, metadata.length));
  } catch {
    return undefined; // not of our making; a host without links is none
  }
}
