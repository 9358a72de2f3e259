/** Draws loads that are large in bytes, in receivers or in publishers, and that two cores still play in seconds. */
import type { Transport } from '../../e2e/client/wire.js';
import type { SeededRandom } from '../../sim/random.js';

const MB = 1_000_000;
export const MEMORY_BYTES_MAX = 384 * 2 ** 20;
export const PACKET_BYTES_MAX = 4 * 2 ** 20;

/**
 * A `slow` receiver has a Receive Maximum of 1 and pauses between messages. A `stalled` one never reads. A `late` one
 * starts when all is published: until then it is offline if its session is persistent, and stalled otherwise.
 */
export type Habit = 'fast' | 'slow' | 'stalled' | 'late';

export interface Load {
  readonly payloadBytes: number;
  readonly qos: 0 | 1 | 2;
  readonly retain: boolean;
  readonly isPersistent: boolean;
  readonly transport: Transport;
  readonly publishers: number;
  readonly receivers: number;
  /** The receivers are spread evenly over the topics, and each topic gets `messages`. */
  readonly topics: number;
  readonly messages: number;
  /** The receivers take these in turn. */
  readonly habits: readonly Habit[];
}

const HABITS: readonly (readonly Habit[])[] = [
  ['fast'],
  ['fast'],
  ['fast', 'fast', 'fast', 'fast', 'slow'],
  ['fast', 'slow', 'stalled', 'late'],
  ['fast', 'stalled', 'stalled', 'stalled'],
  ['late'],
];

/** These bound the CPU time of a load. */
const DELIVERED_BYTES: Readonly<Record<Transport, number>> = {
  tcp: 450 * MB,
  tls: 100 * MB,
  ws: 300 * MB,
  wss: 60 * MB,
};
const DELIVERIES_MAX = 8000;
const STORED_BYTES_MAX = 100 * MB;
/** The messages of one topic fit the queue of an offline session. */
const QUEUE_BYTES = 15 * MB;
const QUEUE_MESSAGES = 250;

const FIRMWARE: Load = {
  payloadBytes: MB,
  qos: 1,
  retain: false,
  isPersistent: true,
  transport: 'tcp',
  publishers: 1,
  receivers: 300,
  topics: 1,
  messages: 1,
  habits: ['fast'],
};

/** Each run also plays these loads, because few draws are as extreme. */
export const FIXED_LOADS: Readonly<Record<string, Load>> = {
  firmware: FIRMWARE,
  uploads: {
    ...FIRMWARE,
    payloadBytes: 4 * MB,
    qos: 0,
    publishers: 120,
    receivers: 8,
    topics: 8,
    messages: 15,
  },
};

export function drawLoad(random: SeededRandom, nodes: number): Load {
  const payloadBytes = Math.floor(
    random.pick([64, 4000, 60_000, 300_000, MB, MB, 4 * MB]) * random.between(0.7, 1),
  );
  const qos = random.pick([0, 1, 1, 2] as const);
  const retain = random.chance(0.25);
  const isPersistent = random.chance(0.6);
  const transport = random.pick(['tcp', 'tcp', 'tcp', 'tls', 'ws', 'wss'] as const);
  const fitting = (bytes: number) => Math.floor(bytes / payloadBytes);
  const deliveries = Math.min(DELIVERIES_MAX, fitting(DELIVERED_BYTES[transport]));
  const isStored = retain || (isPersistent && qos > 0);
  const published = fitting((isStored ? STORED_BYTES_MAX : DELIVERED_BYTES[transport]) / nodes);
  const clientsMax = transport === 'tls' || transport === 'wss' ? 100 : 1000;
  const receivers = Math.min(random.pick([8, 100, 400, 1000]), clientsMax, deliveries);
  const topics = Math.min(random.pick([1, 1, 7, receivers]), published);
  const messages = Math.floor(
    Math.min(QUEUE_MESSAGES, fitting(QUEUE_BYTES), deliveries / receivers, published / topics),
  );
  const publishers = Math.min(random.pick([1, 10, 400]), clientsMax, topics * messages);
  const habits = random.pick(HABITS);
  return {
    payloadBytes,
    qos,
    retain,
    isPersistent,
    transport,
    publishers,
    receivers,
    topics,
    messages,
    habits,
  };
}

/** Returns whether the load fits the buffers and budgets, so that a receiver which reads must get every message. */
export function isLossless({ qos, isPersistent, payloadBytes, topics, messages }: Load): boolean {
  const publishedBytes = topics * messages * payloadBytes;
  if (qos === 0) return (messages - 1) * payloadBytes <= MB / 2 && publishedBytes <= 4 * MB;
  return isPersistent || publishedBytes <= 40 * MB;
}
