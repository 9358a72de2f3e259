import { describe, expect, it } from 'vitest';
import { BREAKING_TOPIC, breakingPlugin, threadBreaker } from '../support/e2e/breakage.js';
import { get, useBroker } from '../support/e2e/broker.js';
import { connect, type TestClient, unique } from '../support/e2e/client/client.js';
import { until } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

async function alive(client: TestClient): Promise<boolean> {
  try {
    client.send({ cmd: 'pingreq' });
    await client.expect('pingresp');
    return true;
  } catch {
    return false;
  }
}

describe('a shard dies', () => {
  const broker = useBroker({
    logsErrors: true,
    set: { 'threads.mqtt': 3, 'auth.plugin': breakingPlugin(), 'auth.anonymous': true },
  });

  async function shardsInUse(): Promise<number> {
    const { body } = await get(broker.metricsPort, '/metrics');
    return body.match(/^shoalmq_connections\{transport="tcp",thread="mqtt-\d"\} [1-9]/gm)?.length ?? 0;
  }

  it('disconnects only its own clients; it is restarted, and nothing acknowledged is lost', async () => {
    const topic = unique('t');
    const session = { version: 4, clean: false, clientId: unique('c') } as const;
    const first = await connect(broker, session);
    await first.subscribe(topic, { qos: 1 });
    first.send({ cmd: 'disconnect' });
    await first.expectClosed();
    const clients: TestClient[] = [];
    // The kernel chooses the shard that accepts a client.
    for (let round = 0; round < 20 && (await shardsInUse()) < 2; round++)
      clients.push(...(await Promise.all(Array.from({ length: 12 }, () => connect(broker, { version: 5 })))));
    for (const client of clients) await client.subscribe(`all/${topic}`, { qos: 0 });
    const publisher = await connect(broker, { version: 5 });
    for (let i = 0; i < 50; i++) await publisher.publish(topic, `${i}`, { qos: 1 });

    const [victim] = clients.splice(0, 1) as [TestClient];
    await victim.publish(BREAKING_TOPIC, 'now', { qos: 0 });
    await victim.expectClosed();
    await until('it died', async () => (await broker.metric('shoalmq_thread_restarts_total')) === 1);
    await until('all threads run', async () => (await get(broker.metricsPort, '/readyz')).status === 200);

    const survivors: TestClient[] = [];
    for (const client of clients) if (await alive(client)) survivors.push(client);
    expect(survivors.length).toBeGreaterThan(0);

    // Some of these clients land on the restarted shard. Their messages must reach each other and the survivors.
    const newcomers = await Promise.all(Array.from({ length: 12 }, () => connect(broker, { version: 5 })));
    for (const client of newcomers) await client.subscribe(`all/${topic}`, { qos: 0 });
    for (const client of newcomers) await client.publish(`all/${topic}`, 'hello', { qos: 1 });
    for (const client of [...survivors, ...newcomers])
      for (let i = 0; i < newcomers.length; i++) await client.expect('publish', { topic: `all/${topic}` });

    const again = await connect(broker, session);
    for (let i = 0; i < 50; i++) {
      const message = await again.expect('publish', { topic });
      again.send({ cmd: 'puback', messageId: (message as { messageId: number }).messageId });
      expect(String((message as { payload: Buffer }).payload)).toBe(`${i}`);
    }
    const { body } = await get(broker.metricsPort, '/metrics');
    expect(body).toMatch(/shoalmq_thread_restarts_total\{thread="main"\} 1/);
  });
});

