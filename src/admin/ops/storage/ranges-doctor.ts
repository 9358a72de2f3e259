import { duration } from '../../../common/base/duration.js';
import {
  type ClusterView,
  electorsOf,
  eligible,
  leadersOf,
  leavesForGood,
  MEMBER,
  type ReplicaStatus,
  replicaAt,
  type StoreStatus,
  serviceOf,
  storesOf,
  successorOf,
} from '../../../storage/kv/balance/cluster-view.js';
import { domainsOf } from '../../../storage/kv/balance/failure-domains.js';
import { knownReplicas, survivorOf } from '../../../storage/kv/balance/holes.js';
import type { Rules } from '../../../storage/kv/balance/rules.js';
import { overlap } from '../../../storage/kv/kv.js';
import { type Finding, list, NAMES_MAX, note, wrong } from '../../control/finding.js';
import { affectedWords, holeFindings } from './holes.js';
import { lagFindings } from './lags.js';
import { type RangeRow, rangesReport, serviceWords, storeArgument, storeName } from './ranges.js';
import { heldVersion, zoneFindings } from './spread-doctor.js';
import { drainedMajority, laggingStores, slowStores } from './stores-doctor.js';

/** The input from which the doctor finds the ranges that are unavailable or at risk. */
export interface KvDoctorInput {
  readonly view: ClusterView;
  readonly rules: Rules;
  readonly stopped: readonly string[];
  /** The services of which this node has ever seen an established range (store/relay/bootstrap-marker.ts). */
  readonly bootstrapped: ReadonlySet<number>;
  /** The current time, on the same clock as the times in the cluster view. */
  readonly nowMs: number;
  /** The results of the test writes that were just sent to the ranges of the map. */
  readonly probes: readonly Probe[];
}

export interface Probe {
  /** The id of the range, as commands take it. */
  readonly range: string;
  /** The reason why the write failed, or undefined if it succeeded. */
  readonly why: string | undefined;
  readonly tookMs: number;
}

/** The doctor reports a test write that takes at least this long. */
const SLOW_MS = 1_000;

export function kvFindings(input: KvDoctorInput): Finding[] {
  const { ranges } = rangesReport(input.view);
  return [
    ...holeFindings(input.view, input.bootstrapped),
    ...unavailable(input.view, ranges),
    ...probed(input, ranges),
    ...duplicateKeySpaces(input),
    ...lostStores(input, ranges),
    ...laggingStores(input.view),
    ...lagFindings(input.view),
    ...slowStores(input.view),
    ...forgotten(input, ranges),
    ...fewVoters(input),
    ...zoneFindings(input.view),
    ...heldVersion(input.view),
    ...missing(input),
    ...stopped(input),
    ...drained(input),
    ...drainedMajority(input.view, input.stopped),
  ];
}

// -- Unavailable ranges --------------------------------------------------------------------------------------

/**
 * Reports the ranges without a leader or a majority. Ranges with the same members share one finding. A range without a
 * survivor is a hole, or newer ranges have its keys.
 */
function unavailable(view: ClusterView, ranges: readonly RangeRow[]): Finding[] {
  const groups = Map.groupBy(
    ranges.filter(row => !isServed(row) && survivorOf(view, rangeOf(row)) !== undefined),
    row => [row.state, row.service, ...row.members.map(({ id, role }) => role + id)].join(),
  );
  const unhealthy = [...groups.values()];
  const found = unhealthy
    .slice(0, NAMES_MAX)
    .map(rows => (rows[0]!.state === 'no-quorum' ? noQuorum(view, rows) : noLeader(view, rows)));
  if (unhealthy.length > NAMES_MAX)
    found.push(wrong('More ranges have no leader or no majority.', 'See "shoalmq kv ranges".'));
  return found;
}

function rangeOf({ id }: RangeRow): number {
  return Number.parseInt(id, 36);
}

