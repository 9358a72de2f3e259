/** A node is killed with messages in its queue journal, and then after each write of the checkpoint. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { LmdbEngine } from '../../../src/storage/kv/io/lmdb-engine.js';
import { recordSpan, SERVICE } from '../../../src/storage/kv/keys.js';
import { entriesIn, wholeService } from '../../../src/storage/kv/kv.js';
import { RECORD } from '../../../src/storage/kv/replicated/records.js';
import { writeBreaker } from '../../support/e2e/breakage.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { HUNG_MS } from '../../support/hung.js';

const CLIENTS = Array.from({ length: 8 }, (_, at) => `client-${at}`);
/** Two of these queues fill one step of a checkpoint. They share the first and the last message, and have copies of the others. */
const TEXTS = Array.from({ length: 17 }, (_, at) => `${at}`.padEnd(10_000, '.'));
/** The first client acknowledges this many messages before the crash. */
const ACKNOWLEDGED = 5;
const WRITES_MAX = 30;

const brokers = useBrokers();
const breaker = writeBreaker({ countsFiles: false });

function ignoreKill(error: Error): void {
  if (!error.message.includes('signal SIGKILL')) throw error;
}

/** Counts the journal's records and the sessions' keys in the directory of a stopped node. */
async function countsOf({ dataDir }: Broker) {
  const engine = new LmdbEngine({ path: join(dataDir, 'data', 'ranges'), durability: 'flush' });
  const records = entriesIn(engine, recordSpan(RECORD.JOURNAL)).length;
  const keys = entriesIn(engine, wholeService(SERVICE.SESSIONS)).length;
  await engine.close();
  return { records, keys };
}

it('every acknowledged message is delivered once, after a kill at any write of a checkpoint', {
  timeout: HUNG_MS + 120_000,
}, async () => {
  const broker = new Broker({ set: { 'threads.mqtt': 1 }, env: breaker.env });
  const resume = (clientId: string) => connect(broker, { version: 5, clientId, clean: false, expiry: 3600 });
  brokers.push(broker);
  breaker.dieAfter(Number.POSITIVE_INFINITY);
  await broker.start();
  for (const clientId of CLIENTS) {
    const client = await resume(clientId);
    for (const topic of ['news', clientId]) await client.subscribe(topic, { qos: 1 });
    await client.disconnect();
  }
  const [first, publisher] = [await resume(CLIENTS[0]!), await connect(broker, { version: 5 })];
  const publish = async (text: string) => {
    for (const topic of [TEXTS[0], TEXTS.at(-1)].includes(text) ? ['news'] : CLIENTS)
      await publisher.publish(topic, text, { qos: 1 });
  };
  for (const text of TEXTS.slice(0, ACKNOWLEDGED)) await publish(text);
  await first.receiveTexts(ACKNOWLEDGED);
  // The store applies the acknowledgements before it answers a later request of the connection.
  await first.subscribe('other', { qos: 1 });
  await first.disconnect();
  for (const text of TEXTS.slice(ACKNOWLEDGED)) await publish(text);
  await broker.kill9();

  // Each process dies one write later than the last, until one dies in the checkpoint of its orderly stop. From then on,
  // each process takes that checkpoint one write further.
  let counts = await countsOf(broker);
  let interrupted = 0;
  for (let writes = 2; counts.records > 0 && writes < WRITES_MAX;) {
    breaker.dieAfter(writes);
    await broker.launch().catch(ignoreKill);
    await broker.stop();
    const before = counts;
    counts = await countsOf(broker);
    if (counts.keys === before.keys && counts.records >= before.records) writes++;
    else if (counts.records > 0) interrupted++;
  }
  expect(counts.records).toBe(0);
  expect(interrupted).toBeGreaterThan(1);

  breaker.dieAfter(Number.POSITIVE_INFINITY);
  await broker.launch();
  for (const clientId of CLIENTS) {
    const client = await resume(clientId);
    const expected = TEXTS.slice(clientId === CLIENTS[0] ? ACKNOWLEDGED : 0);
    expect(await client.receiveTexts(expected.length)).toEqual(expected);
    await client.expectNoMore();
  }
});
