/** Three nodes as docs/cluster.md starts them are one broker for everything that is live. */
import { describe, expect, it } from 'vitest';
import {
  type ConnectOptions,
  connect,
  type Received,
  sleep,
  type TestClient,
  unique,
  type Version,
} from './client/client.js';
import { eventually, useCluster } from './cluster-host.js';

/** Each is a filter nobody had before, a SUBACK, and a publish on another node right behind it. */
const TRIALS = Number(process.env.SHOALMQ_TRIALS ?? 2_000);
const TRIALS_AT_A_TIME = 8;
const CHURN_FILTERS = 50;

const hosts = useCluster();

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at]!.broker, options);
}

describe('a message', () => {
  it.each([0, 1, 2] as const)('of QoS %i reaches subscribers of all nodes once, and in order', async qos => {
    const topic = unique('news/');
    const readers = await Promise.all(hosts.map((_, at) => client(at)));
    for (const reader of readers) await reader.subscribe(`${topic}/#`, { qos });
    const writer = await client(0);
    for (let i = 0; i < 20; i++) await writer.publish(`${topic}/x`, String(i), { qos });
    for (const reader of readers) {
      for (let i = 0; i < 20; i++) {
        const { messageId } = await reader.expect('publish', {
          topic: `${topic}/x`,
          payload: Buffer.from(String(i)),
        });
        if (qos === 1) reader.send({ cmd: 'puback', messageId: messageId! });
        if (qos !== 2) continue;
        reader.send({ cmd: 'pubrec', messageId: messageId! });
        await reader.expect('pubrel', { messageId });
        reader.send({ cmd: 'pubcomp', messageId: messageId! });
      }
      await reader.expectNothing();
    }
  });

  it('keeps its MQTT 5 properties, and reaches clients of all versions', async () => {
    const topic = unique('versions/');
    const readers = await Promise.all(([3, 4, 5] as Version[]).map((version, at) => client(at, { version })));
    for (const reader of readers) await reader.subscribe(topic);
    const writer = await client(1, { version: 5 });
    const properties = { contentType: 'text/plain', userProperties: { unit: '°C' }, responseTopic: 'answer' };
    await writer.publish(topic, '21', { properties });
    for (const reader of readers) await reader.expect('publish', { topic, payload: Buffer.from('21') });
    const again = await client(2, { version: 5 });
    await again.subscribe(topic);
    await writer.publish(topic, '22', { properties });
    expect(await again.expect('publish', { topic })).toMatchObject({ properties });
  });

  it('as large as allowed crosses as well', async () => {
    const topic = unique('large/');
    const reader = await client(2);
    await reader.subscribe(topic, { qos: 1 });
    const payload = Buffer.alloc(900_000, 'x');
    await (await client(0)).publish(topic, payload, { qos: 1 });
    expect(((await reader.expect('publish', { topic })) as { payload: Buffer }).payload.equals(payload)).toBe(
      true,
    );
  });

  it('is not sent on when its subscriber has gone', async () => {
    const topic = unique('gone/');
    const [reader, writer] = [await client(1), await client(0)];
    await reader.subscribe(topic);
    await writer.publish(topic, 'first');
    await reader.expect('publish', { topic });
    await reader.unsubscribe(topic);
    await writer.publish(topic, 'second');
    await reader.expectNothing();
  });

  it('for a persistent session of another node is stored there before it is acknowledged', async () => {
    const topic = unique('kept/');
    const clientId = unique('keeper');
    const keeper = await client(1, { clientId, clean: false });
    await keeper.subscribe(topic, { qos: 1 });
    await keeper.disconnect();
    await (await client(0)).publish(topic, 'kept for you', { qos: 1 });
    const back = await client(1, { clientId, clean: false });
    await back.expect('publish', { topic, payload: Buffer.from('kept for you') });
  });
});

