/** Describes a scene, which is a deployment with its clients, and draws scenes from the seed. */
import type { Settings } from '../../../e2e/broker.js';
import { randomFor, sized } from '../../../seed.js';
import type { SeededRandom } from '../../../sim/random.js';

export interface Publisher {
  readonly version: 4 | 5;
  readonly keepalive: number;
  readonly qos: 0 | 1 | 2;
  readonly count: number;
  readonly bytes: number;
  /** The size of the first message. */
  readonly firstBytes: number;
  /** The messages are spread over this time. */
  readonly seconds: number;
  /** True if it sends a job to its tenant's queue before its messages. */
  readonly sendsJob: boolean;
  /** It leaves as soon as it has its acknowledgements. One that `closes` sends no DISCONNECT. */
  readonly ending: 'stays' | 'disconnects' | 'closes';
}

export interface Receiver {
  readonly version: 4 | 5;
  readonly qos: 1 | 2;
  readonly isPersistent: boolean;
  /** Its behaviour during the load. A slow one acknowledges ten messages a second, and a stalled one none. */
  readonly habit: 'prompt' | 'slow' | 'stalled' | 'away';
}

export interface Tenant {
  readonly name: string;
  readonly quotas: Readonly<Record<string, number>>;
  readonly limits: Readonly<Record<string, number>>;
  /** A queue with `whenFull: wait`. It is full when the load begins, and gets its worker after this time. */
  readonly queue?: { readonly messagesMax: number; readonly fullSeconds: number } | undefined;
  readonly publishers: readonly Publisher[];
  readonly receivers: readonly Receiver[];
}

/** A device has a will, is silent except for its pings, and gets one command at the end. */
export interface Device {
  readonly version: 4 | 5;
  readonly keepalive: number;
  /** An id that is `random` differs in each connection. */
  readonly id: 'fixed' | 'random' | 'assigned';
  readonly isPersistent: boolean;
  readonly retainsWill: boolean;
  /** True if it fails after the load. All others reconnect at once when their node ends. */
  readonly dies: boolean;
}

/**
 * Several panels have their retained wills on this topic. They act one after another, so only one outcome is
 * right.
 */
export interface SharedTopic {
  readonly name: string;
  readonly version: 4 | 5;
  readonly qos: 1 | 2;
  readonly isPersistent: boolean;
  /** A panel connects for its act if necessary. A command is retained, and a note is not. */
  readonly acts: readonly (readonly [panel: number, act: (typeof ACTS)[number]])[];
}

export interface Container {
  readonly limitMib: number;
  /** Once the node has started, a neighbour takes all memory but this. */
  readonly freeMib: number;
}

export interface Scene {
  readonly nodes: 1 | 3;
  /** The fate of the last node after the load. A killed node is started again. */
  readonly stop: 'none' | 'stop' | 'restart' | 'kill';
  readonly settings: Settings;
  readonly container: Container | undefined;
  /** True if the devices connect through a middlebox that forgets idle connections. */
  readonly hasMiddlebox: boolean;
  readonly tenants: readonly Tenant[];
  readonly devices: readonly Device[];
  readonly sharedTopics: readonly SharedTopic[];
}

export const BUDGET = 'limits.connectedQueuesBytesMax';
/** An upper bound of the bytes that a queue counts for a message beside its payload. */
export const OVERHEAD_BYTES = 100;
/** Scenes take these subjects in turn, because one would hide another: a refused client meets no quota. */
export const SUBJECTS = ['cluster', 'tenants', 'container', 'budget'] as const;
type Subject = (typeof SUBJECTS)[number];

const ACTS = ['command', 'command', 'note', 'die', 'leave'] as const;
const VERSIONS = [4, 5] as const;
/** The main constraints of a scene's tenants. Rates come in many kinds, and cost little to play. */
const CONSTRAINTS = ['rate', 'length', 'queue', 'queue', 'quota', 'rate', 'rate', 'rate', 'rate'] as const;
type Constraint = (typeof CONSTRAINTS)[number];

const times = <T>(count: number, draw: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => draw(at));

