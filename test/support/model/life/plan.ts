/** Draws a plan: the nodes, the clients, and the steps of the operator. A plan is plain data. */
import type { QoS } from 'mqtt-packet';
import type { Version } from '../../e2e/client/client.js';
import type { SeededRandom } from '../../sim/random.js';

export const TOPOLOGIES = ['one-store', 'several-stores', 'cluster'] as const;
export type Topology = (typeof TOPOLOGIES)[number];

export const ACTIONS = [
  'restore',
  'import',
  'salvage',
  'move',
  'reload',
  'quotas',
  'stop',
  'drain',
  'kill',
  'stall',
  'outage',
  'upgrade',
  'go-back',
  'define',
] as const;
export type Action = (typeof ACTIONS)[number];

/** This tenant's queues are so short that they overflow in each step. The other tenants lose no stored message. */
export const SMALL_TENANT = 'small';
/** All tenants use the same client ids and topics. */
export const TENANTS = ['default', 'acme', SMALL_TENANT] as const;
export type Tenant = (typeof TENANTS)[number];

export interface Profile {
  readonly tenant: Tenant;
  readonly id: string;
  readonly version: Version;
  readonly isPersistent: boolean;
  /** The QoS of the client's messages, or of its subscriptions. */
  readonly qos: QoS;
  /** The node to which the client connects while that node serves. */
  readonly node: number;
  readonly hasAssignedId?: boolean;
}

export interface PublisherProfile extends Profile {
  /** A `brief` publisher makes a connection for each message, and sends DISCONNECT without waiting for an answer. */
  readonly habit: 'steady' | 'roaming' | 'brief';
  readonly retains: boolean;
}

export interface SubscriberProfile extends Profile {
  /** A `sleeping` subscriber is away during each step, so that the action meets a stored queue. */
  readonly habit: 'steady' | 'roaming' | 'sleeping';
}

export interface DeviceProfile extends Profile {
  readonly willQos: QoS;
  readonly willDelaySeconds: number;
}

/** Several panels have their wills, their commands and their unretained messages on one topic. */
export interface PanelProfile extends DeviceProfile {
  readonly topic: string;
  readonly will: 'retained' | 'unretained' | 'none';
}

export interface Step {
  readonly action: Action;
  /** The node that the action concerns, or through which the operator works. */
  readonly node: number;
  /** The action begins this long after the fleet's storm, or before it if the number is negative. */
  readonly offsetMs: number;
  /** Each flush takes this much longer during the first seconds. */
  readonly flushMs: number;
  readonly messagesPerSecond: number;
  /** All devices connect again, either after closing their connections or while these are still open. */
  readonly storm: 'none' | 'reconnect' | 'takeover';
  readonly stormMs: number;
  /** Each device retains this many readings at once, which fills the stores' queues. */
  readonly readings: number;
  /** This share of the devices does not return before the next step. */
  readonly absentShare: number;
  /** The step lasts until the wills that wait for a minute have come. */
  readonly awaitsWills: boolean;
  /** A node runs the previous release, or the cluster still has that release's formats. */
  readonly hasOldRelease: boolean;
}

export interface Plan {
  readonly topology: Topology;
  readonly nodes: readonly { readonly mqtt: number; readonly stores: number }[];
  readonly stopTimeoutMs: number;
  readonly queuesQos0: boolean;
  /** `wills.deviceTopics` names the topics of the devices. It never names those of the panels. */
  readonly namesStatusTopics: boolean;
  readonly publishers: readonly PublisherProfile[];
  readonly subscribers: readonly SubscriberProfile[];
  readonly devices: readonly DeviceProfile[];
  readonly panels: readonly PanelProfile[];
  readonly steps: readonly Step[];
}

export interface Scope {
  readonly topology: Topology;
  readonly actions: readonly Action[];
  readonly devices: number;
  /** The chance that a step awaits the wills that wait for a minute. */
  readonly waitChance: number;
}

const QOS: readonly QoS[] = [0, 1, 2];
const VERSIONS: readonly Version[] = [3, 4, 5, 5];
const DEVICES_PER_SHARED_TOPIC = 30;
const NEED_CLUSTER: readonly Action[] = ['drain', 'outage'];

export function drawPlan(random: SeededRandom, scope: Scope): Plan {
  const { topology } = scope;
  const nodes = {
    'one-store': [{ mqtt: random.pick([1, 2]), stores: 1 }],
    'several-stores': [{ mqtt: random.pick([3, 5]), stores: 2 }],
    cluster: [1, 1, 2].map(most => ({ mqtt: 1 + random.below(most), stores: 1 + random.below(most) })),
  }[topology];
  return {
    topology,
    nodes,
    stopTimeoutMs: random.pick([4000, 10_000]),
    ...drawClients(random.fork('clients'), nodes.length, scope.devices),
    steps: drawOrder(random, scope).map(action => drawStep(random, action, nodes.length, scope.waitChance)),
    panels: drawPanels(random.fork('panels'), nodes.length, scope.devices),
    queuesQos0: random.chance(0.5),
    namesStatusTopics: random.chance(0.25),
  };
}

/** Shuffles the actions. An upgrade comes first, and is repeated after going back. */
function drawOrder(random: SeededRandom, { topology, actions }: Scope): Action[] {
  const order: Action[] = random
    .sample(actions, actions.length)
    .filter(action => action !== 'upgrade' && action !== 'go-back')
    .filter(action => topology === 'cluster' || !NEED_CLUSTER.includes(action));
  // Definitions are made early, so that they meet the other actions.
  order.sort((one, other) => Number(other === 'define') - Number(one === 'define'));
  // Only a cluster can postpone the switch of its formats. It keeps today's promises only after that, so it goes back at once.
  if (actions.includes('go-back') && topology === 'cluster') order.unshift('go-back', 'upgrade');
  return actions.includes('upgrade') || actions.includes('go-back') ? ['upgrade', ...order] : order;
}

