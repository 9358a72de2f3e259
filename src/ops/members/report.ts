import type { MembershipStatus, Modules } from '../../control/cluster.js';
import type { HostId, HostRecord } from '../../underlay/message.js';
import type { HostView, UnderlayMachine } from '../../underlay/underlay.js';
import type { NodeReport, Reports } from './peers.js';

/** The response of `GET /cluster/members`: one node's view of its cluster. Timestamps are milliseconds since 1970. */
export interface MembersReport {
  /** The queried node. */
  readonly self: { readonly id: HostId; readonly name: string; readonly address: string };
  readonly env: string;
  readonly standing: MembershipStatus;
  /** The time of the report, on the queried node's clock. */
  readonly atMs: number;
  /** A hash of the view. It is equal on all hosts that see the same set of hosts. */
  readonly fingerprint: number;
  /** The members, sorted by name. A node that has left or was evicted lists only itself. */
  readonly members: readonly MemberRow[];
  /** The hosts that failed and that the node still tries to reach. */
  readonly lost: readonly LostRow[];
}

export interface MemberRow {
  readonly id: HostId;
  readonly name: string;
  readonly address: string;
  readonly state: 'alive' | 'suspect';
  readonly incarnation: number;
  readonly version: string;
  readonly agents: readonly string[];
  /** The modules that the node runs, named as in `services.*`. The list is empty until they are known. */
  readonly modules: readonly string[];
  /**
   * The node's local health multiplier, from 0 (healthy) to 8. It is null if the node was not asked or did not answer.
   */
  readonly health: number | null;
  /** The node's load, or null if the node was not asked or did not answer. */
  readonly load: LoadRow | null;
  /** The smoothed round-trip time of direct UDP probes, or null if none was measured. */
  readonly roundTripMs: number | null;
  /** The member's clock minus the queried node's clock, including network delay. */
  readonly clockSkewMs: number;
  /** True if packets pass between the two nodes in one direction only. */
  readonly oneWay: boolean;
  readonly startedMs: number;
  /** The time at which the member entered its current state. */
  readonly sinceMs: number;
  readonly isSelf: boolean;
}

/** The load that a node reported when it was asked. */
export type LoadRow = Pick<
  NodeReport,
  'connections' | 'utilization' | 'loopDelayMs' | 'heapBytes' | 'residentBytes' | 'uptimeMs'
>;

export interface LostRow {
  readonly id: HostId;
  readonly name: string;
  readonly address: string;
  readonly sinceMs: number;
}

/** Selects a host by name, or by id if several hosts have the same name. */
export type WantedHost = { readonly name: string } | { readonly id: HostId };

export type Evicted =
  | { readonly kind: 'evicted'; readonly host: HostName }
  | { readonly kind: 'ambiguous'; readonly hosts: readonly HostName[] }
  | { readonly kind: 'unknown' }
  /** The queried node is no longer in a cluster. */
  | { readonly kind: 'out'; readonly standing: MembershipStatus };

export interface HostName {
  readonly id: HostId;
  readonly name: string;
  readonly address: string;
}

export function membersReport(
  machine: UnderlayMachine,
  modules: Modules,
  env: string,
  standing: MembershipStatus,
  atMs: number,
): MembersReport {
  const { self } = machine;
  const hosts = hostsInView(machine, standing);
  const lost = standing === 'member' ? machine.lostHosts() : [];
  return {
    self: { id: self.id, name: self.name, address: self.address },
    env,
    standing,
    atMs,
    fingerprint: fingerprint(hosts.map(({ record }) => record.id)),
    members: hosts.map(host => memberRow(host, self, machine.healthScore(), modules)).sort(byName),
    lost: lost.map(({ record, sinceMs }) => ({ ...nameOf(record), sinceMs })).sort(byName),
  };
}

/** Returns the hosts in the view. A host that is out of the cluster returns only itself, because the rest is stale. */
export function hostsInView(machine: UnderlayMachine, standing: MembershipStatus): readonly HostView[] {
  const all = machine.hosts();
  return standing === 'member' ? all : all.filter(({ record }) => record.id === machine.self.id);
}

/** Returns the report with the health and load that the members have reported. */
export function withAnswers(report: MembersReport, answers: Reports): MembersReport {
  const members = report.members.map(member => {
    const answer = answers.get(member.id);
    if (answer?.kind !== 'ok') return member;
    return { ...member, health: answer.value.health, load: loadRow(answer.value) };
  });
  return { ...report, members };
}

export function loadRow(report: NodeReport): LoadRow {
  const { connections, utilization, loopDelayMs, heapBytes, residentBytes, uptimeMs } = report;
  return { connections, utilization, loopDelayMs, heapBytes, residentBytes, uptimeMs };
}

function nameOf({ id, name, address }: HostRecord) {
  return { id, name, address };
}

function memberRow(host: HostView, self: HostRecord, health: number, modules: Modules): MemberRow {
  const { record, state, sinceMs, roundTripMs, clockSkewMs, oneWay } = host;
  const isSelf = record.id === self.id;
  return {
    ...nameOf(record),
    state,
    incarnation: record.incarnation,
    version: record.version,
    agents: record.agents,
    modules: modules.get(record.id) ?? [],
    health: isSelf ? health : null,
    load: null,
    roundTripMs: roundTripMs < 0 ? null : Math.round(roundTripMs * 1_000) / 1_000,
    clockSkewMs: Math.round(clockSkewMs),
    oneWay,
    startedMs: record.startedMs,
    sinceMs,
    isSelf,
  };
}

function byName(left: LostRow, right: LostRow): number {
  if (left.name !== right.name) return left.name < right.name ? -1 : 1;
  return left.id - right.id;
}

/** Hashes the sorted host ids to 32 bits. Collisions are possible, but differing views are easy to spot. */
export function fingerprint(ids: readonly HostId[]): number {
  let hash = 0x811c9dc5;
  for (const id of ids.toSorted((left, right) => left - right)) {
    hash = Math.imul(hash ^ (id >>> 0), 0x01000193);
    hash = Math.imul(hash ^ Math.floor(id / 2 ** 32), 0x01000193);
  }
  return hash >>> 0;
}
