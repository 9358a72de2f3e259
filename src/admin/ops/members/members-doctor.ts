import type { Conflict } from '../../../cluster/underlay/admission/conflicts.js';
import type { SeedResolution } from '../../../cluster/underlay/io/resolve.js';
import type { Address, HostId } from '../../../cluster/underlay/message.js';
import type { Refusal, SeedState } from '../../../cluster/underlay/underlay.js';
import { duration } from '../../../common/base/duration.js';
import type { LinkHealth } from '../../control/cluster.js';
import { clean, type Finding, list, NAMES_MAX, nameOf, note, since, wrong } from '../../control/finding.js';
import { callFindings, elsewhere } from './calls-doctor.js';
import { conflictFindings } from './conflicts-doctor.js';
import type { NodeContacts } from './contacts.js';
import { lateFindings, linkFindings, oldReleaseFindings } from './links-doctor.js';
import type { Reached } from './reach.js';
import { tcpText } from './reach.js';
import type { MemberRow, MembersReport } from './report.js';
import { settingFindings } from './settings-doctor.js';

/** One node's knowledge of the cluster. It covers only that node's own links, so the doctor also asks the others. */
export interface LocalKnowledge extends LinkHealth {
  readonly report: MembersReport;
  /** The hosts whose last probes were answered only through others. */
  readonly relayed: readonly HostId[];
  readonly probeIntervalMs: number;
  readonly seeds: readonly SeedResolution[];
  readonly seedStates: readonly SeedState[];
  readonly refusals: readonly Refusal[];
  /** The number of packets refused since the start because their timestamp was too far from the local clock. */
  readonly staleRefused: number;
  readonly conflicts: readonly Conflict[];
  /** Says why the node serves no clients, if it has yielded in a conflict. */
  readonly yielded: Finding | undefined;
  /** Says why the node is not ready, while it has neither joined nor founded a cluster. */
  readonly joining: Finding | undefined;
  /** Describes the node's full disk, if it has one. */
  readonly fullDisk: string | undefined;
}

export interface DoctorInput extends LocalKnowledge {
  /** The results of the TCP connections that were just attempted, by address. */
  readonly reached: ReadonlyMap<Address, Reached>;
  readonly contacts: NodeContacts;
}

/** The doctor reports clocks that differ by more than this. */
const SKEW_MS_MAX = 2_000;

/** Older refusals are not reported. A refused host retries twice a minute, so a lasting problem stays visible. */
const REFUSAL_AGE_MS_MAX = 120_000;

/** Older conflicts are not reported. The other host makes contact at least twice a minute while it runs. */
const CONFLICT_AGE_MS_MAX = 45_000;

/** The lowest health score that is reported. A single lost packet can cause a score of 1. */
const UNHEALTHY_SCORE = 2;

/** A host without a round-trip time is reported as unreachable after three probe rounds plus this time. */
const GRACE_MS = 5_000;

/** Returns the findings about membership and links. An empty list means that no problem is visible from this node. */
export function diagnose(input: DoctorInput): Finding[] {
  if (input.yielded !== undefined) return [input.yielded];
  if (input.report.standing !== 'member') return [outOfCluster(input.report)];
  const own = ownFindings(input);
  return [...own, ...elsewhere(input, own)];
}

function ownFindings(input: DoctorInput): Finding[] {
  return [
    ...(input.joining === undefined ? [] : [input.joining]),
    ...conflictFindings(
      input.conflicts.filter(({ lastMs }) => input.report.atMs - lastMs < CONFLICT_AGE_MS_MAX),
    ),
    ...disk(input),
    ...ownHealth(input),
    ...seeds(input),
    ...input.report.members.flatMap(member => link(member, input)),
    ...callFindings(input),
    ...linkFindings(input),
    ...lateFindings(input),
    ...oldReleaseFindings(input),
    ...lost(input),
    ...refused(input),
    ...clocks(input),
    ...names(input.report),
    ...versions(input.report),
    ...settingFindings(input),
    ...alone(input),
    ...modules(input.report),
  ];
}

function outOfCluster({ standing }: MembersReport): Finding {
  return standing === 'evicted'
    ? wrong(
        'This node was evicted by an operator. It serves its own clients alone, and the others refuse it.',
        'Restart it to let it join again. The others then see it as a new host.',
      )
    : wrong(
        'This node has left the cluster and serves its own clients alone.',
        'Restart it to let it join again.',
      );
}

