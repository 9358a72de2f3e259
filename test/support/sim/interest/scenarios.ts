import { type Outcome, played } from '../played.js';
import type { Figure } from '../underlay/story.js';
import type { SimMqtt } from './mqtt-thread.js';
import type { SimNode } from './node.js';
import { InterestWorld } from './world.js';

type Fault = (world: InterestWorld) => void;

/** The longest pause, which is longer than a SUBACK waits for any node. */
const PAUSE_MS_MAX = 6_000;

const some = (world: InterestWorld) => world.time.random.pick(world.live);
/** Picks a node that accepts clients. */
const serving = (world: InterestWorld) => {
  const open = world.live.filter(({ isServing }) => isServing);
  return open.length === 0 ? undefined : world.time.random.pick(open);
};
const longMs = (world: InterestWorld) => world.time.random.fraction() * PAUSE_MS_MAX;

const freeze: Fault = world => some(world).pause(longMs(world));

const freezeThread: Fault = world => {
  const node = some(world);
  node.pauseThread(world.time.random.pick(node.threads), longMs(world));
};

/** Pauses mqtt threads several times, each time too briefly for the thread to notice. */
const hiccups: Fault = world => {
  const { random } = world.time;
  const node = some(world);
  for (let n = 0; n < 10; n++)
    world.time.after(random.fraction() * 3000, () =>
      node.pauseThread(random.pick(node.mqtt).thread, random.between(50, 450)),
    );
};

/** Pauses two or three threads of a node shortly after one another. */
const stagger: Fault = world => {
  const { random } = world.time;
  const node = some(world);
  for (const thread of random.sample(node.threads, 2 + random.below(2)))
    world.time.after(random.fraction() * 1500, () => node.pauseThread(thread, longMs(world)));
};

const cut: Fault = world => {
  const { random } = world.time;
  const node = some(world);
  const others = random.sample(
    world.live.filter(other => other !== node),
    1 + random.below(world.live.length - 1),
  );
  const forMs = longMs(world);
  const shape = random.below(3);
  for (const other of others) {
    if (shape !== 0) world.cut(node, other, forMs);
    if (shape !== 1) world.cut(other, node, forMs);
  }
};

const late: Fault = world => {
  const node = some(world);
  if (world.live.some(({ lagMs }) => lagMs > 0)) return;
  const lagMs = world.time.random.between(50, 1_100);
  world.note(node.label, `is late by ${lagMs.toFixed(0)} ms each way`);
  node.lagMs = lagMs;
  world.slowestMs = Math.max(world.slowestMs, lagMs);
  world.time.after(world.time.random.between(3_000, 15_000), () => {
    world.note(node.label, 'is not late any more');
    node.lagMs = 0;
  });
};

const join: Fault = world => {
  if (world.live.length < 6) world.start();
  if (world.time.random.chance(0.3)) world.start();
};

const kill: Fault = world => {
  if (world.live.length > 2) world.kill(some(world));
};

const restartMatch: Fault = world => {
  const node = some(world);
  if (node.match.thread.isDead) return;
  world.note(node.match.thread.label, 'dies');
  node.crashMatch();
};

const restartMqtt: Fault = world => {
  const node = some(world);
  const shard = world.time.random.below(node.mqtt.length);
  world.note(node.mqtt[shard]!.thread.label, 'dies');
  node.crashMqtt(shard);
};

const restartStore: Fault = world => {
  const node = some(world);
  world.note(node.store!.thread.label, 'dies');
  node.crashStore();
};

/** Replaces a node by a new one, which the others notice late. */
const replace: Fault = world => {
  world.noticeMsMax = 2_500;
  kill(world);
  join(world);
};

interface InterestScenario {
  readonly name: string;
  readonly about: string;
  readonly faults: readonly Fault[];
  /** The longest time until a client subscribes again to a topic that was unsubscribed. */
  readonly awayMsMax?: number;
  /**
   * The number of long filters of each mqtt thread. With few, a node sends its whole set before it receives anything.
   */
  readonly longFilters?: number;
  readonly hasWeakKeys?: boolean;
  /** If set, the subscriptions are stored ones, and ranges change their leaders or shapes about this often. */
  readonly reshapeMs?: number;
}

