import { z } from 'zod';
import type { HostId, HostRecord } from '../../../cluster/underlay/message.js';
import type { HostView, UnderlayMachine } from '../../../cluster/underlay/underlay.js';
import { type Data, model, texts, time } from '../../../common/base/data.js';
import type { MembershipStatus, Modules } from '../../control/cluster.js';
import type { NodeReport, Reports } from './contacts.js';

export const hostSchema = model('Host', { id: z.int(), name: z.string(), address: z.string() });
export type HostName = Data<typeof hostSchema>;

/** The fields that say whose view of the cluster a report shows. `left` and `evicted` last until the process restarts. */
export const VIEWPOINT = { self: hostSchema, standing: z.enum(['member', 'left', 'evicted']), atMs: time };

const loadSchema = model('Load', {
  connections: z.int(),
  utilization: z.number(),
  loopDelayMs: z.number(),
  heapBytes: z.number(),
  residentBytes: z.number(),
  uptimeMs: z.number(),
});
export type LoadRow = Data<typeof loadSchema>;

/** The fields that a node reports about itself. They are null if it was not asked, or did not answer. */
export const CONDITION = {
  health: z.number().nullable().describe("The node's health multiplier, from 0 (healthy) to 8."),
  load: loadSchema.nullable(),
};

const memberSchema = model('Member', {
  ...hostSchema.shape,
  ...CONDITION,
  state: z.enum(['alive', 'suspect']),
  incarnation: z.int(),
  version: z.string(),
  agents: texts,
  modules: texts.describe(
    'The modules that the node runs, as services.* names them. Empty until they are known.',
  ),
  roundTripMs: z
    .number()
    .nullable()
    .describe('The smoothed round-trip time of direct probes, if there was one.'),
  clockSkewMs: z.number().describe("The member's clock minus the asked node's, with the network's delay."),
  oneWay: z.boolean().describe('True if packets pass between the two nodes in one direction only.'),
  startedMs: time,
  sinceMs: time.describe('The time at which the member entered its state.'),
  isSelf: z.boolean(),
});
export type MemberRow = Data<typeof memberSchema>;

const lostSchema = model('LostHost', { ...hostSchema.shape, sinceMs: time });
export type LostRow = Data<typeof lostSchema>;

export const membersSchema = model('Members', {
  ...VIEWPOINT,
  env: z.string(),
  fingerprint: z.number().describe('A hash that is equal on all nodes that see the same members.'),
  members: z.array(memberSchema).describe('Sorted by name. A node that is no member lists only itself.'),
  lost: z
    .array(lostSchema)
    .describe('The hosts that have failed, and that the cluster still tries to reach.'),
});
export type MembersReport = Data<typeof membersSchema>;

/** Selects a host by name, or by id if several hosts have the same name. */
export type WantedHost = { readonly name: string } | { readonly id: HostId };

export type Evicted =
  | { readonly kind: 'evicted'; readonly host: HostName }
  | { readonly kind: 'ambiguous'; readonly hosts: readonly HostName[] }
  | { readonly kind: 'unknown' }
  /** The queried node is no longer in a cluster. */
  | { readonly kind: 'out'; readonly standing: MembershipStatus };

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
export function withResponses(report: MembersReport, responses: Reports): MembersReport {
  const members = report.members.map(member => {
    const response = responses.get(member.id);
    if (response?.kind !== 'ok') return member;
    return { ...member, health: response.value.health, load: loadRow(response.value) };
  });
  return { ...report, members };
}

/** Adds the hosts that only other members have lost, because they failed before this node started. */
export function withLossesOfOthers(report: MembersReport, responses: Reports): MembersReport {
  const known = new Set([...report.members, ...report.lost].map(({ name }) => name));
  const others = [...responses.values()]
    .flatMap(response => (response.kind === 'ok' && response.value.lost) || [])
    .filter(({ name }) => !known.has(name) && known.add(name));
  return { ...report, lost: [...report.lost, ...others].sort(byName) };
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
