/** Draws shapes of load from a seed, as arguments of the load generator. */
import { hash } from 'node:crypto';
import type { Session, Transport } from '../scenarios.js';

/** With fewer messages in flight, a broker that flushes them to disk only waits for the disk. */
const FLUSHED_IN_FLIGHT_MIN = 200;
/** These bound the deliveries that are under way, so that no broker's queues overflow. */
const DELIVERIES_IN_FLIGHT_MAX = 20_000;
const BYTES_IN_FLIGHT_MAX = 16 * 2 ** 20;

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
function drawOnce(choose: Choices, sessions: Session): string | undefined {
  const isStored = sessions === 'persistent';
  const { scenario, publishers, subscribers, receivers } = drawClients(choose);
  const qos = choose.oneOf(isStored ? 1 : 0, 1, 1, 2);
  const window = choose.between(1, 128);
  const payload = choose.between(30, 3_000);
  const hasTopics = (scenario === 'fan-in' || scenario === 'shared') && choose.chance(0.4);
  const retains = choose.chance(0.15);
  const hasStoredPublishers = choose.chance(0.2);
  const transport = choose.oneOf<Transport>('tcp', 'tcp', 'tcp', 'tls', 'ws');
  const inFlight = publishers * window;
  const isFlushed = isStored || (retains && qos > 0) || (hasStoredPublishers && qos === 2);
  if (isFlushed && inFlight < FLUSHED_IN_FLIGHT_MIN) return undefined;
  if (inFlight * receivers > Math.min(DELIVERIES_IN_FLIGHT_MAX, BYTES_IN_FLIGHT_MAX / payload))
    return undefined;
  return [
    `${scenario} -P ${publishers} -S ${subscribers} --qos ${qos} --window ${window} --payload ${payload}`,
    ...(qos > 0 ? ['--window-by both'] : []),
    ...(hasTopics ? [`--topics-each ${choose.between(2, Math.min(1_000, 100_000 / publishers))}`] : []),
    ...drawVersion(choose, !hasTopics),
    ...(retains ? ['--retain'] : []),
    ...(hasStoredPublishers ? ['--persistent-publishers'] : []),
    ...(isStored ? ['--persistent-subscribers'] : []),
    ...(transport === 'tcp' ? [] : [`--${transport}`]),
  ].join(' ');
}

/** Returns the shape at `index` of a seed, for subscribers with these sessions. */
export function drawLoad(seed: string, index: number, sessions: Session): string {
  const choose = new Choices(`${seed}/${index}/${sessions}`);
  for (;;) {
    const load = drawOnce(choose, sessions);
    if (load !== undefined) return load;
  }
}