function noQuorum(view: ClusterView, rows: readonly RangeRow[]): Finding {
  const [row] = rows;
  const voters = row!.members.filter(({ role }) => role === 'voter');
  const named = (isAlive: boolean) => voters.filter(({ alive }) => alive === isAlive).map(({ name }) => name);
  const [alive, lost] = [named(true), named(false)];
  const aliveVoters =
    alive.length === 0
      ? `none of ${their(rows)} ${voters.length} voters is alive`
      : `of ${their(rows)} ${voters.length} voters only ${list(alive)} ${alive.length === 1 ? 'is' : 'are'} alive`;
  const isPart = rows.some(({ service, from, to }) => service === 'sessions' && from + to !== '');
  const effect = isPart
    ? ` Only the sessions in ${rows.length === 1 ? 'it' : 'them'}, and messages at QoS 1 and 2 to which these subscribe, are refused.`
    : '';
  return wrong(
    `${words(rows)} can be neither read nor written: ${aliveVoters}; lost: ${list(lost)}.${effect}`,
    `Start the nodes of ${list(lost)} again, or let them reach the others: service then resumes by itself, and nothing is lost. Only if their disks are gone for good: ${recoverWords(view, rows)}`,
  );
}

function recoverWords(view: ClusterView, rows: readonly RangeRow[]): string {
  const survivors = rows.map(row => storeArgument(view, survivorOf(view, rangeOf(row))!));
  const commands = rows.map(({ id }, at) => `"shoalmq kv recover ${id} ${survivors[at]}"`);
  const survivor = new Set(survivors).size === 1 ? survivors[0] : 'the named store';
  const affected = rows.length === 1 ? ` That affects ${affectedWords(rows[0]!)}.` : '';
  return `${list(commands)}, which LOSES everything that ${survivor} does not have.${affected}`;
}

/** Returns whether too few of a range's voters have a current replica of it to elect a leader. */
function lacksElectors(view: ClusterView, row: RangeRow): boolean {
  const range = rangeOf(row);
  const { members } = replicaAt(survivorOf(view, range), range)!;
  return 2 * electorsOf(view, range, members).length <= storesOf(members, MEMBER.VOTER).length;
}

function noLeader(view: ClusterView, rows: readonly RangeRow[]): Finding {
  const voters = rows[0]!.members.filter(({ role, alive }) => role === 'voter' && alive);
  const aliveVoters = list(voters.map(({ name }) => name));
  const stuck = rows.filter(row => lacksElectors(view, row));
  const recover =
    stuck.length === 0
      ? ''
      : ` Too few of these stores have a current replica, as after a restore from older copies. If that lasts for a minute, and no other voter can be started: ${recoverWords(view, stuck)}`;
  return wrong(
    `${words(rows)} ${rows.length === 1 ? 'has' : 'have'} no leader now, although a majority of the voters is alive: ${aliveVoters}.`,
    `They normally elect one within seconds. If not, check that their nodes reach each other by RPC (rpc.port) and that their disks work, and look at their logs.${recover}`,
  );
}

function their(rows: readonly RangeRow[]): string {
  return rows.length === 1 ? 'its' : 'their';
}

function isServed({ state }: RangeRow): boolean {
  return state !== 'no-quorum' && state !== 'no-leader';
}

/** Names the ranges for a finding. A single range that covers only part of its service is shown with its boundaries. */
function words(rows: readonly RangeRow[]): string {
  const { id, service, from, to } = rows[0]!;
  if (rows.length > 1) return `${rows.length} ranges of ${service} (${list(rows.map(row => row.id))})`;
  if (from === '' && to === '') return `Range ${id} (all of ${service})`;
  const begins = from === '' ? 'from the first key' : `from ${from}`;
  return `Range ${id} (${service}, ${begins} ${to === '' ? 'to the last' : `to ${to}`})`;
}

