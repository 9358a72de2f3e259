import { keyOf } from '../../../../src/admin/ops/storage/ranges.js';
import type { RangeLocation } from '../../../../src/storage/kv/client/range-cache.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { ROLE } from '../../../../src/storage/kv/replicated/descriptor.js';
import type { RaftStore } from '../../../../src/storage/kv/replicated/raft-store.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { LAN } from '../network.js';
import { TENANT } from './front.js';
import type { StoreNode } from './node.js';
import type { SessionWorld } from './world.js';

/** Injects a fault that lasts at most `forMs`. */
export type Fault = (world: SessionWorld, forMs: number) => void;

const names = (some: readonly StoreNode[]) => some.map(({ node }) => node.label).join(' ');
const indexes = (some: readonly StoreNode[]) => new Set(some.map(({ node }) => node.index));

export function startAgain(world: SessionWorld, store: StoreNode, afterMs: number): void {
  world.time.after(afterMs, () => {
    if (!store.node.isUp) store.start();
  });
}

export function crash(world: SessionWorld, forMs: number): void {
  const store = world.random.pick(world.stores);
  if (!store.node.isUp) return;
  store.crash();
  startAgain(world, store, world.random.chance(0.6) ? world.random.between(1, 500) : forMs);
}

/** The time that a restarted node needs to catch up, and the balancers need to place the voters. */
const RECOVERY_MS = 10_000;

/** Crashes a node, unless the cluster is still recovering from the previous outage. */
export function outage(world: SessionWorld, forMs: number): void {
  if (world.time.nowMs < world.wholeMs) return;
  world.wholeMs = world.time.nowMs + forMs + RECOVERY_MS;
  const store = world.random.pick(world.stores);
  store.crash();
  startAgain(world, store, forMs);
}

/** Makes a node die during one of its next writes, which may or may not reach the disk. */
export function crashInWriting(world: SessionWorld): void {
  world.random.pick(world.stores).disk.deadliness = world.random.pick([0.02, 1]);
}

/** Lets some or all of a node's commits fail for lack of space. */
export function fullDisk(world: SessionWorld, forMs: number): void {
  const { disk, node } = world.random.pick(world.stores);
  if (!node.isUp) return;
  disk.fullness = world.random.pick([0.05, 0.3, 1, 1]);
  world.note(node.label, `has no room for ${disk.fullness * 100} % of its transactions`);
  world.time.after(forMs, () => {
    disk.fullness = 0;
  });
}

export function blackout(world: SessionWorld): void {
  for (const store of world.stores) {
    store.crash();
    startAgain(world, store, world.random.between(1, 3000));
  }
}

const STORES_MAX = 6;

/** Adds a node with an empty disk. */
export function join(world: SessionWorld): void {
  if (world.stores.length < STORES_MAX) world.join().start();
}

/** Pauses all threads of a node. */
export function freeze(world: SessionWorld, forMs: number): void {
  const { node } = world.random.pick(world.stores);
  if (node.isPaused || !node.isUp) return;
  node.pause();
  world.note(node.label, 'is stopped');
  world.time.after(Math.min(forMs, world.random.between(50, 10_000)), () => {
    world.note(node.label, 'goes on');
    node.resume();
  });
}

/** Pauses only the store thread of a node. */
export function freezeStore(world: SessionWorld, forMs: number): void {
  const store = world.random.pick(world.stores);
  store.isStorePaused = true;
  world.note(store.node.label, 'its store thread pauses');
  world.time.after(Math.min(forMs, world.random.between(50, 10_000)), () => store.goOn());
}

/** Cuts some nodes off from the others, in one direction or in both. Clients still reach all nodes. */
export function parts(world: SessionWorld, forMs: number): void {
  const some = world.random.sample(world.stores, 1 + world.random.below(world.stores.length - 1));
  const others = world.stores.filter(store => !some.includes(store));
  const shape = world.random.below(4);
  const cut = (from: readonly StoreNode[], to: readonly StoreNode[]) => {
    const rule = { from: indexes(from), to: indexes(to), isCut: true };
    world.time.after(forMs, world.network.addRule(rule, `${names(from)} cannot send to ${names(to)}`));
  };
  if (shape !== 0) cut(some, others);
  if (shape !== 1) cut(others, some);
}

/** Cuts a node off from all others in one direction. */
export function cutOff(world: SessionWorld, store: StoreNode, how: 'mute' | 'deaf', forMs: number): void {
  const [one, others] = [indexes([store]), indexes(world.stores.filter(other => other !== store))];
  const way = how === 'mute' ? { from: one, to: others } : { from: others, to: one };
  world.time.after(forMs, world.network.addRule({ ...way, isCut: true }, `${store.node.label} is ${how}`));
}

/**
 * Makes a node miss the results of its commands, either at once or just after it returns from being considered dead.
 */
export function fallBehind(world: SessionWorld): void {
  const { random, stores, time } = world;
  const store = random.pick(stores);
  if (random.chance(0.3)) return cutOff(world, store, 'deaf', random.between(1000, 9000));
  const muteMs = random.between(7000, 9000);
  cutOff(world, store, 'mute', muteMs);
  time.after(muteMs, () => cutOff(world, store, 'deaf', random.between(1000, 3000)));
}

/** Returns a time after which every waiting request has been refused. */
const refusedMs = ({ random }: SessionWorld) => random.between(11_000, 20_000);

/**
 * Disconnects a client with a delayed will for good, at a time when no range can record that. Returns the client's
 * node.
 */
