import { expect } from 'vitest';
import { sleep, type TestClient, unique } from './client/client.js';
import { eventually } from './deadline.js';

/** The new value is published up to this long after the SUBSCRIBE, so it arrives before, during or after the lookup. */
const DELAY_MS_MAX = 20;
const DELAY_STEPS = 50;

const isStale = (values: readonly string[]) => !(values.at(-1) ?? '').startsWith('new');

/**
 * Replaces a retained message while all `readers` subscribe to its topic, `trials` times. Returns the values that a
 * reader received on each topic where its last value was not the new one.
 */
export async function raceRetained(
  writers: readonly TestClient[],
  readers: readonly TestClient[],
  trials: number,
  qos: 0 | 1,
): Promise<string[]> {
  for (const writer of writers) writer.handler = () => undefined;
  const byTopic = new Map<string, string[][]>();
  for (const [at, reader] of readers.entries())
    reader.handler = packet => {
      if (packet.cmd !== 'publish') return;
      if (packet.qos === 1) reader.send({ cmd: 'puback', messageId: packet.messageId! });
      byTopic.get(packet.topic)?.[at]?.push(`${packet.payload} (${packet.retain ? 'retained' : 'live'})`);
    };
  const race = async (writer: TestClient, delayMs: number) => {
    const topic = unique('race/');
    const received = readers.map((): string[] => []);
    byTopic.set(topic, received);
    writer.post(topic, 'old', { retain: true, qos });
    await sleep(4);
    for (const reader of readers)
      reader.send({
        cmd: 'subscribe',
        messageId: reader.nextId(),
        subscriptions: [{ topic, qos, nl: false, rap: false, rh: 0 }],
      });
    const untilMs = performance.now() + delayMs;
    while (performance.now() < untilMs);
    writer.post(topic, 'new', { retain: true, qos });
    await sleep(4);
    await eventually(() => expect(received.filter(isStale), topic).toEqual([]));
  };
  const steps = Math.min(trials, DELAY_STEPS);
  for (let trial = 0; trial < trials; trial++)
    await race(writers[trial % writers.length]!, DELAY_MS_MAX * ((trial % steps) / steps) ** 3);
  // An old value could still follow the new one. This further round is the marker behind which it would have arrived.
  await race(writers[0]!, 0);
  return [...byTopic.values()]
    .flat()
    .filter(isStale)
    .map(values => values.join(', '));
}
