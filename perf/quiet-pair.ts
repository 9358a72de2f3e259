/** A publisher and a subscriber that exchange 100 small messages a second at QoS 1, beside another load. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from './stored.js';

const INTERVAL_MS = 10;
const TOPIC = 'quiet';

/** Reads the clock that the load generator uses too. */
const monotonicMs = () => Number(process.hrtime.bigint()) / 1e6;

export interface Trip {
  readonly sentMs: number;
  readonly latencyMs: number;
}

/** Runs `load` beside the pair. It rejects if the pair is disconnected or a message does not arrive. */
export async function besideQuietPair<T>(
  ports: readonly number[],
  isClean: boolean,
  load: () => Promise<T>,
): Promise<{ result: T; trips: Trip[] }> {
  const trips: Trip[] = [];
  const publisher = new Client(ports[0]!, 'quiet-publisher', true);
  const subscriber = new Client(ports.at(-1)!, 'quiet-subscriber', isClean, payload => {
    const sentMs = Number(String(payload));
    trips.push({ sentMs, latencyMs: monotonicMs() - sentMs });
  });
  try {
    subscriber.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: TOPIC, qos: 1 }] });
    await Promise.all([publisher.atMost(0), subscriber.atMost(0)]);
    let isLoaded = true;
    const send = async () => {
      for (let at = 0; isLoaded; at++) {
        subscriber.expectMessage();
        publisher.send({
          cmd: 'publish',
          topic: TOPIC,
          payload: String(monotonicMs()),
          qos: 1,
          messageId: 1 + (at % 65_535),
          retain: false,
          dup: false,
        });
        await sleep(INTERVAL_MS);
      }
    };
    const [result] = await Promise.all([load().finally(() => (isLoaded = false)), send()]);
    await Promise.all([publisher.atMost(0), subscriber.atMost(0)]);
    return { result, trips };
  } finally {
    publisher.end();
    subscriber.end();
  }
}
