/** Draws shapes of load from a seed, as arguments of the load generator. */
import { hash } from 'node:crypto';
import { SESSIONS, type Transport } from '../scenarios.js';

/** With fewer messages in flight, a broker that flushes them to disk only waits for the disk. */
const FLUSHED_IN_FLIGHT_MIN = 200;
/** Large messages keep the disk busy from this total on. */
const FLUSHED_BYTES_MIN = 2 ** 21;
const RETAINED_BYTES_MAX = 300e6;
/** These bound the deliveries that are under way, so that no broker's queues overflow. */
const DELIVERIES_IN_FLIGHT_MAX = 20_000;
const BYTES_IN_FLIGHT_MAX = 16 * 2 ** 20;

export const SUBSCRIBERS = [...SESSIONS, 'offline'] as const;

/** The kind of shapes that are drawn. */
export interface Family {
  readonly sessions: (typeof SUBSCRIBERS)[number];
  readonly payloadMax: number;
  /** True if every shape has RETAIN. */
  readonly retain: boolean;
}

/** A sequence of random choices that depends only on its name. */
class Choices {
  private count = 0;
  private readonly name: string;

  constructor(name: string) {
    this.name = name;
  }

  /** Returns a uniform number in [0, 1). */
  private next(): number {
    return hash('sha256', `${this.name}/${this.count++}`, 'buffer').readUInt32BE() / 2 ** 32;
  }

  chance(probability: number): boolean {
    return this.next() < probability;
  }

  oneOf<const Value>(...values: readonly Value[]): Value {
    return values[Math.floor(this.next() * values.length)]!;
  }

  /** Returns a whole number from `low` to `high`. Each order of magnitude is equally likely. */
  between(low: number, high: number): number {
    return Math.floor(low * ((high + 1) / low) ** this.next());
  }
}

interface Clients {
  readonly scenario: string;
  readonly publishers: number;
  readonly subscribers: number;
  /** The number of subscribers that get each message. */
  readonly receivers: number;
}

function drawClients(choose: Choices): Clients {
  const scenario = choose.oneOf('fan-in', 'fan-in', 'fan-in', 'shared', 'shared', 'pairs', 'fan-out');
  const publishers = scenario === 'fan-out' ? choose.between(1, 10) : choose.between(4, 5_000);
  if (scenario === 'pairs') return { scenario, publishers, subscribers: publishers, receivers: 1 };
  if (scenario === 'shared')
    return { scenario, publishers, subscribers: choose.between(2, 16), receivers: 1 };
  const subscribers = scenario === 'fan-in' ? choose.between(1, 5) : choose.between(5, 500);
  return { scenario, publishers, subscribers, receivers: subscribers };
}

function drawVersion(choose: Choices, hasOneTopic: boolean): string[] {
  if (choose.chance(0.4)) return [];
  return [
    '--version 5',
    ...(choose.chance(0.5) ? ['--properties'] : []),
    ...(choose.chance(0.25) ? ['--expiry'] : []),
    ...(choose.chance(0.25) ? ['--aliases'] : []),
    ...(choose.chance(0.25) && hasOneTopic ? ['--publisher-aliases'] : []),
  ];
}

/** Returns undefined if the shape has too many or too few messages in flight. */
function drawOnce(choose: Choices, { sessions, payloadMax, retain }: Family): string | undefined {
  const isStored = sessions !== 'clean';
  const { scenario, publishers, subscribers, receivers } = drawClients(choose);
  const qos = choose.oneOf(isStored ? 1 : 0, 1, 1, 2);
  const window = choose.between(1, 128);
  const payload = choose.between(30, payloadMax);
  const hasWildcard = scenario === 'fan-in' || scenario === 'shared';
  const hasTopics = hasWildcard && choose.chance(0.4);
  const retains = choose.chance(0.15) || retain;
  const hasStoredPublishers = choose.chance(0.2);
  const transport = choose.oneOf<Transport>('tcp', 'tcp', 'tcp', 'tls', 'ws');
  const inFlight = publishers * window;
  const isFlushed = isStored || (retains && qos > 0) || (hasStoredPublishers && qos === 2);
  if (isFlushed && inFlight < Math.min(FLUSHED_IN_FLIGHT_MIN, FLUSHED_BYTES_MIN / payload)) return undefined;
  if (inFlight * receivers > Math.min(DELIVERIES_IN_FLIGHT_MAX, BYTES_IN_FLIGHT_MAX / payload))
    return undefined;
  const topicsMax = Math.min(100_000, RETAINED_BYTES_MAX / payload);
  return [
    `${scenario} -P ${publishers} -S ${subscribers} --qos ${qos} --window ${window} --payload ${payload}`,
    ...(qos > 0 ? [sessions === 'offline' ? '--offline' : '--window-by both'] : []),
    ...(hasTopics ? [`--topics-each ${choose.between(2, Math.min(1_000, topicsMax / publishers))}`] : []),
    ...drawVersion(choose, !hasTopics),
    ...(retains ? ['--retain'] : []),
    ...(retains && hasWildcard && choose.chance(0.5) ? ['--suffix'] : []),
    ...(hasStoredPublishers ? ['--persistent-publishers'] : []),
    ...(isStored ? ['--persistent-subscribers'] : []),
    ...(transport === 'tcp' ? [] : [`--${transport}`]),
  ].join(' ');
}

/** Returns the shape at `index` of a seed. */
export function drawLoad(seed: string, index: number, family: Family): string {
  const choose = new Choices(`${seed}/${index}/${family.sessions}`);
  for (;;) {
    const load = drawOnce(choose, family);
    if (load !== undefined) return load;
  }
}
