import { keyOf } from '../../../src/admin/ranges.js';
import { SERVICE } from '../../../src/kv/keys.js';
import { contains } from '../../../src/kv/kv.js';
import { RANGE_VERSION } from '../../../src/kv/replicated/records.js';
import { LAN } from '../network.js';
import { TENANT } from './front.js';
import type { StoreNode } from './node.js';
import type { SessionWorld } from './world.js';

/** Breaks something, for that long at most. */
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

/** For a node to have caught up, and for the votes to be where they belong. */
const RECOVERY_MS = 10_000;

/** One node at a time. */
export function outage(world: SessionWorld, forMs: number): void {
  if (world.time.nowMs < world.wholeMs) return;
  world.wholeMs = world.time.nowMs + forMs + RECOVERY_MS;
  const store = world.random.pick(world.stores);
  store.crash();
  startAgain(world, store, forMs);
}

/** Dies while it writes, and with it maybe what it writes. */
export function crashInWriting(world: SessionWorld): void {
  world.random.pick(world.stores).disk.deadliness = world.random.pick([0.02, 1]);
}

export function blackout(world: SessionWorld): void {
  for (const store of world.stores) {
    store.crash();
    startAgain(world, store, world.random.between(1, 3000));
  }
}

const STORES_MAX = 6;

/** One more node, which has nothing yet. */
export function join(world: SessionWorld): void {
  if (world.stores.length < STORES_MAX) world.join().start();
}

/** All threads of a node. */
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

/** The store thread alone. */
export function freezeStore(world: SessionWorld, forMs: number): void {
  const store = world.random.pick(world.stores);
  store.isStill = true;
  world.note(store.node.label, 'its store thread stands still');
  world.time.after(Math.min(forMs, world.random.between(50, 10_000)), () => store.goOn());
}

/** Some nodes from the others, in one direction or in both; clients reach all. */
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

/** From all others, in one direction. */
export function cutOff(world: SessionWorld, store: StoreNode, how: 'mute' | 'deaf', forMs: number): void {
  const [one, others] = [indexes([store]), indexes(world.stores.filter(other => other !== store))];
  const way = how === 'mute' ? { from: one, to: others } : { from: others, to: one };
  world.time.after(forMs, world.network.addRule({ ...way, isCut: true }, `${store.node.label} is ${how}`));
}

/** A node misses what becomes of its commands: at once, or when it is back for a moment after it was taken for gone. */
export function fallBehind(world: SessionWorld): void {
  const { random, stores, time } = world;
  const store = random.pick(stores);
  if (random.chance(0.3)) return cutOff(world, store, 'deaf', random.between(1000, 9000));
  const muteMs = random.between(7000, 9000);
  cutOff(world, store, 'mute', muteMs);
  time.after(muteMs, () => cutOff(world, store, 'deaf', random.between(1000, 3000)));
}

/** Until all that waits is refused. */
const refusedMs = ({ random }: SessionWorld) => random.between(11_000, 20_000);

/** Somebody goes for good whose will has to come by that, though nobody can note it now. Gives the node that knows it. */
function loseClient({ clients, random }: SessionWorld): StoreNode | undefined {
  const some = clients.filter(({ hasLaterWill, link }) => hasLaterWill && !link!.at.isStill);
  const isEnough = clients.filter(({ isAway }) => isAway).length >= clients.length / 2;
  if (some.length === 0 || isEnough) return undefined;
  const client = random.pick(some);
  client.leaveForGood();
  return client.link!.at;
}

/** Each from all others: nobody has a majority. */
export function apart(world: SessionWorld): void {
  const forMs = refusedMs(world);
  loseClient(world);
  for (const store of world.stores) cutOff(world, store, 'mute', forMs);
}

/** Most store threads stand still, as with disks that hang: nobody has a majority, and nobody counts as gone. */
export function stall(world: SessionWorld): void {
  const forMs = refusedMs(world);
  const { stores } = world;
  const witness = loseClient(world);
  const others = stores.filter(store => store !== witness);
  for (const store of world.random.sample(others, Math.floor(stores.length / 2) + 1)) {
    store.isStill = true;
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

/** Divides a range at some client or topic, or beside the tenant, or merges it with the next; asked at any of its stores. */
export function reshape(world: SessionWorld): void {
  const { random } = world;
  const store = random.pick(world.stores);
  if (!store.node.isUp || store.node.isPaused) return;
  const service = random.pick([SERVICE.SESSIONS, SERVICE.SESSIONS, SERVICE.RETAINED]);
  const { raft } = store.ranges;
  const { ranges } = store.ranges.serviceOf(service).proposer;
  const asker = 1 + random.u32();
  if (random.chance((ranges.length - 1) / 2.5)) {
    const at = random.below(ranges.length - 1);
    raft.merge(ranges[at + 1]!.rangeId, ranges[at]!.rangeId, asker, 1);
    return;
  }
  const { id } = random.pick(world.clients);
  const within = `${TENANT}/${service === SERVICE.SESSIONS ? id : random.pick([`t/${id}/1`, `only/${id}`])}`;
  const key = keyOf(service, random.chance(0.15) ? random.pick([TENANT, 'e']) : within);
  const range = ranges.find(({ heldBoundary }) => contains(heldBoundary!, key));
  if (range !== undefined) raft.split(range.rangeId, range.descriptor!.epoch, asker, 1, key);
}

/** A node of the former release starts with this one. */
export function upgrade(store: StoreNode): void {
  store.level = RANGE_VERSION;
  if (!store.node.isUp) return;
  store.crash();
  startAgain(store.world, store, 100);
}
