/** The faults of whole nodes. Each draws its victims from the world's seed. */
import type { DeviceWorld, Repair } from './world.js';

export type Fault = (world: DeviceWorld) => Repair;

const anyOf = ({ random, nodes }: DeviceWorld) => random.pick(nodes);
const minorityOf = ({ random, nodes }: DeviceWorld) =>
  random.sample(nodes, 1 + random.below(nodes.length >> 1));

export const cut: Fault = world => world.cut(minorityOf(world));
export const freeze: Fault = world => world.freeze(anyOf(world));
export const slowDisk: Fault = world => world.slowDisk(anyOf(world), world.random.pick([200, 500, 2000]));
/** Slows down every disk, so that no majority stores a status in time for a new subscriber. */
export const slowDisks: Fault = world => {
  const flushMs = world.random.pick([500, 2000]);
  const repairs = world.nodes.map(node => world.slowDisk(node, flushMs));
  return () => {
    for (const repair of repairs) repair();
  };
};
export const tcpOnly: Fault = world => world.cut([anyOf(world)], undefined, { isCut: true, path: 'stream' });

/** Stops nodes or single threads again and again, each time too briefly for the others to give them up. */
export const stalls: Fault = world => {
  const { time, random } = world;
  let isOver = false;
  const stall = () => {
    if (isOver) return;
    const { node, threads } = anyOf(world);
    const some = random.chance(0.5) ? threads : [random.pick(threads)];
    const forMs = random.between(300, 2500);
    world.note(
      node.label,
      `stalls threads ${some.map(one => threads.indexOf(one))} for ${forMs.toFixed(0)} ms`,
    );
    world.stalled.add(node.index);
    for (const thread of some) thread.block(forMs);
    time.after(forMs + random.between(0, 1500), stall);
  };
  stall();
  return () => {
    isOver = true;
  };
};

export const oneWay: Fault = world => {
  const some = minorityOf(world);
  return world.random.chance(0.5)
    ? world.block(some, world.others(some))
    : world.block(world.others(some), some);
};

export const singleLink: Fault = world => {
  const [one, other] = world.random.sample(world.nodes, 2);
  return world.cut([one!], [other!]);
};

export const flapping: Fault = world => {
  const [upMs, downMs] = [world.random.between(500, 4000), world.random.between(500, 8000)];
  return world.cut(minorityOf(world), undefined, { flapping: { upMs, downMs, offsetMs: 0 } });
};