function probed({ probes }: KvDoctorInput, ranges: readonly RangeRow[]): Finding[] {
  const byId = new Map(ranges.map(row => [row.id, row]));
  return probes.flatMap(({ range, why, tookMs }) => {
    const row = byId.get(range);
    // Ranges without a leader are already reported by `unavailable`.
    if (row === undefined || !isServed(row)) return [];
    const name = words([row]);
    if (why !== undefined)
      return [
        wrong(
          `${name} accepts no writes: ${why}.`,
          `Look at the log and the disk of ${row.leader?.name ?? 'its stores'}, which leads it, and whether the others answer it: a write has to be on the disks of a majority.`,
        ),
      ];
    if (tookMs < SLOW_MS) return [];
    return [
      note(
        `A write to ${name} took ${Math.round(tookMs)} ms.`,
        'A write has to reach the disks of a majority: look for slow disks, busy machines, and a slow network between them.',
      ),
    ];
  });
}

// -- Ranges at risk ------------------------------------------------------------------------------------------

/** Reports a key space that was bootstrapped twice and has data in both copies. Neither is removed automatically. */
function duplicateKeySpaces({ view }: KvDoctorInput): Finding[] {
  const byKeySpace = new Map<number, { readonly replica: ReplicaStatus; readonly stores: Set<number> }>();
  for (const { store, replicas } of view.stores)
    for (const replica of replicas.filter(one => !one.isEmpty))
      byKeySpace.getOrInsert(replica.keySpaceId, { replica, stores: new Set() }).stores.add(store);
  const spaces = [...byKeySpace].sort(([one], [other]) => one - other);
  const found = new Map<number, Finding>();
  for (const [keySpaceId, { replica, stores }] of spaces) {
    const service = serviceOf(replica);
    const duplicate = spaces.find(
      ([other, space]) =>
        other > keySpaceId && serviceOf(space.replica) === service && doOverlap(view, keySpaceId, other),
    );
    if (duplicate === undefined || found.has(service)) continue;
    const names = (of: Set<number>) => list([...of].map(store => storeName(view, store).name).sort());
    const what = serviceWords(service);
    found.set(
      service,
      wrong(
        `${what} exists twice, and both hold data: one on ${names(stores)} (genesis ${keySpaceId.toString(36)}), one on ${names(duplicate[1].stores)} (genesis ${duplicate[0].toString(36)}). Nodes that did not find each other at their first start have each created a copy. The first copy is used wherever it can be reached.`,
        `Neither copy is deleted automatically. Decide which one to keep. Run only the nodes of the other copy, and save what you need ("shoalmq kv list", "kv get"). Then stop those nodes, move the folder "ranges" out of their data directories (it also holds their sessions and retained messages), and start them again.`,
      ),
    );
  }
  return [...found.values()];
}

function doOverlap({ stores }: ClusterView, one: number, other: number): boolean {
  const replicas = stores.flatMap(store => store.replicas);
  const of = (keySpaceId: number) => replicas.filter(replica => replica.keySpaceId === keySpaceId);
  return of(one).some(left => of(other).some(right => overlap(left.boundary, right.boundary)));
}

function lostStores({ view, rules, nowMs }: KvDoctorInput, ranges: readonly RangeRow[]): Finding[] {
  const lost = view.stores.filter(
    ({ alive, services, replicas }) => !alive && services.length + replicas.length > 0,
  );
  const found = lost.slice(0, NAMES_MAX).flatMap(status => lostStore({ view, status, rules, nowMs }, ranges));
  if (lost.length > NAMES_MAX)
    found.push(wrong(`${lost.length - NAMES_MAX} more stores are lost.`, 'See "shoalmq kv stores".'));
  return found;
}

interface Lost {
  readonly view: ClusterView;
  readonly status: StoreStatus;
  readonly rules: Rules;
  readonly nowMs: number;
}

