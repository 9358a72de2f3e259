import { fail } from './checkers.js';
import { SimStore } from './store.js';
import { type Figure, MERGE_MS, MINUTE_MS, type Scenario, seconds, up } from './story.js';
import type { Cluster, Seat } from './world.js';

/** Scenarios about the identity of data: hosts with other data, copied stores, and stores that return empty. */
export const DATA_STORIES: readonly Scenario[] = [
  {
    name: 'two-clusters',
    about: 'two clusters with different data get each other as seeds, and hosts without data get both',
    hosts: 10,
    hostsMin: 6,
    play: twoClusters,
  },
  {
    name: 'other-data',
    about: 'a single host with other data meets a cluster, yields, and joins after it was emptied',
    hosts: 10,
    hostsMin: 1,
    play: otherData,
  },
  {
    name: 'empty-return',
    about: 'a host without seeds returns with an empty disk, and is found before it would bootstrap',
    hosts: 10,
    hostsMin: 2,
    play: emptyReturn,
  },
  {
    name: 'empty-seed',
    about: 'all hosts stop, and the only seed returns first with an empty disk and stores other data',
    hosts: 10,
    hostsMin: 3,
    play: emptySeed,
  },
  {
    name: 'gone-for-good',
    about: 'a lost host is reported until an operator evicts it or forgets its store',
    hosts: 10,
    hostsMin: 4,
    play: goneForGood,
  },
  {
    name: 'copied-store',
    about: 'a copy of a running store is refused, and a store that has moved to another address is not',
    hosts: 10,
    hostsMin: 1,
    play: copiedStore,
  },
  {
    name: 'copied-apart',
    about: 'a copy of a store joins the other half of a cut network; one process is left when the cut ends',
    hosts: 10,
    hostsMin: 4,
    play: copiedApart,
  },
];

/** A node opens its listeners this long after its start if it finds no cluster (node/cluster/remote-hosts.ts). */
const DISCOVERY_MS = 3_000;
/** A node without seeds may bootstrap after it has been alone for this long (node/cluster/bootstrap-gate.ts). */
const LONE_MS = 2_000;

function give(cluster: Cluster, seats: readonly Seat[], side: string): void {
  for (const seat of seats) {
    seat.side = side;
    seat.store = new SimStore(cluster, seat, side === '' ? 0 : side.charCodeAt(0));
  }
}

function yieldedOf(seat: Seat) {
  return seat.host!.underlay.conflicts.yielded;
}

function mustServe(seats: readonly Seat[], what: string): void {
  for (const seat of seats) if (yieldedOf(seat) !== undefined) fail(`${what}: ${seat.name} has yielded`);
}

/** Fails as soon as a host with data of its own sees one with other data. */
function keepApart(cluster: Cluster): void {
  const keySpaceIdOf = (index: number) => cluster.seats[index]!.store?.keySpaceId ?? 0;
  cluster.watch = (host, event) => {
    if (event.kind !== 'joined') return;
    const other = cluster.hostOf(event.host.id)!;
    const [ours, theirs] = [keySpaceIdOf(host.node.index), keySpaceIdOf(other.node.index)];
    if (ours !== 0 && theirs !== 0 && ours !== theirs)
      fail(`${host.node.label} has admitted ${other.node.label}, which has other data`);
  };
}

function twoClusters(cluster: Cluster): readonly Figure[] {
  const { seats, random, world } = cluster;
  const third = Math.floor(seats.length / 3);
  const [ones, others, empty] = [
    seats.slice(0, third),
    seats.slice(third, 2 * third),
    seats.slice(2 * third),
  ];
  give(cluster, ones, 'A');
  give(cluster, others, 'B');
  give(cluster, empty, '');
  keepApart(cluster);
  for (const seat of others) seat.seeds = [others[0]!.node.address];
  for (const seat of [...ones, ...others]) cluster.start(seat);
  cluster.mustConverge(MERGE_MS, 'each cluster by itself');
  const both = [random.pick(ones).node.address, random.pick(others).node.address];
  for (const seat of [...ones, ...others]) {
    seat.host!.machine.setSeeds(both);
    cluster.drive(seat);
  }
  // The empty hosts know each other too, so they may be in one view before they have chosen their sides.
  for (const seat of empty) {
    seat.seeds = random.sample([...both, empty[0]!.node.address], 3);
    cluster.start(seat);
  }
  world.run(10_000);
  for (const seat of empty) {
    const [followed] = seat.host!.underlay.identity.keySpaces;
    if (followed === undefined) fail(`${seat.name} follows no side`);
    seat.side = String.fromCharCode(followed.keySpaceId);
  }
  const tookMs = cluster.mustConverge(2 * MINUTE_MS, 'each side with its followers');
  mustServe(seats, 'two clusters');
  for (const { name, host } of [ones[0]!, others[0]!])
    if (host!.underlay.conflicts.all().length === 0) fail(`${name} does not report the other cluster`);
  return [{ what: 'each host is on one side', text: seconds(10_000 + tookMs) }];
}