function disk({ fullDisk, report }: DoctorInput): Finding[] {
  if (fullDisk === undefined) return [];
  return [
    wrong(
      `The store of ${nameOf(report.self)} has no room: ${fullDisk}. Its vote is out of action, so the loss of another node may end all storing.`,
      'Free space on that disk or enlarge it; the node then catches up by itself. Emptying queues and deleting retained messages helps too.',
    ),
  ];
}

function ownHealth({ report }: DoctorInput): Finding[] {
  const health = report.members.find(({ isSelf }) => isSelf)?.health ?? 0;
  if (health < UNHEALTHY_SCORE) return [];
  return [
    wrong(
      `This node is unhealthy: its health score is ${health}, where 0 is healthy. Its probes go unanswered or its timers fire late, so it waits longer before it suspects other nodes.`,
      'Look for too little CPU (shoalmq_event_loop_delay in /metrics, the load of the machine), for swapping, and for packet loss on its network.',
    ),
  ];
}

// -- Modules -----------------------------------------------------------------------------------------------

const MISSING_MODULE_TEXTS: Readonly<Record<string, string>> = {
  mqtt: 'No node serves MQTT clients.',
  inbox: 'No node keeps persistent sessions: clients that want one are refused.',
  retain: 'No node keeps retained messages: nothing is retained, and publishers wait for it in vain.',
};

/** Reports the essential modules that no node runs. Reports nothing until every node has announced its modules. */
function modules({ members }: MembersReport): Finding[] {
  if (members.some(member => member.modules.length === 0)) return [];
  return Object.entries(MISSING_MODULE_TEXTS)
    .filter(([name]) => !members.some(member => member.modules.includes(name)))
    .map(([name, what]) =>
      wrong(what, `Start a node with services.${name}.enabled: true, which is the default.`),
    );
}

// -- Seeds -------------------------------------------------------------------------------------------------

function seeds(input: DoctorInput): Finding[] {
  const { report, seeds: resolutions, seedStates, refusals, conflicts, reached } = input;
  // Seeds that refuse this node because of cluster.env or its data have findings of their own.
  const refusing = [
    ...refusals.filter(({ why }) => why === 'environment'),
    ...conflicts.map(({ host }) => host),
  ];
  const responded = seedStates.filter(({ answeredMs }) => answeredMs > 0);
  const known = new Set([...report.members, ...refusing, ...responded].map(({ address }) => address));
  const unresolved = resolutions
    .filter(({ error }) => error !== '')
    .map(({ seed, error, addresses }) =>
      wrong(
        `The seed ${seed} does not resolve (${error})${addresses.length > 0 ? '; its last known addresses are used' : ''}.`,
        'Correct the name in cluster.seeds, or its DNS records. It is looked up again every few seconds.',
      ),
    );
  const silent = seedStates
    .filter(({ address, answeredMs, tries }) => answeredMs === 0 && tries > 1 && !known.has(address))
    .map(({ address, tries }) => {
      const tcp = reached.get(address);
      if (tcp === 'open' && report.members.length > 1) return aliasOrStranger(address);
      const named = resolutions.find(({ addresses }) => addresses.length > 1 && addresses.includes(address));
      if (named?.addresses.some(other => known.has(other))) return oneOfMany(named.seed, address, tcp);
      const what = `The seed ${address} has never answered (${tries} tries). ${tcpText(tcp)}`;
      return wrong(what, seedRemedy(tcp));
    });
  return [...unresolved, ...silent];
}

/**
 * Reports a seed that may be an alias. A host that answers from another address, as it does behind a load balancer,
 * cannot be recognized as the seed.
 */
function aliasOrStranger(address: Address): Finding {
  return note(
    `The seed ${address} can be reached by TCP, but no host of the cluster is known by that address.`,
    'This is normal if the address is a load balancer, or a second address of a host in the cluster. Otherwise a node there has another cluster.env or cluster.key, or UDP does not get through to it.',
  );
}

/**
 * Reports one silent address of a seed's name. Names often have addresses of departed hosts or of an unbound IP family.
 */
function oneOfMany(seed: string, address: Address, tcp: Reached | undefined): Finding {
  return note(
    `The address ${address} of the seed ${seed} has never answered. ${tcpText(tcp)}`.trim(),
    'This is harmless if no node should run there: another address of the name leads to the cluster.',
  );
}

