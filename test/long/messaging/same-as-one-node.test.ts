/** Clients change their subscriptions and their nodes while messages flow, and notice nothing of the cluster. */
import { expect, it } from 'vitest';
import {
  type ConnectOptions,
  connect,
  sleep,
  type TestClient,
  unique,
} from '../../support/e2e/client/client.js';
import { PRODUCTION_TIMING, useCluster } from '../../support/e2e/cluster-host.js';
import { until } from '../../support/e2e/deadline.js';

const ROUNDS = 6;
const BATCH = 3;
const PAUSE_MS = 100;

const hosts = useCluster({ 'threads.mqtt': 2 }, PRODUCTION_TIMING);

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at % hosts.length]!.broker, { version: 5, ...options });
}

/** Acknowledges all that a client receives, and collects the payloads. */
function collect(reader: TestClient): { payloads: string[]; answers: number } {
  const got = { payloads: [] as string[], answers: 0 };
  reader.handler = packet => {
    const { cmd, messageId } = packet;
    if (cmd === 'pubrel') reader.send({ cmd: 'pubcomp', messageId });
    else if (cmd !== 'publish') got.answers++;
    else {
      got.payloads.push(`${packet.payload}`);
      if (packet.qos > 0) reader.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId });
    }
  };
  return got;
}

function sendSubscribe(reader: TestClient, topic: string, qos: 0 | 1 | 2): void {
  reader.send({ cmd: 'subscribe', messageId: reader.nextId(), subscriptions: [{ topic, qos }] });
}

it('gives a persistent session each message once while it changes between QoS 0 and 1', async () => {
  for (let round = 0; round < ROUNDS; round++) {
    const topic = unique('flow/');
    const reader = await client(round, { clientId: unique('c'), clean: false, expiry: 60 });
    await reader.subscribe(topic, { qos: 0 });
    const got = collect(reader);
    const writer = await client(round + (round >> 1));
    const changes = [
      () => sendSubscribe(reader, topic, 1),
      () => sendSubscribe(reader, topic, 0),
      () => sendSubscribe(reader, `${topic}/#`, 1),
      () => reader.send({ cmd: 'unsubscribe', messageId: reader.nextId(), unsubscriptions: [`${topic}/#`] }),
    ];
    const sent: string[] = [];
    const publishSome = async () => {
      for (let left = BATCH; left > 0; left--) {
        sent.push(`${sent.length}`);
        writer.post(topic, sent.at(-1)!, { qos: 1 });
      }
      for (let left = BATCH; left > 0; left--) await writer.expect('puback');
    };
    for (const [at, change] of changes.entries()) {
      change();
      while (got.answers <= at) await publishSome();
    }
    await publishSome();
    await until('the last message has come', () => got.payloads.includes(sent.at(-1)!));
    expect(got.payloads).toEqual(sent);
  }
});

it('sends a retained QoS 2 message once to clients that subscribe while it is published', async () => {
  const topic = unique('state/');
  const writer = await client(0, { clientId: unique('w'), clean: false, expiry: 60 });
  const all: string[][] = [];
  let last = 0;
  for (let round = 0; round < 4 * ROUNDS; round++) {
    const reader = await client(round, { clientId: unique('c'), expiry: 60 * (round % 2) });
    const got = collect(reader);
    all.push(got.payloads);
    sendSubscribe(reader, topic, 2);
    do await writer.publish(topic, `${++last}`, { qos: 2, retain: true });
    while (got.payloads.length === 0);
  }
  await writer.publish(topic, 'end', { qos: 2 });
  await until('the last message has come', () => all.every(payloads => payloads.includes('end')));
  for (const payloads of all) expect(payloads).toEqual([...new Set(payloads)]);
});

it('keeps the order of a publisher that moves to another node while its subscriber’s node pauses', async () => {
  const topic = unique('status/');
  const reader = await client(2);
  await reader.subscribe(topic, { qos: 0 });
  for (let round = 0; round < ROUNDS; round++) {
    const clientId = unique('device');
    const will = { topic, payload: Buffer.from('offline'), qos: 1, retain: false };
    const first = await client(round % 2, { clientId, will });
    await first.publish(topic, 'ready', { qos: 1 });
    await reader.receive({ payload: 'ready' });
    hosts[2].signal('SIGSTOP');
    const resumed = sleep(PAUSE_MS).then(() => hosts[2].signal('SIGCONT'));
    await first.publish(topic, 'old', { qos: 1 });
    first.drop();
    await (await client((round + 1) % 2, { clientId })).publish(topic, 'online', { qos: 1 });
    await resumed;
    expect(await reader.receiveTexts(3)).toEqual(['old', 'offline', 'online']);
  }
});