function otherData(cluster: Cluster): readonly Figure[] {
  const members = [...cluster.seats];
  give(cluster, members, 'A');
  keepApart(cluster);
  up(cluster);
  const single = cluster.addSeat();
  give(cluster, [single], 'B');
  single.seeds = [cluster.random.pick(members).node.address];
  cluster.start(single);
  const tookMs = cluster.world.runUntil(() => yieldedOf(single) !== undefined, DISCOVERY_MS);
  if (tookMs === undefined) fail('the single host has not yielded');
  // A host that has yielded gains no followers, and does not make a restarted member yield.
  const newcomer = cluster.addSeat();
  give(cluster, [newcomer], '');
  newcomer.seeds = [single.node.address];
  cluster.start(newcomer);
  cluster.start(members[0]!);
  cluster.mustConverge(MERGE_MS, 'beside the single host');
  cluster.mustStayConverged(MINUTE_MS, 'beside the single host');
  mustServe([...members, newcomer], 'beside the single host');
  if (yieldedOf(single) === undefined) fail('the single host serves again');
  give(cluster, [single], '');
  single.side = newcomer.side = 'A';
  cluster.start(single);
  cluster.mustConverge(MERGE_MS, 'after the single host was emptied');
  mustServe(cluster.seats, 'after the single host was emptied');
  for (const { name, host } of members)
    if (host!.underlay.conflicts.all().length > 0) fail(`${name} still reports a conflict`);
  return [{ what: 'the single host yields', text: seconds(tookMs) }];
}

function emptyReturn(cluster: Cluster): readonly Figure[] {
  const { seats, random, world } = cluster;
  const first = seats[0]!;
  give(cluster, seats, 'A');
  up(cluster);
  cluster.forgetSeedsAtTimes();
  let longestMs = 0;
  for (let round = 0; round < 5; round++) {
    if (random.chance(0.5)) {
      cluster.leave(first);
      world.runUntil(() => first.host!.machine.left(), MERGE_MS);
    }
    cluster.kill(first);
    // After a crash, the others may still have the host in their views. Their probes find its successor then.
    world.run(first.isOut && random.chance(0.5) ? 100 : random.between(MERGE_MS, 5 * MINUTE_MS));
    give(cluster, [first], '');
    first.side = 'A';
    const { identity } = cluster.start(first).underlay;
    const tookMs = world.runUntil(() => identity.isExpectingData, LONE_MS, 10);
    if (tookMs === undefined) fail('the empty host would have bootstrapped');
    longestMs = Math.max(longestMs, tookMs);
    cluster.mustConverge(MERGE_MS, 'after the empty return');
  }
  return [{ what: 'the empty host is found', text: seconds(longestMs) }];
}

function emptySeed(cluster: Cluster): readonly Figure[] {
  const { seats, random, world } = cluster;
  const [seed, members] = [seats[0]!, random.sample(seats.slice(1), seats.length - 1)];
  give(cluster, seats, 'A');
  keepApart(cluster);
  up(cluster);
  // The hosts stop one after another, by leaving or by losing power.
  for (const seat of random.sample(seats, seats.length)) {
    seat.remembered = seat.host!.underlay.addressesToRemember();
    if (random.chance(0.5)) {
      cluster.leave(seat);
      world.runUntil(() => seat.host!.machine.left(), MERGE_MS);
    }
    cluster.kill(seat);
    seat.store!.loseStatuses();
  }
  seed.remembered = [];
  give(cluster, [seed], 'B');
  cluster.start(seed);
  for (const seat of members) {
    world.run(random.between(0, 20_000));
    cluster.start(seat);
    world.run(DISCOVERY_MS);
    mustServe([seat], 'beside the seed with other data');
    if (yieldedOf(seed) === undefined) fail('the seed serves other data');
  }
  const tookMs = cluster.mustConverge(MERGE_MS, 'without the seed');
  give(cluster, [seed], '');
  seed.side = 'A';
  const { identity } = cluster.start(seed).underlay;
  if (world.runUntil(() => identity.isExpectingData, LONE_MS, 10) === undefined)
    fail('the emptied seed would have bootstrapped again');
  cluster.mustConverge(MERGE_MS, 'after the seed was emptied');
  return [{ what: 'the hosts with the data have met', text: seconds(tookMs) }];
}