export function drawScene(index: number): Scene {
  const random = randomFor(`scene ${index}`);
  const subject = SUBJECTS[index % SUBJECTS.length];
  const isCluster = subject === 'cluster';
  const settings = drawSettings(random, subject, index >= SUBJECTS.length);
  // A stop and a middlebox each make the scene a minute longer.
  const isLong = () => subject === 'tenants' || random.chance(sized(0, 0.5));
  const loneStop = isLong() ? random.pick(['restart', 'kill'] as const) : 'none';
  const constraints = subject === 'tenants' ? CONSTRAINTS : CONSTRAINTS.slice(0, sized(isCluster ? 0 : 2, 5));
  return {
    nodes: isCluster ? 3 : 1,
    stop: isCluster ? random.pick(['stop', 'restart'] as const) : loneStop,
    settings,
    container:
      subject === 'container'
        ? { limitMib: random.pick([1024, 2048]), freeMib: random.pick([40, 50]) }
        : undefined,
    hasMiddlebox: isLong(),
    // All tenants share a budget, so the timing would decide which of several gets it.
    tenants:
      subject === 'budget'
        ? [drawBurst(random, Number(settings[BUDGET]))]
        : constraints.map((constraint, at) => drawTenant(random, `${constraint}${at}`, constraint)),
    devices: times(16, () => drawDevice(random)),
    sharedTopics: times(6, at => drawSharedTopic(random, `shared/${at}`)),
  };
}

function drawSettings(random: SeededRandom, subject: Subject, isLaterRound: boolean): Settings {
  const sometimes = (settings: Settings): Settings => (random.chance(0.2) ? settings : {});
  const queues =
    subject === 'budget'
      ? { [BUDGET]: random.pick([200_000, 400_000]), 'limits.queueMessagesMax': random.pick([10, 20]) }
      : sometimes({
          'limits.queueMessagesMax': 2000,
          'limits.queueDropPolicy': random.pick(['newest', 'oldest']),
        });
  const threads = subject === 'cluster' ? 1 : random.pick([1, 2]);
  const wills = sometimes({ 'shutdown.publishWills': random.chance(0.5) });
  const inflight = sometimes({ 'limits.inflightOutboundMax': random.pick([10, 32]) });
  return {
    'threads.mqtt': threads,
    'threads.apply': 1,
    ...queues,
    ...inflight,
    // The first cluster keeps the default, because only that makes it decide which devices are dead.
    ...(subject !== 'cluster' || isLaterRound ? wills : {}),
    // The loads are too small to reach the default.
    'limits.pendingPublishBytesMax': random.pick([2 ** 18, 2 ** 20]),
  };
}

/** Draws a tenant that has the constraint `main`, and perhaps others. */
function drawTenant(random: SeededRandom, name: string, main: Constraint): Tenant {
  const has = (constraint: Constraint) => constraint === main || random.chance(sized(0.03, 0.1));
  const hasQuota = has('quota');
  // The first receiver is clean, so that it is there for QoS 0. A quota is mostly left to one session.
  const receivers = times(random.pick([1, 1, 2, 3]), at =>
    drawReceiver(random, at > 0 && random.chance(hasQuota ? 0.3 : 0.8)),
  );
  const publishers = times(random.pick([1, 2]), () => random.pick([drawSensor, drawCamera])(random));
  const quotas: Record<string, number> = {};
  const limits: Record<string, number> = {};
  let queue: Tenant['queue'];
  if (hasQuota) {
    // The quota holds several times what a queue always holds, so that the queues must grow to use it.
    const [bytes, entries] = [random.pick([500, 1000]), 6000];
    receivers[0] = { ...receivers[0], isPersistent: true, habit: random.chance(0.75) ? 'away' : 'stalled' };
    const sessions = receivers.filter(({ isPersistent }) => isPersistent).length;
    quotas.queuedBytesMax = sessions * entries * (bytes + OVERHEAD_BYTES);
    publishers.push(drawFeed(random, entries * random.pick([0.3, 0.85, 0.85, 1.2]), bytes, 8));
  }
  if (has('queue')) {
    queue = { messagesMax: random.pick([1, 5, 20]), fullSeconds: random.pick([4, 6, 12]) };
    publishers.push(drawGateway(random));
  }
  if (has('length')) limits.queueMessagesMax = random.pick([50, 200, 1000]);
  if (has('rate')) {
    const seconds = random.pick([4, 11, 12, 13]);
    const [unit, amountOf] = random.chance(0.75) ? ['Bytes', bytesOf] : ['Messages', countOf];
    const rates = publishers.map(publisher => Math.ceil(amountOf(publisher) / seconds));
    if (random.chance(0.5)) limits[`client${unit}PerSecondMax`] = Math.max(...rates);
    else quotas[`${unit.toLowerCase()}InPerSecondMax`] = sum(rates);
  }
  // The quota just holds all connections of the scene, because the timing decides when a closed one stops counting. A queue
  // adds its own session, its worker, and the client that fills it.
  const connections = publishers.length + receivers.length + receivers.filter(returnsLater).length;
  if (random.chance(0.25)) quotas.connectionsMax = connections + (queue ? 3 : 0);
  return { name, quotas, limits, queue, publishers, receivers };
}

