/** Replicas catch up while the traffic goes on, although the range is large and all bounds of the log are tiny. */
import { DEFAULT_RULES } from '../../../../src/storage/kv/balance/rules.js';
import type { Replica } from '../../../../src/storage/kv/replicated/replica.js';
import { LAN } from '../network.js';
import type { Playable } from '../playable.js';
import { played } from '../played.js';
import { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { type Figure, MINUTE_MS } from '../underlay/story.js';
import type { RangeStoreNode } from './store.js';
import { type RangeSettings, RangeWorld } from './world.js';

const LOG_BYTES = 2000;
/** A copy has several hundred chunks, and is interrupted after this many. */
const INTERRUPTED_CHUNKS = 100;

export const HEALING: Playable = {
  name: 'range-healing',
  about: 'stopped and emptied stores catch up under traffic, with a round trip of 30 ms and with power cuts',
  hosts: 0,
  hostsMin: 0,
  play({ seed, hosts }, follow) {
    const world = new RangeWorld(seed, settingsOf(hosts || new SeededRandom(seed).pick([3, 4])));
    world.time.trace.follow = follow;
    return played(world.time, () => live(world));
  },
};

/** A copy takes longer than `deadAfterMs`, and several times `logBehindBytesMax` is written meanwhile. */
function settingsOf(stores: number): RangeSettings {
  return {
    stores,
    clients: 6,
    registers: 400,
    pipeline: 2,
    timing: {},
    limits: {
      logBytesMax: LOG_BYTES,
      logBehindBytesMax: 3000,
      tailBytesMax: 500,
      batchBytesMax: 300,
      headersMax: 8,
      lagBytesMin: 1500,
    },
    snapshots: { chunkBytesMax: 10, windowChunksMax: 1 },
    rules: { ...DEFAULT_RULES, learners: -1, deadAfterMs: 5000, bootstrapAfterMs: 6000 },
    drift: 0.001,
    deadlineMs: 10_000,
  };
}

function live(world: RangeWorld): readonly Figure[] {
  const { time, random, stores } = world;
  world.thinkMs = 0;
  world.network.heal({ ...LAN, delayMs: 15 });
  world.start();
  time.run(45_000);
  const steps = [stopFollower, stopLeader, emptyStore, interruptCopy];
  for (const step of random.sample(steps, steps.length)) step(world);
  world.isWorking = false;
  const isAtRest = () =>
    world.difference() === undefined &&
    stores.every(({ replicas }) => replicas.every(({ log }) => log.storedBytes <= LOG_BYTES));
  if (time.runUntil(isAtRest, MINUTE_MS, 500) === undefined)
    fail(`liveness: at the end ${world.difference() ?? 'a log is still kept'}`);
  world.checkHistories();
  return [{ what: 'operations', text: String(world.operations().length) }];
}

// -- Steps ---------------------------------------------------------------------------------------------------

/** The others lose their power in turn, so the next leader knows nothing of the absent follower. */
function stopFollower(world: RangeWorld): void {
  const store = pickFollower(world);
  store.crash();
  world.time.run(6000);
  for (const other of world.stores.filter(one => one !== store)) {
    cutPower([other]);
    world.time.run(4000);
  }
  store.start();
  catchUp(world, store, 0);
}

function stopLeader(world: RangeWorld): void {
  const store = awaitLeader(world);
  store.crash();
  world.time.run(10_000);
  store.start();
  catchUp(world, store, 0);
}

function emptyStore(world: RangeWorld): void {
  catchUp(world, emptyFollower(world), 1);
}

/** The interrupted copy counts as the first of two. A receiver alone resumes it. */
function interruptCopy(world: RangeWorld): void {
  const store = emptyFollower(world);
  const { rangeId } = replicaOf(awaitLeader(world))!;
  const received = () => store.store.replica(rangeId)?.install?.received ?? 0;
  waitFor(world, 'the copy makes no headway', () => received() >= INTERRUPTED_CHUNKS);
  const sender = awaitLeader(world);
  const victims = world.random.pick([[sender], [store], world.stores]);
  cutPower(victims);
  catchUp(world, store, victims.includes(sender) ? 2 : 1);
}

// -- Their parts ---------------------------------------------------------------------------------------------

function replicaOf({ replicas, world }: RangeStoreNode): Replica | undefined {
  return replicas.find(({ descriptor }) => descriptor?.service === world.service);
}

function leaderOf({ stores }: RangeWorld): RangeStoreNode | undefined {
  return stores.find(store => store.node.isUp && replicaOf(store)?.isLeader);
}

function waitFor({ time }: RangeWorld, failure: string, isDone: () => boolean): void {
  if (time.runUntil(isDone, 2 * MINUTE_MS, 100) === undefined) fail(`liveness: ${failure}`);
}

function awaitLeader(world: RangeWorld): RangeStoreNode {
  waitFor(world, 'no leader is elected', () => leaderOf(world) !== undefined);
  return leaderOf(world)!;
}

function pickFollower(world: RangeWorld): RangeStoreNode {
  const leader = awaitLeader(world);
  return world.random.pick(world.stores.filter(store => store !== leader));
}

function emptyFollower(world: RangeWorld): RangeStoreNode {
  const store = pickFollower(world);
  store.crash();
  store.replaceDisk();
  store.start();
  return store;
}

function cutPower(stores: readonly RangeStoreNode[]): void {
  for (const store of stores) store.crash();
  for (const store of stores) store.start();
}

/**
 * Waits until a store is a current member of both ranges, and counts the copies of the registers that it needs. A copy counts
 * after its first seconds, because until then the balancers do not know of it, and may give the range another leader.
 */
function catchUp(world: RangeWorld, store: RangeStoreNode, copiesMax: number): void {
  const { rangeId } = world.stores.map(replicaOf).find(replica => replica !== undefined)!;
  const copies = new Set<number>();
  const isCurrent = ({ rangeId, appliedIndex, descriptor }: Replica) =>
    descriptor?.changing === false &&
    descriptor.members.every(member => world.stores.some(one => one.store.id === member.store)) &&
    world.stores.every(other => (other.store.replica(rangeId)?.appliedIndex ?? 0) <= appliedIndex + 2);
  waitFor(world, `${store.node.label} does not catch up`, () => {
    const install = store.store.replica(rangeId)?.install;
    if (install !== undefined && install.received >= INTERRUPTED_CHUNKS) copies.add(install.transfer);
    if (copies.size > copiesMax) fail(`${store.node.label} needs more than ${copiesMax} copies`);
    return store.replicas.length === 2 && store.replicas.every(isCurrent);
  });
}