function goneForGood(cluster: Cluster): readonly Figure[] {
  const { seats, random, world } = cluster;
  const [evicted, forgotten, ...others] = random.sample(seats, seats.length);
  give(cluster, seats, 'A');
  up(cluster);
  const { id } = evicted!.host!.options;
  const mustReport = (count: number) => {
    const isReported = () => others.every(({ host }) => host!.machine.lostHosts().length === count);
    if (world.runUntil(isReported, MINUTE_MS) === undefined) fail(`not all hosts report ${count} lost ones`);
  };
  cluster.kill(evicted!);
  cluster.kill(forgotten!);
  mustReport(2);
  others[0]!.host!.machine.evict(id);
  cluster.drive(others[0]!);
  mustReport(1);
  for (const { store } of others) store!.forget(forgotten!.store!.store);
  mustReport(0);
  return [];
}

function copyOf(cluster: Cluster, original: Seat, seed: Seat): Seat {
  const copy = cluster.addSeat();
  copy.side = original.side;
  copy.store = new SimStore(cluster, copy, original.store!.keySpaceId, original.store!.store);
  copy.seeds = [seed.node.address];
  return copy;
}

function copiedStore(cluster: Cluster): readonly Figure[] {
  const { random, world } = cluster;
  const members = [...cluster.seats];
  give(cluster, members, 'A');
  up(cluster);
  const original = random.pick(members);
  const copy = copyOf(cluster, original, random.pick(members));
  const { joined } = cluster.tally;
  cluster.start(copy);
  copy.isOut = true;
  const refusedMs = world.runUntil(() => yieldedOf(copy)?.isFinal === true, DISCOVERY_MS);
  if (refusedMs === undefined) fail('the copy is not refused');
  world.run(MINUTE_MS);
  if (cluster.tally.joined > joined) fail('a host has admitted the copy');
  // The copy does not take the place of an original that is restarted.
  cluster.kill(original);
  world.run(MINUTE_MS);
  cluster.start(original);
  cluster.mustConverge(MERGE_MS, 'after a restart of the original');
  cluster.mustStayConverged(MINUTE_MS, 'after a restart of the original');
  mustServe(members, 'beside the copy');
  const figures = [{ what: 'the copy is refused', text: seconds(refusedMs) }];
  if (members.length === 1) return figures;
  const moved = copyOf(cluster, original, random.pick(members.filter(seat => seat !== original)));
  cluster.kill(original);
  const { machine } = cluster.start(moved);
  const admittedMs = world.runUntil(() => machine.hosts().length > 1, DISCOVERY_MS);
  if (admittedMs === undefined) fail('the store that has moved is not admitted');
  cluster.mustConverge(MINUTE_MS, 'after the move');
  for (const seat of cluster.seats)
    if (cluster.isExpected(seat) && seat.host!.machine.lostHosts().length > 0)
      fail(`${seat.name} reports the host of the moved store as lost`);
  return [...figures, { what: 'a moved store is admitted', text: seconds(admittedMs) }];
}

function copiedApart(cluster: Cluster): readonly Figure[] {
  const { random, world } = cluster;
  const members = [...cluster.seats];
  give(cluster, members, 'A');
  up(cluster);
  const [near, far] = [members.slice(0, members.length >> 1), members.slice(members.length >> 1)];
  const original = random.pick(near);
  const copy = copyOf(cluster, original, random.pick(far));
  cluster.partition([near, [...far, copy]]);
  cluster.start(copy);
  cluster.mustConverge(10 * MINUTE_MS, 'each half by itself');
  cluster.heal();
  const tookMs = world.runUntil(() => yieldedOf(copy)?.isFinal === true, 2 * MINUTE_MS);
  if (tookMs === undefined) fail('both processes of the store run');
  copy.isOut = true;
  cluster.mustConverge(MINUTE_MS, 'without the copy');
  mustServe(members, 'without the copy');
  return [{ what: 'the copy withdraws', text: seconds(tookMs) }];
}
