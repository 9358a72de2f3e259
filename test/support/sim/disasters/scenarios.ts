import { isOtherData } from '../../../../src/cluster/underlay/admission/data-identity.js';
import type { KeySpace } from '../../../../src/cluster/underlay/message.js';
import { keySpacesOf } from '../../../../src/storage/kv/balance/key-spaces.js';
import { type Outcome, played } from '../played.js';
import type { StoreNode } from '../sessions/node.js';
import type { Figure } from '../underlay/story.js';
import type { Device } from './device.js';
import { forgetAll, NOTICED_MS, repair, startEmpty } from './operator.js';
import { DisasterWorld } from './world.js';

/** Brings a disaster about. When it returns, the nodes that are down have lost their disks. */
type Disaster = (world: DisasterWorld) => void;

export interface DisasterScenario {
  readonly name: string;
  readonly about: string;
  readonly disasters: readonly Disaster[];
  /** The number of disasters in a run. */
  readonly count: number;
}

const STARTUP_MS = 15_000;
const SERVED_MS_MAX = 60_000;

/** Lets the clients work while ranges split and move, and nodes restart unless `mayRestart` is false. */
function live(world: DisasterWorld, steps: number, mayRestart = true): void {
  const { random, time } = world;
  for (let left = steps; left > 0; left--) {
    const draw = random.fraction();
    if (draw < 0.3) world.split();
    else if (draw < 0.65) world.move();
    else if (mayRestart) restart(world, random.pick(world.running));
    time.run(random.between(1000, 3000));
  }
}

function restart(world: DisasterWorld, store: StoreNode): void {
  store.crash();
  world.time.run(world.random.between(10, 1000));
  store.start();
}

/** Up to four nodes are lost, often while another is down and falls behind. Some return later with their old data. */
function lossOfNodes(world: DisasterWorld): void {
  const { random, stores } = world;
  const [laggard, ...others] = random.sample(stores, stores.length);
  const victims = others.slice(0, random.pick([1, 2, 2, 2, 3, 3, 4]));
  if (random.chance(0.7)) {
    laggard!.crash();
    live(world, 2 + random.below(5));
  }
  world.endanger(victims);
  const bringBack = lose(world, victims);
  if (!laggard!.node.isUp) laggard!.start();
  if (random.chance(0.3)) forgetAll(world);
  if (random.chance(0.7)) return;
  repair(world);
  bringBack();
}

/** Crashes the victims, and returns a function that restarts those that are still down. */
export function lose(world: DisasterWorld, victims: readonly StoreNode[]): () => void {
  const lostData = victims.map(dataOf);
  for (const victim of victims) victim.crash();
  return () => {
    const keptData = world.running.flatMap(dataOf);
    for (const [at, victim] of victims.entries()) {
      if (victim.node.isUp) continue;
      // The underlay keeps nodes with different data apart, and the simulated gossip would not.
      if (isOtherData(lostData[at]!, keptData, false)) startEmpty(world, victim);
      else victim.start();
    }
  };
}

function dataOf({ replicas }: StoreNode): KeySpace[] {
  const held = keySpacesOf([...replicas].map(({ descriptor }) => descriptor));
  return held.map(({ service, keySpaceId, isWritten }) => ({
    name: service,
    keySpaceId,
    isWritten,
  }));
}

/** The first range of sessions keeps only a voter that was down while the other nodes restarted and took new clients. */
function lossOfFirstRange(world: DisasterWorld): void {
  const { random, stores, time } = world;
  world.split();
  time.run(3000);
  const [first] = stores[0]!.ranges.inbox.proposer.directory.ranges;
  const voters = stores.filter(({ ranges }) => first!.stores.includes(ranges.raft.id));
  const [laggard, ...victims] = random.sample(voters, voters.length);
  if (laggard === undefined) return;
  laggard.crash();
  for (const store of stores) if (!voters.includes(store)) restart(world, store);
  time.run(8000);
  world.endanger(victims);
  for (const victim of victims) victim.crash();
  laggard.start();
}

function emptyDisks(world: DisasterWorld): void {
  const victims = world.random.sample(world.stores, 1 + world.random.below(3));
  world.endanger(victims);
  for (const victim of victims) victim.crash();
  world.time.run(world.random.between(100, 8000));
  for (const victim of victims) startEmpty(world, victim);
}

/**
 * One or two nodes are put back to older copies, perhaps while a third lacks the same writes. No node restarts meanwhile,
 * because a restore that nobody can detect is promised nothing.
 */
function oldCopies(world: DisasterWorld): void {
  const { random, stores, time } = world;
  const [laggard, ...others] = random.sample(stores, stores.length);
  const victims = others.slice(0, 1 + random.below(2));
  world.endanger(victims);
  const copies = victims.map(({ disk }) => disk.copy());
  if (random.chance(0.5)) laggard!.node.pause();
  live(world, 2 + random.below(3), false);
  time.run(2000);
  laggard!.node.resume();
  world.endanger(victims);
  for (const [at, victim] of victims.entries()) {
    victim.crash();
    victim.disk = copies[at]!;
    world.note(victim.node.label, 'gets an older copy of its disk');
  }
  time.run(random.between(100, 3000));
  for (const victim of victims) victim.start();
}