export const INTEREST_SCENARIOS: readonly InterestScenario[] = [
  { name: 'interest-calm', about: 'subscriptions and messages, nothing goes wrong', faults: [] },
  { name: 'interest-freezes', about: 'nodes pause for up to 6 s', faults: [freeze] },
  {
    name: 'interest-threads',
    about: 'the threads of one node pause independently',
    faults: [freezeThread, stagger, hiccups],
  },
  { name: 'interest-cuts', about: 'cuts between nodes, one way and both', faults: [cut] },
  {
    name: 'interest-late',
    about: 'the traffic of one node is delayed for some seconds, and nodes pause',
    faults: [late, late, freeze],
  },
  {
    name: 'interest-restarts',
    about: 'nodes join and die, and threads restart',
    faults: [join, kill, restartMatch, restartMqtt],
  },
  {
    name: 'interest-returns',
    about: 'clients come back up to half a minute after they left',
    faults: [freeze, hiccups],
    awayMsMax: 31_000,
  },
  {
    name: 'interest-strangers',
    about: 'match threads are replaced, and some learn of the other nodes late',
    faults: [late, restartMatch, restartMatch],
    longFilters: 10,
  },
  {
    name: 'interest-collisions',
    about: 'many filters have equal fingerprints, and threads pause and restart',
    faults: [freezeThread, join, kill, restartMatch, restartMqtt, restartMqtt],
    hasWeakKeys: true,
  },
  {
    name: 'interest-chaos',
    about: 'all faults at once',
    faults: [freeze, freezeThread, stagger, hiccups, cut, late, join, kill, restartMatch, restartMqtt],
  },
  {
    name: 'interest-leaders',
    about: 'ranges of stored sessions split, merge and lose their leaders, and threads pause',
    faults: [freeze, freezeThread, hiccups, late, restartStore],
    longFilters: 0,
    reshapeMs: 400,
  },
  {
    name: 'interest-range-starts',
    about: 'nodes and match threads start and die while ranges change',
    faults: [replace, replace, restartMatch],
    longFilters: 0,
    reshapeMs: 100,
  },
  {
    name: 'interest-range-chaos',
    about: 'all faults at once, with stored sessions',
    faults: [freeze, freezeThread, stagger, cut, late, join, kill, restartMatch, restartMqtt, restartStore],
    longFilters: 2,
    reshapeMs: 600,
  },
];

/**
 * Plays one topic: it is routed before it has subscribers, and is then subscribed to, published to,
 * unsubscribed and subscribed again.
 */
class Topic {
  private readonly world: InterestWorld;
  private readonly name: string;
  private readonly awayMsMax: number;

  constructor(world: InterestWorld, name: string, awayMsMax: number) {
    this.world = world;
    this.name = name;
    this.awayMsMax = awayMsMax;
  }

  begin(): void {
    const { time } = this.world;
    const { random } = time;
    for (let n = random.below(4); n > 0; n--) publishSoon(this.world, this.name, 0);
    time.after(random.between(5, 60), () => this.subscribe(1 + random.below(2)));
  }

  private subscribe(times: number): void {
    const { time } = this.world;
    const node = serving(this.world);
    if (node === undefined) return;
    this.subscribeAt(node, time.random.pick(node.mqtt), times);
    // Another client may subscribe to the same filter while it is being announced.
    if (time.random.chance(0.2))
      time.after(time.random.between(0, 3), () => this.subscribeAt(node, time.random.pick(node.mqtt), 1));
  }

  private subscribeAt(node: SimNode, mqtt: SimMqtt, times: number): void {
    const { world, name } = this;
    const { time } = world;
    const { random } = time;
    const askedMs = time.nowMs;
    mqtt.thread.run('socket', () =>
      mqtt.subscribe(name, () => {
        const subscribed = {
          node,
          mqtt,
          filter: name,
          askedMs,
          ackedMs: time.nowMs,
          laggards: world.laggards(askedMs),
          endedMs: Infinity,
        };
        world.acked(subscribed);
        for (const delayMs of [0.01, 0.5, 3, 30, 300, 1200, 2500, 5000])
          publishSoon(world, name, random.between(delayMs / 2, delayMs));
        time.after(random.between(10, 8_000), () => {
          world.ended(subscribed);
          mqtt.thread.run('socket', () => mqtt.unsubscribe(name));
          if (times > 1) time.after(random.between(1, this.awayMsMax), () => this.subscribe(times - 1));
        });
      }),
    );
  }
}

/** Plays a topic with one or two stored subscriptions, which get messages for as long as they last. */
function playStored(world: InterestWorld, name: string): void {
  const { time, ranges } = world;
  const { random } = time;
  const subscribe = () =>
    ranges!.subscribe(name, subscription => {
      const lastsMs = random.between(10, 12_000);
      for (const delayMs of [0.01, 0.5, 3, 30, 300, 1200])
        publishSoon(world, name, random.between(delayMs / 2, delayMs));
      for (let n = 0; n < 12; n++) publishSoon(world, name, random.between(0, lastsMs));
      if (random.chance(0.9)) time.after(lastsMs, () => ranges!.unsubscribe(subscription));
    });
  for (let n = random.below(4); n > 0; n--) publishSoon(world, name, 0);
  for (let n = 1 + random.below(2); n > 0; n--) time.after(random.between(5, 20), subscribe);
}

