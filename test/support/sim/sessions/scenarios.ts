import { RANGE_VERSION_MIN } from '../../../../src/storage/kv/replicated/records.js';
import { type Outcome, played } from '../played.js';
import { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { type Figure, MINUTE_MS } from '../underlay/story.js';
import {
  apart,
  blackout,
  crash,
  crashInWriting,
  type Fault,
  fallBehind,
  freeze,
  freezeStore,
  fullDisk,
  join,
  move,
  outage,
  parts,
  reshape,
  stall,
  upgrade,
  weather,
} from './faults.js';
import { ROUTING_SCENARIOS } from './routing.js';
import { RULES, type SessionSettings, SessionWorld } from './world.js';

export interface SessionScenario {
  readonly name: string;
  readonly about: string;
  readonly faults: readonly Fault[];
  /** The mean time between two faults. */
  readonly everyMs: number;
  /** Faults start before any range is bootstrapped. */
  readonly isBirth?: true;
  /** Clients work for an eighth of the time. */
  readonly isBrief?: true;
  /** Logs are so short that a replica that misses a few entries needs a snapshot. */
  readonly isForgetful?: true;
  /** Faults come when messages and wills are half done (ambushes.ts). */
  readonly hasAmbushes?: true;
  /** The tenant has shared groups, and its ranges always split and merge (routing.ts). */
  readonly hasGroups?: true;
  /** Members of one of these groups come and go. */
  readonly hasTurnover?: true;
  /** One topic of each client has delayed messages. */
  readonly hasDelays?: true;
  /** The longest wait that a client may see. Only scenarios that always keep a majority set it. */
  readonly waitMsMax?: number;
  /** Five nodes have three replicas of each range of sessions, and the ranges move. */
  readonly isSpread?: true;
}

const REPLICATED_EVERYWHERE: readonly SessionScenario[] = [
  {
    name: 'session-peace',
    about: 'clients come and go, and nothing else happens',
    faults: [],
    everyMs: 10_000,
  },
  {
    name: 'session-birth',
    about: 'a cluster bootstraps while its nodes are cut off from each other and crash',
    faults: [parts, parts, crash, blackout, freeze],
    everyMs: 1500,
    isBirth: true,
  },
  {
    name: 'session-outages',
    about: 'one node at a time is down, and nobody waits for longer than five seconds',
    faults: [outage],
    everyMs: 3_000,
    waitMsMax: 5_000,
  },
  {
    name: 'session-crashes',
    about: 'nodes crash at any point, also during a write, and all at once',
    faults: [crash, crash, crashInWriting, crashInWriting, blackout, join],
    everyMs: 10_000,
  },
  {
    name: 'session-freezes',
    about: 'whole nodes or only their store threads pause, one or a majority of them',
    faults: [freeze, freeze, freezeStore, freezeStore, stall],
    everyMs: 6_000,
  },
  {
    name: 'session-full-disks',
    about:
      'disks are full, for a while or now and then, and their nodes serve clients through other replicas',
    faults: [fullDisk],
    everyMs: 5_000,
    isBrief: true,
  },
  {
    name: 'session-parts',
    about: 'cuts in one direction and in both, lost and late packets',
    faults: [parts, parts, parts, weather, apart],
    everyMs: 10_000,
  },
  {
    name: 'session-laggards',
    about: 'nodes fall behind while they wait for answers, and catch up by snapshot',
    faults: [fallBehind, fallBehind, fallBehind, freezeStore],
    everyMs: 4_000,
    isBrief: true,
    isForgetful: true,
  },
  {
    name: 'session-ambushes',
    about: 'connections break, nodes fail and ranges change just when a message or a will is half done',
    faults: [],
    everyMs: 10_000,
    isBrief: true,
    isForgetful: true,
    hasAmbushes: true,
  },
  {
    name: 'session-chaos',
    about: 'all faults at once',
    faults: [crash, crashInWriting, blackout, freeze, freezeStore, join, parts, parts, weather],
    everyMs: 5_000,
  },
  {
    name: 'session-squall',
    about: 'all faults at once, in a brief and dense run',
    faults: [crash, crashInWriting, blackout, freeze, freezeStore, join, parts, parts, weather],
    everyMs: 3_000,
    isBrief: true,
  },
  ...ROUTING_SCENARIOS,
];

export const SESSION_SCENARIOS: readonly SessionScenario[] = [
  ...REPLICATED_EVERYWHERE,
  ...REPLICATED_EVERYWHERE.map(one => ({
    ...one,
    name: one.name.replace('session', 'gateway'),
    about: `${one.about}; on five nodes without learners`,
    isSpread: true as const,
  })),
];

const STARTUP_MS = 20_000;
const BIRTH_MS = 40_000;
/** The time until only one of several separately bootstrapped ranges is left. */
const ONE_LEFT_MS = 30_000;
const WORK_MS = 2 * MINUTE_MS;
const GOT_OVER_MS = 40_000;
const CALM_MS = 20_000;
const QUIET_MS = MINUTE_MS;

export interface SessionPlay {
  readonly seed: number;
  readonly stores?: number;
  /** The simulated time with faults. The default is two minutes, or an eighth of that in a brief scenario. */
  readonly forMs?: number;
}

function settingsOf(
  {
    faults,
    isForgetful,
    hasAmbushes,
    hasGroups,
    hasTurnover,
    hasDelays,
    isSpread,
    waitMsMax = Number.POSITIVE_INFINITY,
  }: SessionScenario,
  { seed, stores }: SessionPlay,
): SessionSettings {
  const random = new SeededRandom(seed).fork('settings');
  const limits = random.chance(0.5) ? { logBytesMax: 20_000, tailBytesMax: 5000, lagBytesMin: 10_000 } : {};
  return {
    stores: stores ?? (isSpread ? 5 : random.pick([3, 3, 4, 5])),
    clients: 4 + random.below(5),
    rules: { ...RULES, learners: isSpread ? 0 : -1 },
    isSpread: isSpread === true,
    keepsClients: !hasAmbushes && faults.every(fault => fault === outage),
    waitMsMax,
    hasAmbushes: hasAmbushes === true,
    hasGroups: hasGroups === true,
    hasTurnover: hasTurnover === true,
    hasDelays: hasDelays === true,
    reshapeMs: random.pick(hasGroups ? [400, 2000] : [isSpread ? 1000 : 0, 400, 2000, 10_000]),
    tuning: {
      limits: isForgetful === true ? { logBytesMax: 3000, tailBytesMax: 500 } : limits,
      snapshots: { chunkBytesMax: random.pick([5000, 100_000]) },
      // A commit for each session can overload the stores, and no wait is bounded then.
      chunkSessions: random.pick(Number.isFinite(waitMsMax) ? [1000] : [1, 2, 1000]),
    },
  };
}

/** Plays one scenario to its end or its first failure. */
export function playSessions(
  scenario: SessionScenario,
  play: SessionPlay,
  follow?: (line: string) => void,
): Outcome {
  const world = new SessionWorld(play.seed, settingsOf(scenario, play));
  world.time.trace.follow = follow;
  return played(world.time, () => live(world, scenario, play));
}

/** Injects the scenario's faults for `totalMs`, and then repairs everything. */
function trouble(world: SessionWorld, { faults, everyMs }: SessionScenario, totalMs: number): void {
  const { random, time } = world;
  if (faults.length > 0)
    for (let atMs = 0; atMs < totalMs; atMs += random.between(0, 2 * everyMs)) {
      const fault = random.pick(faults);
      const forMs = Math.min(random.between(0, 1) ** 2 * 30_000, totalMs - atMs);
      time.after(atMs, () => fault(world, forMs));
    }
  world.isInTrouble = true;
  time.run(totalMs);
  world.isInTrouble = false;
  world.network.heal(world.link);
  for (const store of world.stores) {
    store.disk.deadliness = 0;
    if (store.node.isPaused) store.node.resume();
    if (!store.node.isUp) store.start();
    store.goOn();
  }
}

function keepReshaping(world: SessionWorld): void {
  world.time.after(world.random.between(0, 2 * world.settings.reshapeMs), () => {
    (world.settings.isSpread && world.random.chance(0.4) ? move : reshape)(world);
    if (world.isInTrouble) keepReshaping(world);
  });
}

function live(world: SessionWorld, scenario: SessionScenario, { forMs }: SessionPlay): readonly Figure[] {
  const { time } = world;
  const share = forMs !== undefined ? forMs / WORK_MS : scenario.isBrief === true ? 1 / 8 : 1;
  if (scenario.faults.includes(join) && world.random.chance(0.5)) {
    const old = world.stores[0]!;
    old.version = RANGE_VERSION_MIN;
    time.after(STARTUP_MS + (share * WORK_MS) / 4, () => upgrade(old));
  }
  for (const store of world.stores) store.start();
  if (scenario.isBirth === true) {
    trouble(world, scenario, BIRTH_MS);
    time.run(ONE_LEFT_MS);
  }
  time.run(STARTUP_MS);
  for (const client of world.clients) client.start();
  if (world.settings.reshapeMs > 0) keepReshaping(world);
  if (scenario.isBirth === true) time.run(CALM_MS);
  else trouble(world, scenario, share * WORK_MS);
  world.isWorking = share >= 1;
  time.run(GOT_OVER_MS);
  world.isCalm = world.isWorking = true;
  time.run(share * CALM_MS);
  world.isWorking = false;
  // Real links keep their order. Each reordered push restarts its pull, so a backlog with tiny pushes would hardly drain.
  world.network.settings = { ...world.link, jitterMs: 0 };
  const tookMs = time.runUntil(() => world.difference() === undefined, QUIET_MS, 500);
  if (tookMs === undefined) fail(`in the end ${world.difference()}`);
  return [
    { what: 'published', text: String(world.truth.sent.size) },
    { what: 'received', text: String(world.deliveries) },
    { what: 'epochs', text: String(world.stores[0]!.ranges.inbox.proposer.directory.ranges[0]!.epoch) },
    { what: 'quiet after', text: `${(tookMs / 1000).toFixed(1)} s` },
  ];
}
