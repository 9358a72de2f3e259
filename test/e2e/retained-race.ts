import { sleep, type TestClient, unique } from './client/client.js';

/** The end: no message is on its way any more, on a busy machine either. */
const BEHIND_MS = 10_000;
/** The new value comes within so long of the subscription: before, during or after it. */
const SPREAD_MS = 20;

const isBehind = (seen: readonly string[]) => !(seen.at(-1) ?? '').startsWith('new');

/** What subscribers had of the topics on which they ended with another value than the last one, in words. */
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
  for (let trial = 0; trial < trials; trial++) {
    const writer = writers[trial % writers.length]!;
    const topic = unique('race/');
    const had = readers.map((): string[] => []);
    byTopic.set(topic, had);
    writer.post(topic, 'old', { retain: true, qos });
    await sleep(4);
    for (const reader of readers)
      reader.send({
        cmd: 'subscribe',
        messageId: reader.nextId(),
        subscriptions: [{ topic, qos, nl: false, rap: false, rh: 0 }],
      });
    const untilMs = performance.now() + SPREAD_MS * ((trial % 50) / 50) ** 3;
    while (performance.now() < untilMs);
    writer.post(topic, 'new', { retain: true, qos });
    const lastMs = performance.now() + BEHIND_MS;
    while (had.some(isBehind) && performance.now() < lastMs) await sleep(2);
  }
  // The old one may still be on its way when the new one has come.
  await sleep(100);
  return [...byTopic.values()]
    .flat()
    .filter(isBehind)
    .map(seen => seen.join(', ') || 'nothing');
}