function seedRemedy(reached: Reached | undefined): string {
  if (reached === 'refused') return 'Start the node there, or correct cluster.seeds. The node keeps trying.';
  if (reached === 'open')
    return 'If it is a node of this cluster, it has another cluster.env or cluster.key (ask its own doctor), or UDP does not get through to it.';
  return 'Check that the machine is up, that the address is right, and that firewalls let UDP and TCP through on that port.';
}

// -- Links -------------------------------------------------------------------------------------------------

function link(
  member: MemberRow,
  { report, probeIntervalMs, reached, relayed, links }: DoctorInput,
): Finding[] {
  if (member.isSelf) return [];
  const host = nameOf(member);
  const tcp = reached.get(member.address);
  const tcpFails = tcp !== undefined && tcp !== 'open';
  if (member.state === 'suspect')
    return [
      wrong(
        `${host} does not answer probes and is suspected${since(member.sinceMs, report.atMs)}. ${tcpText(tcp)}`.trim(),
        'If it is only slow, it recovers within seconds. Otherwise it will be declared lost. Look at its log and its machine.',
      ),
    ];
  const isLinkDown = tcp === undefined ? links.some(({ id }) => id === member.id) : tcpFails;
  if (isLinkDown && !member.oneWay && relayed.includes(member.id))
    return [
      wrong(
        `The link between ${clean(report.self.name)} and ${host} is broken: neither UDP nor TCP gets through, although other nodes reach both.`,
        'Look for firewall rules or routes between these two machines.',
      ),
    ];
  if (member.oneWay)
    return [
      wrong(
        `The link to ${host} works in one direction only: its packets arrive here, but only others get an answer from it.`,
        'Look for firewall rules or routes that differ by direction, and compare its cluster.advertise with where it can be reached from here.',
      ),
    ];
  const settledMs = GRACE_MS + 3 * report.members.length * probeIntervalMs;
  const isSettled = report.atMs - member.sinceMs > settledMs;
  if (member.roundTripMs === null && isSettled) {
    const byTcp = tcp === undefined ? 'UDP does not reach it' : 'TCP alone reaches it, UDP does not';
    const port = tcpFails ? 'neither UDP nor TCP reaches it from here' : byTcp;
    return [
      wrong(
        `${host} is in the cluster, but ${port}.`,
        'Let UDP and TCP through in both directions between all hosts of the cluster, on the port of each.',
      ),
    ];
  }
  if (!tcpFails) return [];
  return [
    wrong(
      `${member.roundTripMs === null ? `TCP does not reach ${host}` : `UDP reaches ${host}, TCP does not`} (${tcp === 'refused' ? 'refused' : 'no answer'}).`,
      'Let TCP through on the same port as UDP: messages that do not fit into a datagram use TCP.',
    ),
  ];
}

function lost({ report, reached }: DoctorInput): Finding[] {
  const rows = report.lost.slice(0, NAMES_MAX).map(host => {
    const tcp = reached.get(host.address);
    const words = tcp === 'open' ? 'Something answers by TCP at its address, though.' : tcpText(tcp);
    const finding = wrong(
      `${nameOf(host)} is lost${since(host.sinceMs, report.atMs)}. ${words}`.trim(),
      `It comes back by itself once it can be reached, and a new host with its name, address or data directory takes its place. If it is gone for good, "shoalmq cluster evict ${host.id}" removes it from the lists.`,
    );
    return { ...finding, node: host.name, sinceMs: host.sinceMs };
  });
  const more = report.lost.length - rows.length;
  return more > 0 ? [...rows, wrong(`${more} more hosts are lost.`, 'See "shoalmq cluster members".')] : rows;
}

// -- Refusals ----------------------------------------------------------------------------------------------

const REFUSAL_TEXTS: Readonly<Record<Refusal['why'], readonly [Finding['severity'], string, string]>> = {
  environment: [
    'wrong',
    'Hosts with another cluster.env tried to join and were refused',
    'If they belong here, give them the same cluster.env and restart them; if not, take this host out of their seeds.',
  ],
  key: [
    'wrong',
    'Packets sealed with another key, or with none, were dropped; they came from',
    'If these hosts belong here, give all hosts the same cluster.keyFile (previousKeyFile holds a second one during a rotation); if not, close this port to them.',
  ],
  replay: [
    'wrong',
    'Packets were dropped because they came twice or too late; they came from',
    'Set the clocks of all hosts by NTP. If the clocks are right, the network duplicates packets or somebody replays them.',
  ],
  malformed: [
    'wrong',
    'Data that is not a valid packet of this cluster was dropped; they came from',
    'Close the port to strangers. If these hosts belong here, compare cluster.keyFile, cluster.tls and the versions.',
  ],
  evicted: [
    'note',
    'Hosts that an operator evicted still try to join',
    'They come back when their process is restarted; stop them if they should not.',
  ],
};