function lostStore({ view, status, rules, nowMs }: Lost, ranges: readonly RangeRow[]): Finding[] {
  const { id, name } = storeName(view, status.store);
  const naming = ranges.filter(({ members }) => members.some(member => member.id === id));
  const since = duration(nowMs - (status.changedMs ?? status.sinceMs));
  const forget = `"shoalmq kv forget ${storeArgument(view, status)}"`;
  if (successorOf(view, status) !== undefined) return [succeeded(name, forget, naming)];
  if (naming.every(row => canSpare(row, id))) {
    if (leavesForGood(status)) return [];
    const isOlder = view.stores.every(({ alive, version }) => !alive || version > status.version);
    const held = isOlder
      ? ' It ran an older release, so the format upgrade waits until it is back or forgotten.'
      : '';
    return [
      note(
        `The store ${name} has been lost for ${since}; no range needs it.${held}`,
        `It comes back with its node. If it is gone for good, ${forget} removes it from the lists.`,
      ),
    ];
  }
  // Ranges that are unavailable without this store are already reported by `unavailable`.
  const counting = naming.filter(isServed);
  if (counting.length === 0) return [];
  const canBeReplaced = counting.some(({ members, start }) => {
    // A learner can take the place of a voter.
    const isVoter = members.some(member => member.id === id && member.role === 'voter');
    const staying = members
      .filter(member => member.id !== id && (member.role === 'voter' || !isVoter))
      .map(member => Number.parseInt(member.id, 36));
    return eligible(view, Number.parseInt(start.slice(0, 2), 16)).some(
      ({ store }) => !domainsOf(view).sharesNode(store, staying),
    );
  });
  const replaced = canBeReplaced
    ? `Another store takes its place ${duration(rules.replaceAfterMs)} after it was lost (the rule replaceAfterMs); ${forget} does so now, if it is gone for good.`
    : 'No other store is there to take its place: start another node, or this one again.';
  const counted = counting.length === 1 ? 'one range counts' : `${counting.length} ranges count`;
  return [
    wrong(
      `The store ${name} has been lost for ${since}, and ${counted} it as a member. The data can still be read and written, but one more failure may make it unavailable.`,
      `If it comes back, nothing has to be done. ${replaced}`,
    ),
  ];
}

/** Returns whether a range is as safe without a store. The learners of a sole voter hold its only other copies. */
function canSpare({ members }: RangeRow, id: string): boolean {
  const role = members.find(member => member.id === id)?.role;
  return role !== 'voter' && members.filter(member => member.id !== id && member.alive).length > 1;
}

/** Reports a lost store whose node has returned with a new one. `naming` are the ranges that still count on it. */
function succeeded(name: string, forget: string, naming: readonly RangeRow[]): Finding {
  const returned = `The node of ${name} has returned with an empty disk`;
  if (naming.length === 0)
    return note(
      `${returned}, and no range needs its old store.`,
      `${forget} removes the old store from the lists.`,
    );
  const counted = naming.length === 1 ? 'one range still counts' : `${naming.length} ranges still count`;
  return wrong(
    `${returned}, and ${counted} its old store as a member.`,
    `Stop no other node yet. Each range that has a leader replaces the old store as soon as its data is copied. If nothing happens, check that the balancer replica-count runs.`,
  );
}

/** Reports the range members whose store an operator has forgotten and that could not be replaced. */
function forgotten({ view }: KvDoctorInput, ranges: readonly RangeRow[]): Finding[] {
  const known = new Set(view.stores.map(({ store }) => store.toString(36)));
  const rows = ranges.filter(isServed);
  const naming = rows.filter(({ members }) => members.some(({ id }) => !known.has(id)));
  if (naming.length === 0) return [];
  const ids = new Set(
    naming.flatMap(({ members }) => members.map(({ id }) => id)).filter(id => !known.has(id)),
  );
  const counted = naming.length === 1 ? 'One range counts' : `${naming.length} ranges count`;
  return [
    wrong(
      `${counted} unknown or forgotten stores as members: ${list([...ids])}.`,
      'They are replaced as soon as there is another store to take their place: start another node.',
    ),
  ];
}