/** Draws a tenant whose receivers each get a short burst that takes a part of the budget. */
function drawBurst(random: SeededRandom, budgetBytes: number): Tenant {
  const bytes = random.pick([1000, 2000]);
  const count = (budgetBytes * random.pick([0.6, 0.85])) / (bytes + OVERHEAD_BYTES);
  const receivers = times(4, at => {
    const receiver = drawReceiver(random, true);
    return at === 0 ? receiver : { ...receiver, habit: 'slow' as const };
  });
  return {
    name: 'burst',
    quotas: {},
    limits: {},
    publishers: [drawFeed(random, count, bytes, 1.2)],
    receivers,
  };
}

function drawSensor(random: SeededRandom): Publisher {
  const bytes = random.pick([8, 100]);
  return {
    version: random.pick(VERSIONS),
    keepalive: random.pick([0, 10, 10, 600]),
    qos: random.pick([0, 1, 2]),
    count: random.pick([20, 100, 300]),
    bytes,
    firstBytes: bytes,
    seconds: random.pick([0, 1]),
    sendsJob: false,
    ending: random.pick(['stays', 'disconnects', 'disconnects', 'closes']),
  };
}

function drawCamera(random: SeededRandom): Publisher {
  const firstBytes = random.pick([60_000, 120_000]);
  const keepalive = random.pick([10, 10, 10, 600]);
  return { ...drawSensor(random), keepalive, qos: random.pick([0, 0, 1]), count: 30, firstBytes };
}

/** All QoS 0 messages of a tenant fit into `limits.connectionBufferBytesMax`, so a late read loses none. */
function drawGateway(random: SeededRandom): Publisher {
  return {
    ...drawSensor(random),
    keepalive: random.pick([0, 10, 600, 600]),
    qos: random.pick([0, 0, 0, 1]),
    count: random.pick([700, 700, 700, 100]),
    bytes: 1000,
    firstBytes: 1000,
    seconds: 3,
    sendsJob: true,
  };
}

function drawFeed(random: SeededRandom, count: number, bytes: number, seconds: number): Publisher {
  const load = { count: Math.floor(count), bytes, firstBytes: bytes, seconds };
  return { ...drawSensor(random), keepalive: 600, qos: 1, ...load };
}

function drawReceiver(random: SeededRandom, isPersistent: boolean): Receiver {
  const habit = random.pick(['prompt', 'prompt', 'slow', 'stalled'] as const);
  return {
    version: random.pick(VERSIONS),
    qos: random.pick([1, 2]),
    isPersistent,
    habit: isPersistent && random.chance(0.4) ? 'away' : habit,
  };
}

function drawDevice(random: SeededRandom): Device {
  const id = random.pick(['fixed', 'fixed', 'random', 'assigned', 'assigned'] as const);
  return {
    version: random.pick(VERSIONS),
    keepalive: random.pick([0, 60, 1200]),
    id,
    isPersistent: id === 'fixed' && random.chance(0.5),
    retainsWill: random.chance(0.2),
    dies: random.chance(0.25),
  };
}

function drawSharedTopic(random: SeededRandom, name: string): SharedTopic {
  const draw = (countMax: number) =>
    times(random.below(countMax + 1), () => [random.below(3), random.pick(ACTS)] as const);
  return {
    name,
    version: random.pick(VERSIONS),
    qos: random.pick([1, 2]),
    isPersistent: random.chance(0.5),
    acts: [[0, 'command'], [1, 'command'], ...draw(3), [random.pick([0, 0, 1]), 'die'], ...draw(1)],
  };
}

/** Returns whether the receiver takes its stored messages only after the stop. */
export function returnsLater({ isPersistent, habit }: Receiver): boolean {
  return isPersistent && (habit === 'away' || habit === 'stalled');
}

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}

export function countOf({ count }: Publisher): number {
  return count;
}

export function bytesOf({ count, bytes, firstBytes }: Publisher): number {
  return firstBytes + (count - 1) * bytes + count * OVERHEAD_BYTES;
}
