/** The worlds in which the clients of test/support/model play. The seed draws their threads, stores, ranges and delays. */
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { SeededRandom } from '../random.js';
import { drawDelays } from './delays.js';
import { DeviceWorld, type NodeSettings } from './world.js';

/** All stores have heard of a change of ranges after this time. */
const GOSSIP_MS = 1200;
const SETTLED_MS_MAX = 60_000;

export function drawWorld(seed: number, size: number, settings: NodeSettings): DeviceWorld {
  const random = new SeededRandom(seed).fork('world');
  const storesMax = random.pick([1, 1, 1, 2]);
  const drawShape = () =>
    size === 1
      ? { mqtt: random.pick([1, 2, 2, 4]), stores: storesMax }
      : { mqtt: random.pick([1, 1, 2]), stores: 1 + random.below(storesMax) };
  return new DeviceWorld(seed, size, random.pick([0.05, 0.25, 1]), {
    shapes: Array.from({ length: size }, drawShape),
    flushMs: random.pick([0, 0.5, 2, 5]),
    commitDelayMs: random.pick([0, 2, 2]),
    delays: drawDelays(random.fork('delays')),
    ...settings,
  });
}

/** Forms a world, and may split its sessions at `clientId` and its retained messages at `topic`. Further stores get a range. */
export function formAndSplit(world: DeviceWorld, clientId: string, topic: string): void {
  const { random, time, size, stores, settings } = world;
  const settle = () => {
    time.run(GOSSIP_MS);
    world.until(() => (world.isSettled ? undefined : 'the ranges keep changing'), SETTLED_MS_MAX);
  };
  world.note('world', JSON.stringify(settings));
  world.form();
  const hasFurtherStores = stores.length > size;
  if (hasFurtherStores || (size > 1 && random.chance(0.3))) {
    world.split(SERVICE.SESSIONS, clientId);
    if (size > 1 && random.chance(0.5)) world.split(SERVICE.RETAINED, topic);
    settle();
  }
  if (hasFurtherStores) world.moveToLastStores(clientId);
  settle();
  world.note(
    'world',
    `the stores have ${stores.map(({ ranges }) => [...ranges.raft.replicas].length)} replicas`,
  );
  // The clients meet the periodic work of the threads at any point.
  time.run(random.between(0, 1000));
}
