/** Generates a message, and the state of the client or bridge that may get it. */
import type { QoS } from 'mqtt-packet';
import type { TopicRule } from '../../../../src/common/plugin/plugin.js';
import type { SeededRandom } from '../../sim/random.js';

export interface Probe {
  readonly topic: string;
  readonly qos: QoS;
  readonly payloadBytes: number;
}

interface Common {
  readonly message: Probe;
  /** The numbers of the nodes that the receiver, the publisher and the operator use. */
  readonly nodes: readonly [number, number, number];
  /** The messages that wait for a receiver which takes none. */
  readonly backlog: number;
  readonly isOverQueueQuota: boolean;
}

export interface ClientSituation extends Common {
  readonly receiver: 'client';
  readonly state: 'reading' | 'stalled' | 'away';
  readonly version: 4 | 5;
  readonly isPersistent: boolean;
  readonly properties: { readonly maximumPacketSize?: number; readonly topicAliasMaximum?: number };
  readonly subscriptions: readonly { readonly filter: string; readonly qos: QoS; readonly id?: number }[];
  /** Another member of the client's shared groups. */
  readonly rival: 'none' | 'connected' | 'away';
  readonly rules: readonly TopicRule[];
  /** True if the rules are in force before the client subscribes. */
  readonly areRulesEarly: boolean;
  readonly limits: Readonly<Record<string, number | string>>;
  readonly isOverRate: boolean;
  readonly queuesQos0?: boolean;
  readonly tenant: 'own' | 'other' | 'suspended';
}

export interface BridgeSituation extends Common {
  readonly receiver: 'bridge';
  readonly isDown: boolean;
}

export type Situation = ClientSituation | BridgeSituation;

const QOS: readonly QoS[] = [0, 1, 1, 1, 2];
const FILTERS = ['t/a', 't/+', 't/#', '+/a', '$share/g/t/#', '$share/g/t/a', '$oshare/h/t/+'];
const PACKET_BYTES_MAX = 120;

export function generateSituation(random: SeededRandom): Situation {
  const sometimes = <T>(probability: number, value: T) => (random.chance(probability) ? value : undefined);
  // The sizes lie around the limits of a client's packets, of a queue, and of the tenant's packets.
  const [low, high] = random.pick([
    [0, 9],
    [0, 9],
    [102, 115],
    [560, 1010],
    [1985, 1995],
  ] as const);
  const common: Common = {
    message: {
      topic: random.pick(['t/a', 't/a', 't/a', 't/a', 't/b', 't/a/b/c', 't']),
      qos: random.pick(QOS),
      payloadBytes: low + random.below(high - low),
    },
    nodes: [random.below(3), random.below(3), random.below(3)],
    backlog: random.below(5),
    isOverQueueQuota: random.chance(0.12),
  };
  if (random.chance(0.2)) return { ...common, receiver: 'bridge', isDown: random.chance(0.65) };
  const state = random.pick(['reading', 'reading', 'stalled', 'stalled', 'away'] as const);
  const version = random.pick([4, 5, 5] as const);
  const rules = Array.from(
    { length: random.pick([0, 0, 1, 2]) },
    (): TopicRule => ({
      permission: random.pick(['allow', 'deny', 'deny']),
      action: 'subscribe',
      topic: random.pick(['t/a', 't/b', 't/+', 't/#']),
      ...sometimes(0.4, { qos: random.sample([0, 1, 2], 1) }),
    }),
  );
  return {
    ...common,
    receiver: 'client',
    state,
    version,
    isPersistent: state === 'away' || random.chance(0.5),
    properties: {
      ...sometimes(0.3, { maximumPacketSize: PACKET_BYTES_MAX }),
      ...sometimes(0.2, { topicAliasMaximum: 5 }),
    },
    subscriptions: random.sample(FILTERS, random.pick([1, 1, 2, 3])).map((filter, at) => ({
      filter,
      qos: random.pick(QOS),
      ...sometimes(version === 5 ? 0.3 : 0, { id: 1 + at }),
    })),
    rival: random.pick(['none', 'connected', 'away']),
    rules: random.chance(0.9) ? [...rules, { permission: 'allow', action: 'all', topic: '#' }] : rules,
    areRulesEarly: random.chance(0.3),
    limits: {
      inflightOutboundMax: 1,
      ...sometimes(0.3, { queueMessagesMax: 1 + random.below(4) }),
      ...sometimes(0.2, { queueBytesMax: 1024 }),
      ...sometimes(0.25, { queueDropPolicy: 'oldest' }),
      ...sometimes(0.1, { qosMax: 1 }),
      ...sometimes(0.1, { topicLevelsMax: 3 }),
      ...sometimes(0.2, { packetBytesMax: 2000 }),
    },
    isOverRate: random.chance(0.12),
    tenant: random.chance(0.05) ? random.pick(['other', 'suspended']) : 'own',
    queuesQos0: random.chance(0.5),
  };
}

export function generateBridge(random: SeededRandom): object {
  return {
    topics: [{ filter: '#', localPrefix: 't/', remotePrefix: 'far/', qos: random.pick([0, 1, 1, 1, 2]) }],
    version: random.pick(['5', '3.1.1']),
    queueWhileDisconnected: random.chance(0.75),
    queueMessagesMax: random.pick([2, 1000]),
    queueDropPolicy: random.pick(['newest', 'oldest']),
    packetBytesMax: random.pick([128, 700, 100_000]),
    inflightMax: random.pick([1, 100]),
    reconnectMinMs: 10,
    reconnectMaxMs: 10,
  };
}