/** All nodes go down. Some never return, or all return with copies of one earlier moment. */
function blackout(world: DisasterWorld): void {
  const { random, stores, time } = world;
  const copies = random.chance(0.3) ? stores.map(({ disk }) => disk.copy()) : undefined;
  if (copies !== undefined) live(world, 3);
  const victims = copies === undefined ? random.sample(stores, random.below(4)) : [];
  world.endanger(victims);
  for (const store of stores) store.crash();
  for (const store of random.sample(stores, stores.length)) {
    time.run(random.between(0, 2000));
    store.disk = copies?.[stores.indexOf(store)] ?? store.disk;
    if (!victims.includes(store)) store.start();
  }
}

const ALL = [lossOfNodes, lossOfNodes, emptyDisks, oldCopies, blackout];

export const DISASTER_SCENARIOS: readonly DisasterScenario[] = [
  {
    name: 'disaster',
    about: 'nodes are lost, get empty disks or old copies, or all go down',
    disasters: ALL,
    count: 1,
  },
  {
    name: 'disaster-numbers',
    about: 'the first range of sessions is recovered from a replica that is behind',
    disasters: [lossOfFirstRange],
    count: 1,
  },
  { name: 'disasters', about: 'the same, three times in a row', disasters: ALL, count: 3 },
];

export function playDisasters(
  scenario: DisasterScenario,
  { seed }: { readonly seed: number },
  follow?: (line: string) => void,
): Outcome {
  const world = new DisasterWorld(seed);
  world.time.trace.follow = follow;
  return played(world.time, () => survive(world, scenario));
}

function survive(world: DisasterWorld, { disasters, count }: DisasterScenario): readonly Figure[] {
  const { time, random, stores, devices, sleepers } = world;
  for (const store of stores) store.start();
  time.run(STARTUP_MS);
  connectAll(world, sleepers);
  for (const { link } of sleepers) link!.break();
  for (const device of devices) device.start();
  for (let left = count; left > 0; left--) {
    live(world, 4, false);
    const disaster = random.pick(disasters);
    world.note('disaster', disaster.name);
    disaster(world);
    repair(world);
    checkServed(world, [...devices, ...world.devicesNamed(`-new${left}`)]);
    if (left === 1) break;
    for (const store of stores) if (!store.node.isUp) startEmpty(world, store);
    repair(world);
    time.run(NOTICED_MS);
  }
  connectAll(world, [...world.safe]);
  for (const { hadSession, name } of world.safe)
    if (!hadSession)
      world.giveUp(`the session of ${name} is gone, although its range has always kept a majority`);
  return [
    { what: 'received', text: String(world.deliveries) },
    { what: 'ranges', text: String(world.running[0]!.ranges.inbox.proposer.directory.ranges.length) },
    { what: 'safe sessions', text: String(world.safe.size) },
  ];
}

function connectAll(world: DisasterWorld, devices: readonly Device[]): void {
  const areReady = () => {
    for (const device of devices) device.keepConnected();
    return devices.every(({ isReady }) => isReady);
  };
  if (!world.reaches(areReady, SERVED_MS_MAX))
    world.giveUp(`not served: ${devices.find(({ isReady }) => !isReady)!.name} gets no session`);
}

/**
 * Checks that the cluster serves every key: old and new clients throughout the key space exchange messages, and each
 * acknowledged one arrives. Connections that have outlived the disaster are kept.
 */
function checkServed(world: DisasterWorld, devices: readonly Device[]): void {
  world.isWorking = false;
  connectAll(world, devices);
  for (const device of devices) device.subscribe();
  connectAll(world, devices);
  const owed: { readonly to: Device; readonly text: string }[] = [];
  const unsent = new Map(
    devices.map(from => [from, world.random.pick(devices.filter(({ tenant }) => tenant === from.tenant))]),
  );
  const isDone = () => {
    for (const device of devices) device.keepConnected();
    for (const [from, to] of unsent) {
      const acknowledged = (text: string) => unsent.delete(from) && owed.push({ to, text });
      if (from.isReady) from.send(to, 1 + world.random.below(2), acknowledged, true);
    }
    return unsent.size === 0 && owed.every(({ to, text }) => to.received.has(text));
  };
  if (!world.reaches(isDone, SERVED_MS_MAX)) {
    const missing = owed.find(({ to, text }) => !to.received.has(text));
    world.giveUp(
      `not served: ${missing ? `the acknowledged message for ${missing.text} does not arrive` : `${[...unsent.keys()][0]!.name} cannot publish`}`,
    );
  }
  world.isWorking = true;
}