for (const [thread, name] of [
  [1, 'mqtt'],
  [2, 'match'],
  [3, 'apply'],
])
  describe(`the ${name} thread dies`, () => {
    const breaker = threadBreaker();
    const broker = useBroker({ env: breaker.env, logsErrors: true, set: { 'threads.mqtt': 1 } });

    it('under load: it is restarted, and nothing acknowledged is lost', async () => {
      const [topic, clientId] = [unique('t'), unique('c')];
      const session = { version: 5, clean: false, clientId, expiry: 600 } as const;
      const first = await connect(broker, session);
      await first.subscribe(topic, { qos: 1 });
      await first.publish(`${topic}/kept`, 'retained', { qos: 1, retain: true });
      await first.disconnect();

      const publisher = await connect(broker, { version: 5 });
      let [sent, acknowledged] = [0, 0];
      publisher.handler = packet => {
        if (packet.cmd === 'puback' && (packet.reasonCode ?? 0) < 0x80) acknowledged++;
      };
      const pump = setInterval(() => {
        for (let index = 0; index < 5 && publisher.closed === undefined && sent < 900; index++)
          publisher.post(topic, `${sent++}`, { qos: 1 });
      }, 2);
      await until('messages are acknowledged', () => acknowledged > 0);
      breaker.break(thread);
      await until('it died', async () => (await broker.metric('shoalmq_thread_restarts_total')) === 1);
      await until('all threads run', async () => (await get(broker.metricsPort, '/readyz')).status === 200);
      clearInterval(pump);
      expect((await get(broker.metricsPort, '/healthz')).status).toBe(200);
      publisher.drop();

      const back = await connect(broker, session);
      expect(back.connack.sessionPresent).toBe(true);
      const texts = await back.receiveTexts(acknowledged);
      expect(texts).toEqual(Array.from({ length: acknowledged }, (_, index) => `${index}`));
      const reader = await connect(broker, { version: 5 });
      await reader.subscribe(`${topic}/kept`, { qos: 1 });
      await reader.receive({ payload: 'retained', retain: true });
      await reader.publish(`${topic}/kept`, 'live', { qos: 1 });
      await reader.receive({ payload: 'live' });
    });
  });

describe('the match thread of two mqtt threads dies', LONG, () => {
  const breaker = threadBreaker();
  const set = { 'threads.mqtt': 2 };
  const broker = useBroker({ env: breaker.env, logsErrors: true, set });

  it('it is restarted, and old and new subscriptions work across the mqtt threads', async () => {
    const [before, after] = [unique('t'), unique('t')];
    const clients = await Promise.all(Array.from({ length: 24 }, () => connect(broker, { version: 5 })));
    for (const client of clients) await client.subscribe(before, { qos: 0 });
    for (const client of clients) await client.publish(after, 'fills the caches', { qos: 1 });
    breaker.break(3);
    await until('it died', async () => (await broker.metric('shoalmq_thread_restarts_total')) === 1);
    await until('all threads run', async () => (await get(broker.metricsPort, '/readyz')).status === 200);
    for (const client of clients) await client.subscribe(after, { qos: 0 });
    for (const topic of [before, after]) {
      for (const publisher of clients) {
        await publisher.publish(topic, 'x', { qos: 1 });
        for (const client of clients) await client.receive({ topic });
      }
    }
    expect(await broker.metric('shoalmq_thread_restarts_total')).toBe(1);
  });
});

describe('a store thread that is terminated but never exits', LONG, () => {
  const breaker = threadBreaker();
  const broker = useBroker({ env: breaker.env, logsErrors: true, set: { 'threads.mqtt': 1 } });

  it('kills the process with a logged reason, and nothing is lost after a restart', async () => {
    const session = { version: 5, clean: false, clientId: unique('c'), expiry: 600 } as const;
    const topic = unique('t');
    const first = await connect(broker, session);
    await first.subscribe(topic, { qos: 1 });
    await first.disconnect();
    await (await connect(broker, { version: 5 })).publish(topic, 'kept', { qos: 1 });
    breaker.hang(3);
    expect(await broker.exited).toEqual({ code: null, signal: 'SIGKILL' });
    expect(broker.log()).toMatch(/"thread":"apply-0".*a thread hangs/);
    await broker.launch();
    await (await connect(broker, session)).receive({ payload: 'kept' });
  });
});