/** Sends messages for the latest subscriptions to the match threads that have just started, until `untilMs`. */
function probeNewcomers(world: InterestWorld, untilMs: number, probedMs = new Map<SimNode, number>()): void {
  const { time, ranges } = world;
  if (time.nowMs >= untilMs) return;
  for (const node of world.live) {
    if (time.nowMs > node.beganMs + 3_000 || !node.match.service.interest!.isOpen) continue;
    if (time.nowMs < (probedMs.get(node) ?? 0) + 100) continue;
    probedMs.set(node, time.nowMs);
    const mqtt = time.random.pick(node.mqtt);
    for (const { filter: topic } of [...ranges!.committed].slice(-40))
      mqtt.thread.run('socket', () => mqtt.publish({ topic, sentMs: time.nowMs, readMs: time.nowMs }));
  }
  time.after(1, () => probeNewcomers(world, untilMs, probedMs));
}

/** Changes the leaders and shapes of the ranges until `untilMs`. */
function reshape(world: InterestWorld, everyMs: number, untilMs: number): void {
  const { time, ranges } = world;
  if (time.nowMs >= untilMs) return;
  ranges![time.random.pick(['changeLeader', 'changeLeader', 'split', 'merge'] as const)]();
  time.after(time.random.between(0, 2 * everyMs), () => reshape(world, everyMs, untilMs));
}

function publishSoon(world: InterestWorld, topic: string, afterMs: number): void {
  const { time } = world;
  time.after(afterMs, () => {
    const node = serving(world);
    if (node === undefined) return;
    const mqtt = time.random.pick(node.mqtt);
    const published = { topic, sentMs: time.nowMs, readMs: time.nowMs };
    time.after(0.05, () => mqtt.thread.run('socket', () => mqtt.publish(published)));
  });
}

export interface InterestSettings {
  readonly seed: number;
  readonly nodes?: number;
  /** The simulated duration, without the time that clients stay away. */
  readonly forMs?: number;
}

const FOR_MS = 30_000;
const EVERY_MS = 40;
const AWAY_MS_MAX = 2_000;
/** After this long without new faults or clients, all nodes know exactly which ranges want which topics. */
const CALM_MS = 30_000;

export function playInterest(
  { faults, awayMsMax = AWAY_MS_MAX, longFilters, hasWeakKeys = false, reshapeMs }: InterestScenario,
  { seed, nodes, forMs = FOR_MS }: InterestSettings,
  follow?: (line: string) => void,
): Outcome {
  const world = new InterestWorld(seed, longFilters, reshapeMs !== undefined);
  world.hasWeakKeys = hasWeakKeys;
  const { time } = world;
  time.trace.follow = follow;
  const { random } = time;
  return played(time, (): readonly Figure[] => {
    for (let n = nodes ?? 3 + random.below(2); n > 0; n--)
      time.after(random.between(0, 300), () => world.start());
    let topics = 0;
    // The number of topics is the same however long clients stay away.
    const lastsMs = forMs + awayMsMax;
    const everyMs = (EVERY_MS * lastsMs) / (forMs + AWAY_MS_MAX);
    const clients = () => {
      if (time.nowMs > lastsMs) return;
      if (reshapeMs === undefined) new Topic(world, `t/${topics++}/a/b/c/d/e`, awayMsMax).begin();
      else playStored(world, `t/${topics++}`);
      time.after(random.between(0, 2 * everyMs), clients);
    };
    time.after(2_000, clients);
    const trouble = () => {
      if (time.nowMs > lastsMs) return;
      random.pick(faults)(world);
      time.after(random.between(200, 3_000), trouble);
    };
    if (faults.length > 0) time.after(2_500, trouble);
    if (reshapeMs !== undefined) {
      time.after(1_000, () => reshape(world, reshapeMs, lastsMs));
      time.after(2_000, () => probeNewcomers(world, lastsMs));
    }
    time.run(lastsMs + (reshapeMs === undefined ? 0 : CALM_MS));
    world.ranges?.checkExact();
    return [
      { what: 'checked', text: `${world.checked}` },
      { what: 'excused', text: `${world.excused}` },
      { what: 'longest SUBACK', text: `${world.longestAckMs.toFixed(0)} ms` },
    ];
  });
}