function refused({ report, refusals, staleRefused }: DoctorInput): Finding[] {
  const recent = refusals.filter(({ lastMs }) => report.atMs - lastMs < REFUSAL_AGE_MS_MAX);
  const inWords = recent.filter(isRefusalOfUs);
  const others = recent.filter(row => !isRefusalOfUs(row));
  const found = Object.entries(REFUSAL_TEXTS).flatMap(([reason, [severity, what, remedy]]) => {
    const rows = others.filter(row => row.why === reason);
    if (rows.length === 0) return [];
    const stale =
      reason === 'replay' && staleRefused > 0
        ? ` Since the start, ${staleRefused} packets had a clock too far from this node's.`
        : '';
    return [{ severity, what: `${what}: ${senders(rows, report.atMs)}.${stale}`, remedy }];
  });
  if (inWords.length === 0) return found;
  const what = `This node was refused by hosts of another cluster.env: ${senders(inWords, report.atMs)}.`;
  const remedy = `Give this node the cluster.env of the others (it has ${report.env}), or take them out of cluster.seeds.`;
  return [wrong(what, remedy), ...found];
}

/**
 * Returns whether another host refused this node. Then `detail` is a sentence with spaces, and otherwise it is the name
 * of an environment, which has none.
 */
function isRefusalOfUs({ why, detail }: Refusal): boolean {
  return why === 'environment' && detail.includes(' ');
}

function senders(rows: readonly Refusal[], atMs: number): string {
  const from = rows.map(({ address, detail }) => {
    return clean(address) + (detail === '' || detail.includes(' ') ? '' : ` (${clean(detail)})`);
  });
  const total = rows.reduce((sum, { count }) => sum + count, 0);
  const lastMs = Math.max(...rows.map(row => row.lastMs));
  return `${list(from)}; ${total} in all, the last ${duration(atMs - lastMs)} ago`;
}

// -- Clocks, names and versions ----------------------------------------------------------------------------

function clocks({ report }: DoctorInput): Finding[] {
  const others = report.members.filter(({ isSelf }) => !isSelf);
  const off = others.filter(({ clockSkewMs }) => Math.abs(clockSkewMs) > SKEW_MS_MAX);
  if (off.length === 0) return [];
  const words = list(
    off.map(host => {
      const seconds = Math.abs(host.clockSkewMs / 1_000).toFixed(1);
      return `${nameOf(host)} is ${seconds} s ${host.clockSkewMs > 0 ? 'ahead' : 'behind'}`;
    }),
  );
  const isOurs = others.length > 1 && off.length === others.length;
  return [
    wrong(
      `Clocks differ by more than ${SKEW_MS_MAX / 1_000} s from this node's: ${words}.${isOurs ? " All others differ, so this node's clock is probably the wrong one." : ''}`,
      'Set the clocks by NTP (chrony, systemd-timesyncd). With a cluster.key, packets from a host whose clock is too far off are dropped.',
    ),
  ];
}

function names({ members }: MembersReport): Finding[] {
  const byName = Map.groupBy(members, ({ name }) => name);
  return [...byName.values()]
    .filter(same => same.length > 1)
    .slice(0, NAMES_MAX)
    .map(same =>
      wrong(
        `${same.length} hosts are called ${clean(same[0]!.name)}: ${list(same.map(({ address }) => address))}.`,
        'Give each its own node.name.',
      ),
    );
}

function versions({ members }: MembersReport): Finding[] {
  const byVersion = Map.groupBy(members, ({ version }) => version);
  if (byVersion.size < 2) return [];
  const words = [...byVersion].map(([version, hosts]) => `${clean(version)} on ${list(hosts.map(nameOf))}`);
  return [
    note(
      `The hosts run different versions: ${words.slice(0, NAMES_MAX).join('; ')}.`,
      'This is normal during an upgrade. Bring all to the same version afterwards.',
    ),
  ];
}

function alone({ report, seeds: resolutions }: DoctorInput): Finding[] {
  if (report.members.length > 1 || resolutions.length > 0) return [];
  return [
    note(
      'This node is alone, and has no seeds to look for others.',
      'Name one or more other hosts in cluster.seeds, or name this one in theirs.',
    ),
  ];
}