function loseClient({ clients, random }: SessionWorld): StoreNode | undefined {
  const some = clients.filter(({ hasLaterWill, link }) => hasLaterWill && !link!.at.isStorePaused);
  const isEnough = clients.filter(({ isAway }) => isAway).length >= clients.length / 2;
  if (some.length === 0 || isEnough) return undefined;
  const client = random.pick(some);
  client.leaveForGood();
  return client.link!.at;
}

/** Cuts every node off from all others, so that there is no majority. */
export function apart(world: SessionWorld): void {
  const forMs = refusedMs(world);
  loseClient(world);
  for (const store of world.stores) cutOff(world, store, 'mute', forMs);
}

/** Pauses most store threads, as hanging disks would. There is no majority, but no node is considered dead. */
export function stall(world: SessionWorld): void {
  const forMs = refusedMs(world);
  const { stores } = world;
  const detector = loseClient(world);
  const others = stores.filter(store => store !== detector);
  for (const store of world.random.sample(others, Math.floor(stores.length / 2) + 1)) {
    store.isStorePaused = true;
    world.note(store.node.label, 'its store thread hangs');
    world.time.after(forMs, () => store.goOn());
  }
}

export function weather(world: SessionWorld, forMs: number): void {
  const { random } = world;
  const settings = {
    ...LAN,
    delayMs: random.between(0, 1) ** 3 * 100,
    jitterMs: random.between(0, 1) ** 2 * 100,
    loss: random.between(0, 1) ** 2 * 0.3,
    doubled: random.between(0, 0.2),
    straggling: random.between(0, 0.2),
  };
  const words = `weather: loss ${settings.loss.toFixed(2)}, delay ${settings.delayMs.toFixed(0)} ms`;
  world.time.after(forMs, world.network.addRule({ from: 'all', to: 'all', settings }, words));
}

/** Asks any store to split a range at a client, a topic or a tenant's edge, or to merge a range with its neighbour. */
export function reshape(world: SessionWorld): void {
  const { random } = world;
  const store = random.pick(world.stores);
  if (!store.node.isUp || store.node.isPaused) return;
  const service = random.pick([SERVICE.SESSIONS, SERVICE.SESSIONS, SERVICE.RETAINED]);
  const { raft } = store.ranges;
  const { directory } = store.ranges.serviceOf(service).proposer;
  const { ranges } = directory;
  const caller = 1 + random.u32();
  if (random.chance((ranges.length - 1) / (world.settings.isSpread ? 4 : 2.5))) {
    if (!mayMerge(world)) return;
    const at = random.below(ranges.length - 1);
    const [lower, upper] = [ranges[at]!, ranges[at + 1]!];
    if (!world.settings.isSpread) raft.merge(upper.range, lower.range, caller, 1);
    else if (lower.stores.some(one => !upper.stores.includes(one))) place(world, upper, lower.stores);
    else leaderOf(world, upper)?.merge(upper.range, lower.range, caller, 1);
    return;
  }
  const { id } = random.pick(world.clients);
  const within = `${TENANT}/${service === SERVICE.SESSIONS ? id : random.pick([`t/${id}/1`, `only/${id}`])}`;
  const key = keyOf(service, random.chance(0.15) ? random.pick([TENANT, 'e']) : within);
  const range = directory.find(key);
  if (range === undefined) return;
  (world.settings.isSpread ? leaderOf(world, range) : raft)?.split(range.range, range.epoch, caller, 1, key);
}

/** The balancer's shortest pause after a command that has failed. */
const BACKOFF_MS = 5_000;

/**
 * A merge with a store that is down freezes its source for a second, and fails. Where the clients' waits are bounded, such
 * merges are therefore repeated no faster than the balancer would.
 */
function mayMerge(world: SessionWorld): boolean {
  const { settings, stores, time } = world;
  if (!Number.isFinite(settings.waitMsMax) || stores.every(({ node }) => node.isUp)) return true;
  if (time.nowMs < world.nextMergeMs) return false;
  world.nextMergeMs = time.nowMs + BACKOFF_MS;
  return true;
}

function leaderOf({ stores }: SessionWorld, { leader }: RangeLocation): RaftStore | undefined {
  return stores.find(({ node, ranges }) => node.isUp && !node.isPaused && ranges.raft.id === leader)?.ranges
    .raft;
}

function place(world: SessionWorld, location: RangeLocation, voters: readonly number[]): void {
  if (location.boundary.start[0] !== SERVICE.SESSIONS || voters.length !== world.settings.rules.voters)
    return;
  const members = voters.map(store => ({ store, role: ROLE.VOTER }));
  leaderOf(world, location)?.configure(location.range, 1 + world.random.u32(), 1, members);
}

/** Moves a replica of a range of sessions to another store, or its leadership to another voter. */
export function move(world: SessionWorld): void {
  const { random } = world;
  const { node, ranges } = random.pick(world.stores);
  const { directory } = ranges.inbox.proposer;
  if (!node.isUp || directory.ranges.length === 0) return;
  const location = random.pick(directory.ranges);
  const { range, stores } = location;
  if (range === 0) return;
  if (stores.includes(ranges.raft.id)) leaderOf(world, location)?.transfer(range, ranges.raft.id);
  else place(world, location, [ranges.raft.id, ...random.sample(stores, stores.length - 1)]);
}

/** Restarts a node of the previous release with the current release. */
export function upgrade(store: StoreNode): void {
  store.version = RANGE_VERSION;
  if (!store.node.isUp) return;
  store.crash();
  startAgain(store.world, store, 100);
}
