/**
 * The program that people write instead of a sink: an MQTT.js subscriber with a persistent session, which writes batches with the
 * sink's own code or, for Kafka, with the library's producer and no headers.
 * MQTT.js acknowledges each message on arrival, so a crash loses those in memory. Acknowledging after the write
 * would allow one message for each round trip, because MQTT.js reads nothing meanwhile.
 */
import { randomUUID } from 'node:crypto';
import { Producer } from '@platformatic/kafka';
import mqtt from 'mqtt';
import { bridges } from '../src/broker/config/bridges.js';
import type { SinkRecord } from '../src/integrations/connector/sink-record.js';
import { STORED, type Target } from '../src/integrations/sink/io/target.js';
import { openTarget } from '../src/integrations/sink/io/targets.js';

const BATCH_MAX = 2_000;

const [port, url] = process.argv.slice(2) as [string, string];
const { sink: settings } = bridges.parse({ sink: { url, topics: [{ filter: 'plant/#' }] } });
const target = url.startsWith('kafka:')
  ? producerOf(new URL(url))
  : await openTarget({ name: 'subscriber', settings: settings!, url });
const client = await mqtt.connectAsync({ port: Number(port), clientId: 'subscriber', clean: false });
const waiting: SinkRecord[] = [];
let isWriting = false;
let stored = 0;

function producerOf({ host, pathname }: URL): Pick<Target, 'prepare'> {
  const producer = new Producer({
    clientId: 'subscriber',
    bootstrapBrokers: [host],
    acks: -1,
    autocreateTopics: true,
  });
  const messageOf = ({ topic, payload }: SinkRecord) => ({
    topic: pathname.slice(1),
    key: Buffer.from(topic),
    value: payload,
  });
  return { prepare: records => () => producer.send({ messages: records.map(messageOf) }).then(() => STORED) };
}

async function writeAll(): Promise<void> {
  isWriting = true;
  while (waiting.length > 0) {
    const batch = waiting.splice(0, BATCH_MAX);
    const outcome = await target.prepare(batch)();
    if (outcome.kind !== 'stored') throw new Error(outcome.reason);
    stored += batch.length;
    process.send!(stored);
  }
  isWriting = false;
}

client.on('message', (topic, payload, { qos, retain }) => {
  const unknown = { tenant: 'default', clientid: null, username: null, properties: {} };
  waiting.push({ id: randomUUID(), timestamp: Date.now(), topic, payload, qos, retain, ...unknown });
  if (!isWriting) void writeAll();
});
await client.subscribeAsync('plant/#', { qos: 1 });
process.send!(0);
