/** An operator puts older copies of disks back and replaces disks, and waits for each store as for `/readyz`. */
import { arrival } from '../../../../src/storage/kv/balance/arrival.js';
import { statusOf } from '../../../../src/storage/kv/balance/cluster-view.js';
import { fail } from '../underlay/checkers.js';
import type { RangeStoreNode } from './store.js';
import type { RangeWorld } from './world.js';

/** A story yields the times for which it waits. */
type Story = Generator<number, void>;

/** By this time every range has all its voters. */
const GROWN_MS = 40_000;
/** A store that has just started takes every host in the simulated gossip for alive, until this time has passed. */
const GOSSIP_MS = 10_000;
const POLL_MS = 500;
const READY_MS_MAX = 120_000;
/** One step takes at most this long before its store has to catch up. */
const STEP_MS = 40_000;

export function changeDisks(world: RangeWorld, untilMs: number): void {
  const story = steps(world, untilMs);
  const next = () => {
    const { done, value } = story.next();
    if (!done) world.time.after(value, next);
  };
  world.time.after(GROWN_MS, next);
}

function* steps(world: RangeWorld, untilMs: number): Story {
  const { random, time, stores } = world;
  while (time.nowMs + STEP_MS < untilMs) {
    const store = random.pick(stores);
    yield* random.chance(0.6) ? restore(world, store) : replace(world, store);
    for (const replica of store.replicas) replica.verify();
    yield GOSSIP_MS;
    const endMs = time.nowMs + READY_MS_MAX;
    do {
      if (time.nowMs > endMs) fail(`liveness: ${store.node.label} does not become ready`);
      yield POLL_MS;
    } while (!isReady(world, store));
  }
}

function* replace(world: RangeWorld, store: RangeStoreNode): Story {
  store.crash();
  store.replaceDisk();
  world.note(store.node.label, 'gets an empty disk');
  yield world.random.between(500, 8_000);
  store.start();
}

/**
 * In half of the cases a second store misses the last writes, and is then alone with the restored one. Together they
 * must not elect a leader.
 */
function* restore(world: RangeWorld, store: RangeStoreNode): Story {
  const { random, stores } = world;
  const copy = store.disk.copy();
  yield random.between(3_000, 20_000);
  const lagging = random.pick(stores.filter(other => other !== store));
  const isAmbush = random.chance(0.5);
  const rejoin = isAmbush ? isolate(world, [lagging]) : undefined;
  yield 3_000;
  store.crash();
  store.disk = copy;
  world.note(store.node.label, 'gets an older copy of its disk');
  yield random.between(1, 2_000);
  rejoin?.();
  const heal = isAmbush ? isolate(world, [lagging, store]) : undefined;
  store.start();
  if (isAmbush) yield 6_000;
  heal?.();
}

/** Cuts some stores off from the others, and returns the function that ends the cut. */
function isolate({ network, stores }: RangeWorld, some: readonly RangeStoreNode[]): () => void {
  const indexes = (all: readonly RangeStoreNode[]) => new Set(all.map(({ node }) => node.index));
  const [inside, outside] = [indexes(some), indexes(stores.filter(store => !some.includes(store)))];
  const names = some.map(({ node }) => node.label).join(' ');
  const ends = [
    network.addRule({ from: inside, to: outside, isCut: true }, `${names} cannot send to the others`),
    network.addRule({ from: outside, to: inside, isCut: true }, `the others cannot send to ${names}`),
  ];
  return () => {
    for (const end of ends) end();
  };
}

function isReady({ settings: { rules } }: RangeWorld, { manager, store, node }: RangeStoreNode): boolean {
  const view = manager.statuses.view();
  const own = statusOf(view, store.id)!;
  const { lacking, behind, votes, undecided } = arrival(
    { view, rules, stopped: [], nowMs: node.clock.monotonicMs() },
    own,
  );
  return lacking + behind + votes + undecided + store.restoredRanges.size === 0;
}