function drawStep(random: SeededRandom, action: Action, nodes: number, waitChance: number): Step {
  const step: Step = {
    action,
    node: random.below(nodes),
    offsetMs: random.pick([-200, 100, 700]),
    flushMs: random.pick([0, 20, 200, 300]),
    messagesPerSecond: random.pick([150, 600]),
    storm: random.pick(['none', 'reconnect', 'reconnect', 'takeover', 'takeover']),
    stormMs: random.pick([0, 1000]),
    readings: random.pick([0, 3]),
    absentShare: random.pick([0.05, 0.3]),
    awaitsWills: random.chance(waitChance),
    hasOldRelease: action === 'upgrade' || action === 'go-back',
  };
  // The previous release has known faults under overload.
  const light = { flushMs: 0, messagesPerSecond: 100, storm: 'none', readings: 0, absentShare: 0 } as const;
  return step.hasOldRelease ? { ...step, ...light } : step;
}

function drawClients(random: SeededRandom, nodes: number, deviceCount: number) {
  const publishers: PublisherProfile[] = [];
  const subscribers: SubscriberProfile[] = [];
  const devices: DeviceProfile[] = [];
  for (const tenant of TENANTS) {
    const isSmall = tenant === SMALL_TENANT;
    const profile = (role: string, at: number): Profile => ({
      tenant,
      // The first letter spreads the sessions over the ranges.
      id: `${'acex'[at % 4]}-${role}-${at}`,
      version: random.pick(VERSIONS),
      isPersistent: random.chance(0.5),
      qos: random.pick(QOS),
      node: at % nodes,
    });
    for (const [at, fixed] of (isSmall ? SMALL_PUBLISHERS : PUBLISHERS).entries())
      publishers.push({ ...profile('pub', at), habit: 'steady', retains: random.chance(0.3), ...fixed });
    for (const [at, fixed] of (isSmall ? SMALL_SUBSCRIBERS : SUBSCRIBERS).entries())
      subscribers.push({ ...profile('sub', at), habit: 'steady', ...fixed });
    for (let at = 0; at < (isSmall ? 10 : deviceCount / 2); at++) {
      const drawn = profile('dev', at);
      const mayOmitId = drawn.version === 5 || (drawn.version === 4 && !drawn.isPersistent);
      devices.push({
        ...drawn,
        hasAssignedId: mayOmitId && random.chance(0.4),
        willQos: random.pick(QOS),
        willDelaySeconds: drawn.version === 5 && random.chance(0.3) ? 1 : 0,
      });
    }
  }
  return { publishers, subscribers, devices };
}

function drawPanels(random: SeededRandom, nodes: number, deviceCount: number): PanelProfile[] {
  const panels: PanelProfile[] = [];
  for (let at = 0; at < deviceCount / DEVICES_PER_SHARED_TOPIC; at++) {
    const number = Math.floor(at / 2);
    const wills = ['retained', 'retained', random.pick(['retained', 'unretained', 'none'] as const)] as const;
    for (const [member, will] of wills.entries()) {
      const version = random.pick(VERSIONS);
      panels.push({
        tenant: TENANTS[at % 2]!,
        id: `${'aex'[member]}-panel-${number}`,
        version,
        isPersistent: random.chance(0.5),
        qos: random.pick(QOS),
        node: random.below(nodes),
        topic: `shared/${number}`,
        will,
        willQos: random.pick(QOS),
        willDelaySeconds: version === 5 && random.chance(0.4) ? 1 : 0,
      });
    }
  }
  return panels;
}

// Each guarantee needs a client to which it applies, so these properties are fixed. All others are drawn.
const PUBLISHERS: readonly Partial<PublisherProfile>[] = [
  { version: 3, qos: 1 },
  { version: 4, qos: 1 },
  { version: 4, qos: 1 },
  { version: 5, qos: 1 },
  { qos: 0 },
  { qos: 2 },
  { habit: 'roaming', qos: 2, isPersistent: true },
  { habit: 'roaming' },
  { habit: 'brief', qos: 0, isPersistent: false, retains: true },
  { habit: 'brief' },
];
const SUBSCRIBERS: readonly Partial<SubscriberProfile>[] = [
  { isPersistent: false },
  { isPersistent: false },
  {},
  { isPersistent: true, qos: 1 },
  { habit: 'sleeping', isPersistent: true, qos: 2, version: 5 },
  { habit: 'roaming' },
];
const SMALL_PUBLISHERS: readonly Partial<PublisherProfile>[] = [
  { version: 4, qos: 1, retains: false },
  { version: 5, qos: 1, retains: false },
];
const SMALL_SUBSCRIBERS: readonly Partial<SubscriberProfile>[] = [
  { habit: 'sleeping', isPersistent: true, qos: 1 },
];

export function describeFields(fields: object): string {
  const set = Object.entries(fields).filter(([, value]) => value !== false && value !== undefined);
  return set.map(([key, value]) => (value === true ? key : `${key}=${value}`)).join(' ');
}

export function describePlan(plan: Plan): string {
  const { topology, nodes, stopTimeoutMs, queuesQos0, namesStatusTopics, devices, steps } = plan;
  const threads = nodes.map(({ mqtt, stores }) => `${mqtt}+${stores}`);
  return [
    describeFields({
      topology,
      threads,
      stopTimeoutMs,
      queuesQos0,
      namesStatusTopics,
      devices: devices.length,
    }),
    ...steps.map((step, at) => `${at + 1}. ${describeFields(step)}`),
  ].join('\n');
}