describe('a SUBACK', () => {
  async function churn(at: number, until: () => boolean): Promise<number> {
    const restless = await client(at);
    restless.handler = () => undefined;
    let changes = 0;
    for (let round = 0; !until(); round++) {
      const filters = Array.from({ length: CHURN_FILTERS }, (_, i) => `churn/${at}/${round}/${i}`);
      const subscriptions = filters.map(topic => ({ topic, qos: 0 as const, nl: false, rap: false, rh: 0 }));
      restless.send({ cmd: 'subscribe', messageId: restless.nextId(), subscriptions });
      restless.send({ cmd: 'unsubscribe', messageId: restless.nextId(), unsubscriptions: filters });
      changes += 2 * CHURN_FILTERS;
      await sleep(20);
    }
    return changes;
  }

  it('means that every later publish on every node is heard', async () => {
    let left = TRIALS;
    let lost = 0;
    const beganMs = performance.now();
    const restless = hosts.map((_, at) => churn(at, () => left <= 0));
    const workers = Array.from({ length: TRIALS_AT_A_TIME }, async (_, worker) => {
      const reader = await client(worker % 3);
      const writer = await client((worker + 1) % 3);
      const heard = new Map<string, () => void>();
      const acked = new Map<number, () => void>();
      reader.handler = (packet: Received) => {
        if (packet.cmd === 'publish') heard.get(packet.topic)?.();
        if (packet.cmd === 'suback') acked.get(packet.messageId!)?.();
      };
      while (left-- > 0) {
        const topic = unique('trial/');
        const messageId = reader.nextId();
        const suback = new Promise<void>(done => acked.set(messageId, done));
        reader.send({
          cmd: 'subscribe',
          messageId,
          subscriptions: [{ topic, qos: 0, nl: false, rap: false, rh: 0 }],
        });
        await suback;
        const message = new Promise<boolean>(done => heard.set(topic, () => done(true)));
        writer.post(topic, 'x');
        if (!(await Promise.race([message, sleep(5_000).then(() => false)]))) lost++;
        acked.delete(messageId);
        heard.delete(topic);
      }
    });
    await Promise.all(workers);
    const changes = (await Promise.all(restless)).reduce((sum, count) => sum + count, 0);
    const seconds = (performance.now() - beganMs) / 1_000;
    console.log(
      `${TRIALS} trials, ${Math.round(changes / seconds)} route changes a second beside them, ${lost} lost`,
    );
    expect(lost).toBe(0);
  });
});

describe('a client id', () => {
  it('has one connection in the whole cluster', async () => {
    const clientId = unique('wanderer');
    const first = await client(0, { clientId, version: 5 });
    const second = await client(1, { clientId, version: 5 });
    expect(await first.expect('disconnect')).toMatchObject({ reasonCode: 0x8e });
    const third = await client(2, { clientId, version: 5 });
    expect(await second.expect('disconnect')).toMatchObject({ reasonCode: 0x8e });
    await third.publish(unique('still/'), 'here', { qos: 1 });
  });

  it('that moves to another node has its will published before it is welcomed there', async () => {
    const topic = unique('status/');
    const clientId = unique('device');
    const watcher = await client(2);
    await watcher.subscribe(topic);
    await client(0, { clientId, will: { topic, payload: Buffer.from('offline'), qos: 1, retain: false } });
    const back = await client(1, { clientId });
    await back.publish(topic, 'online', { qos: 1 });
    await watcher.expect('publish', { payload: Buffer.from('offline') });
    await watcher.expect('publish', { payload: Buffer.from('online') });
  });
});

describe('a shared group', () => {
  it('has its members on all nodes, each message goes to one of them, and all get their share', async () => {
    const topic = unique('tasks/');
    const members = await Promise.all(Array.from({ length: 6 }, (_, i) => client(i % 3)));
    const counts = members.map(() => 0);
    members.forEach((member, i) => {
      member.handler = packet => {
        if (packet.cmd === 'publish') counts[i]! += 1;
      };
    });
    for (const member of members)
      member.send({
        cmd: 'subscribe',
        messageId: member.nextId(),
        subscriptions: [{ topic: `$share/workers/${topic}/#`, qos: 0, nl: false, rap: false, rh: 0 }],
      });
    await sleep(1_500);
    const writers = await Promise.all(hosts.map((_, at) => client(at)));
    for (let i = 0; i < 600; i++) await writers[i % 3]!.publish(`${topic}/${i % 7}`, 'x', { qos: 1 });
    await eventually(5_000, async () => expect(counts.reduce((sum, count) => sum + count, 0)).toBe(600));
    for (const count of counts) expect(count).toBeGreaterThan(50);
  });
});

describe('what the broker says of itself', () => {
  it('stays within its node', async () => {
    const reader = await client(1);
    await reader.subscribe('$SYS/#');
    const uptimes: string[] = [];
    reader.handler = packet => {
      if (packet.cmd === 'publish' && packet.topic === '$SYS/broker/version') uptimes.push(packet.topic);
    };
    await sleep(1_200);
    expect(uptimes.length).toBeLessThanOrEqual(2);
  });
});