/** Reports ranges with too few voters, once per service, and explains the risk. */
function fewVoters({ view, rules }: KvDoctorInput): Finding[] {
  const leaders = leadersOf(view);
  // A node takes one voter, however many stores it has.
  const nodesOf = (stores: readonly StoreStatus[]) =>
    domainsOf(view).countNodes(stores.map(({ store }) => store));
  const byService = new Map<number, number>();
  for (const { replicas } of view.stores)
    for (const replica of replicas) {
      if (!replica.leads || leaders.of(replica.range)?.replica !== replica || replica.changing) continue;
      const voters = replica.members.filter(({ role }) => role === MEMBER.VOTER).length;
      const service = serviceOf(replica);
      if (voters < rules.voters) byService.set(service, Math.min(voters, byService.get(service) ?? voters));
    }
  return [...byService].flatMap(([service, voters]) => {
    const stores = nodesOf(eligible(view, service));
    // With enough stores, the balancers are already adding the missing voters.
    if (stores >= rules.voters) return [];
    const have = `Ranges of ${serviceWords(service)} have ${voters === 1 ? 'one voter' : `${voters} voters`} instead of ${rules.voters}`;
    const there = stores === 1 ? 'one node takes' : `${stores} nodes take`;
    const means =
      voters === 1
        ? 'The data is on a single disk: it is lost if that disk fails, and unavailable while its node is down. Two voters would be no more available, because both would be needed.'
        : `They survive the loss of ${Math.floor((voters - 1) / 2)} of them.`;
    const nodes = rules.voters - stores === 1 ? 'one more node' : `${rules.voters - stores} more nodes`;
    const others = nodesOf(view.stores.filter(({ alive, draining }) => alive && !draining)) > stores;
    return [
      note(
        `${have}, as only ${there} them. ${means}`,
        `Start ${nodes}${others ? ', or upgrade those of an older release' : ''}: the balancers add voters automatically. To keep the present number: "shoalmq kv rules set voters=${voters}".`,
      ),
    ];
  });
}

// -- Missing ranges, stopped balancers, drained nodes --------------------------------------------------------

function missing({ view, rules, bootstrapped }: KvDoctorInput): Finding[] {
  const services = new Set(view.stores.flatMap(store => (store.alive ? store.services : [])));
  return [...services]
    .filter(service => !bootstrapped.has(service) && knownReplicas(view, service).length === 0)
    .map(service =>
      note(
        `No store has any range of ${serviceWords(service)} yet, so it cannot be used.`,
        `The first range is created automatically, at most ${duration(2 * rules.bootstrapAfterMs)} after the nodes have found each other. If that does not happen, check cluster.seeds, and start as many nodes as cluster.bootstrapExpect demands.`,
      ),
    );
}

function stopped({ stopped: names }: KvDoctorInput): Finding[] {
  if (names.length === 0) return [];
  const what = names.length === 1 ? `The balancer ${names[0]} was` : `The balancers ${list(names)} were`;
  return [
    note(`${what} stopped by an operator.`, `"shoalmq kv balancers start ${names[0]}" starts it again.`),
  ];
}

/** Reports drained nodes, in case the operator has forgotten to undrain them. */
function drained({ view }: KvDoctorInput): Finding[] {
  const nodes = new Set(
    view.stores
      .filter(({ alive, draining }) => alive && draining)
      .map(({ name }) => name.slice(name.indexOf('@') + 1)),
  );
  if (nodes.size === 0) return [];
  const names = [...nodes].sort();
  return [
    note(
      `${list(names)} ${nodes.size === 1 ? 'is' : 'are'} drained: a drained node accepts no clients and leads no ranges.`,
      `This is normal before a stop. Otherwise: "shoalmq node undrain ${names[0]}".`,
    ),
  ];
}
