import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, connectAsync, type IClientOptions, type MqttClient } from 'mqtt';
import { startBroker } from 'shoalmq';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { setPassword } from '../../../../src/broker/auth/io/password-edit.js';
import type { Broker, BrokerOptions, ReceivedMessage } from '../../../../src/program/embed/broker.js';
import { DEADLINE_MS, until } from '../../../support/e2e/deadline.js';

const brokers: Broker[] = [];
const clients: MqttClient[] = [];

async function start(options: BrokerOptions = {}): Promise<Broker> {
  const broker = await startBroker(options);
  brokers.push(broker);
  return broker;
}

async function connectTo(
  { port }: Broker,
  options: IClientOptions = {},
  scheme = 'mqtt',
): Promise<MqttClient> {
  const url = `${scheme}://127.0.0.1:${port}${scheme === 'ws' ? '/mqtt' : ''}`;
  const client = await connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0, ...options });
  client.on('error', () => undefined);
  clients.push(client);
  return client;
}

/** Returns 'taken' if the work succeeds, and otherwise the message of its error. */
function outcome(work: Promise<unknown>): Promise<string> {
  return work.then(
    () => 'taken',
    (error: Error) => error.message,
  );
}

afterEach(async () => {
  await Promise.all(brokers.splice(0).map(broker => broker.close()));
  for (const client of clients.splice(0)) client.end(true);
});

describe('messages', () => {
  it('go between TCP, WebSocket and the program, at every QoS', async () => {
    const broker = await start({ webSocketPort: 0 });
    const device = await connectTo(broker);
    const browser = await connectTo({ port: broker.webSocketPort! } as Broker, {}, 'ws');
    const heard: string[] = [];
    for (const client of [device, browser]) {
      client.on('message', (topic, payload) => heard.push(`${topic} ${payload}`));
      await client.subscribeAsync('to/#', { qos: 2 });
    }
    const received: ReceivedMessage[] = [];
    const unsubscribe = await broker.subscribe('from/+', message => received.push(message), { qos: 2 });
    for (const qos of [0, 1, 2] as const) await broker.publish('to/all', `${qos}`, { qos });
    const properties = { responseTopic: 'to/you', correlationData: Buffer.from('7') };
    for (const qos of [0, 1, 2] as const)
      await device.publishAsync('from/device', 'hello', { qos, properties });
    await until('the messages have arrived', () => heard.length === 6 && received.length === 3);
    expect(heard.sort()).toEqual(['0', '0', '1', '1', '2', '2'].map(text => `to/all ${text}`));
    const message = { topic: 'from/device', payload: Buffer.from('hello'), retain: false };
    expect(received).toEqual(
      [0, 1, 2].map(qos => ({ ...message, qos, properties: expect.objectContaining(properties) })),
    );
    unsubscribe();
    await device.publishAsync('from/device', 'nobody hears', { qos: 1 });
    expect(received).toHaveLength(3);
  });

  it('of a queue are acknowledged after the work, if the program asks for that', async () => {
    const broker = await start({
      settings: { 'queues.crew.filter': 'jobs', 'queues.crew.inflightMax': 1, 'queues.crew.attemptsMax': 1 },
    });
    const events: string[] = [];
    await broker.subscribe('$dead-letters/#', ({ payload }) => events.push(`dead ${payload}`));
    const work = async ({ payload }: ReceivedMessage) => {
      await broker.publish('progress', payload);
      if (`${payload}` === 'bad') throw new Error('the job is bad');
      events.push(`done ${payload}`);
      leave();
    };
    const leave = await broker.subscribe('$queue/crew', work, { acknowledge: 'after' });
    await Promise.all(['bad', 'good', 'next'].map(job => broker.publish('jobs', job)));
    await until('two jobs are finished', () => events.length >= 2);
    await broker.subscribe('$queue/crew', ({ payload }) => events.push(`left ${payload}`));
    await until('the third job has arrived', () => events.length >= 3);
    expect(events.sort()).toEqual(['dead bad', 'done good', 'left next']);
  });

  it('from the program take user properties of any class, and one that cannot be encoded fails alone', async () => {
    const broker = await start({ settings: { 'limits.inflightInboundMax': 1 } });
    const heard: string[] = [];
    await broker.subscribe('n', ({ payload, properties }) =>
      heard.push(`${payload} ${properties.userProperties?.site}`),
    );
    const userProperties = new (class Tags {
      site = 'north';
    })();
    const outcomes = await Promise.all(
      [{ userProperties }, { messageExpiryInterval: 'soon' }, {}].map((properties, at) =>
        outcome(broker.publish('n', `${at}`, { properties })),
      ),
    );
    expect(outcomes).toEqual(['taken', expect.stringContaining('messageExpiryInterval'), 'taken']);
    await until('both messages have arrived', () => heard.length === 2);
    expect(heard).toEqual(['0 north', '2 undefined']);
  });

  it('from the program may exceed the in-flight limit of a client, and keep their order', async () => {
    const broker = await start({ settings: { 'limits.inflightInboundMax': 8 } });
    const heard: number[] = [];
    await broker.subscribe('n', ({ payload }) => heard.push(Number(payload)));
    const numbers = Array.from({ length: 3000 }, (_, i) => i);
    await Promise.all(numbers.map(n => broker.publish('n', `${n}`, { qos: (n % 3) as 0 | 1 | 2 })));
    await until('all messages have arrived', () => heard.length === numbers.length);
    expect(heard).toEqual(numbers);
  });

  it('that are invalid are refused with a reason, and the next one is accepted', async () => {
    const broker = await start({ settings: { 'limits.packetBytesMax': 2000 } });
    expect(await outcome(broker.publish('a/#', ''))).toMatch(/topic name/);
    expect(await outcome(broker.publish('a', Buffer.alloc(3000)))).toMatch(/larger than/);
    expect(await outcome(broker.subscribe('a#', () => undefined))).toMatch(/refused/);
    expect(await outcome(broker.publish('a', 'x'))).toBe('taken');
  });
});

describe('authenticate and authorize', () => {
  const soon = <T>(value: T) => sleep(5, value);

  it('decide asynchronously who may connect, publish and subscribe', async () => {
    const broker = await start({
      authenticate: ({ username }, password) => soon(username === 'alice' && `${password}` === 'wonderland'),
      authorize: ({ username }, action, topic) =>
        soon(action === 'subscribe' ? topic !== 'secret' : topic.startsWith(`${username}/`)),
    });
    const alice = { username: 'alice', password: 'wonderland' };
    expect(await outcome(connectTo(broker, { username: 'alice', password: 'x' }))).toMatch(/Not authorized/);
    const will = { topic: 'bob/gone', payload: '' } as const;
    expect(await outcome(connectTo(broker, { ...alice, will }))).toMatch(/Not authorized/);
    const client = await connectTo(broker, alice);
    const heard: string[] = [];
    await broker.subscribe('#', ({ topic }) => heard.push(topic));
    // These are sent at once, so each must wait for the decision about the previous one.
    const topics = ['alice/1', 'bob/1', 'alice/2', 'bob/2', 'alice/3'];
    const outcomes = topics.map((topic, i) =>
      outcome(client.publishAsync(topic, 'x'.repeat(10_000), { qos: ((i % 2) + 1) as 1 | 2 })),
    );
    const refused = expect.stringMatching(/Not authorized/);
    expect(await Promise.all(outcomes)).toEqual(['taken', refused, 'taken', refused, 'taken']);
    await until('the messages have arrived', () => heard.length === 3);
    expect(heard).toEqual(['alice/1', 'alice/2', 'alice/3']);
    const granted = await client.subscribeAsync(['open', 'secret', '$share/g/secret']).catch(error => error);
    expect(`${granted}`).toMatch(/Not authorized/);
    await client.publishAsync('alice/1', 'still here', { qos: 1 });
  });

  it('are called for every action, and for the subscriptions of a resumed session', async () => {
    let isOpen = true;
    const asked: string[] = [];
    const broker = await start({
      authorize: (client, action, topic) => {
        asked.push(`${client.id} ${action} ${topic}`);
        return isOpen || topic === 'news';
      },
    });
    const session = { clientId: 'c', clean: false, properties: { sessionExpiryInterval: 60 } };
    const first = await connectTo(broker, session);
    await first.subscribeAsync(['news', 'jobs'], { qos: 1 });
    expect(await outcome(first.publishAsync('t', '', { qos: 1 }))).toBe('taken');
    isOpen = false;
    expect(await outcome(first.publishAsync('t', '', { qos: 1 }))).toMatch(/Not authorized/);
    await first.endAsync();
    const again = await connectTo(broker, session);
    const heard: string[] = [];
    again.on('message', topic => heard.push(topic));
    for (const topic of ['jobs', 'news']) await broker.publish(topic, '');
    await until('a message has arrived', () => heard.length > 0);
    expect(heard).toEqual(['news']);
    const subscriptions = ['c subscribe news', 'c subscribe jobs'];
    expect(asked.slice(0, 4)).toEqual([...subscriptions, 'c publish t', 'c publish t']);
    expect(asked.slice(4).sort()).toEqual(subscriptions.sort());
  });

  it('judge a delayed message again, unless the program may have forgotten its client', async () => {
    const asked = new WeakSet<object>();
    const broker = await start({ authorize: client => !asked.has(client) && Boolean(asked.add(client)) });
    const heard: string[] = [];
    await broker.subscribe('#', ({ topic }) => heard.push(topic));
    await (await connectTo(broker)).publishAsync('$delayed/0/revoked', '', { qos: 1 });
    broker.on('disconnect', () => undefined);
    const leaving = await connectTo(broker);
    leaving.publish('$delayed/1/forgotten', '');
    await leaving.endAsync();
    await until('a message has arrived', () => heard.length > 0);
    expect(heard).toEqual(['forgotten']);
  });

  it('are optional: a password file works too, and an open listener needs one of them', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'shoalmq-test-'));
    try {
      const file = join(directory, 'passwords');
      await setPassword(file, 'alice', 'wonderland', 'argon2');
      const broker = await start({ settings: { 'auth.passwordFile': file } });
      expect(await outcome(connectTo(broker))).toMatch(/Not authorized/);
      await connectTo(broker, { username: 'alice', password: 'wonderland' });
      await broker.publish('t', 'the program needs no password');
    } finally {
      rmSync(directory, { recursive: true });
    }
    await expect(startBroker({ host: '0.0.0.0' })).rejects.toMatchObject({ code: 'SHOAL_INSECURE_LISTENER' });
  });

  it('refuse when they throw or reject', async () => {
    const fail = () => {
      throw new Error('on purpose');
    };
    const broker = await start({
      authenticate: ({ id }) => id === 'in' || fail(),
      authorize: (_client, action) =>
        action === 'publish' ? Promise.reject(new Error('on purpose')) : fail(),
      settings: { 'log.level': 'silent' },
    });
    expect(await outcome(connectTo(broker, { clientId: 'out' }))).toMatch(/Not authorized/);
    const client = await connectTo(broker, { clientId: 'in' });
    expect(await outcome(client.publishAsync('t', '', { qos: 1 }))).toMatch(/Not authorized/);
    expect(await outcome(client.subscribeAsync('t'))).toMatch(/Not authorized/);
  });
});

it('emits events for connects, disconnects, subscriptions and publishes, and kicks a client', async () => {
  const broker = await start();
  const events: unknown[] = [];
  broker.on('connect', ({ id }) => events.push(['connect', id]));
  broker.on('disconnect', ({ id }) => events.push(['disconnect', id]));
  broker.on('subscribe', ({ id }, filters) => events.push(['subscribe', id, filters]));
  broker.on('unsubscribe', ({ id }, filters) => events.push(['unsubscribe', id, filters]));
  broker.on('publish', ({ id }, { topic, payload, qos }) =>
    events.push(['publish', id, topic, `${payload}`, qos]),
  );
  const client = await connectTo(broker, { clientId: '', username: 'u' });
  const { id } = broker.clients[0]!;
  expect(broker.clients).toEqual([
    {
      id: expect.stringMatching(/^shoal-/),
      username: 'u',
      protocolVersion: 5,
      transport: 'tcp',
      remoteAddress: '127.0.0.1',
    },
  ]);
  await client.subscribeAsync(['a', 'b/#']);
  await client.unsubscribeAsync(['a', 'unknown']);
  await client.publishAsync('c', 'text', { qos: 1 });
  await broker.publish('c', 'the program is no client');
  const gone = new Promise(resolve => client.once('disconnect', ({ reasonCode }) => resolve(reasonCode)));
  expect([broker.kick('nobody'), broker.kick(id)]).toEqual([false, true]);
  expect(await gone).toBe(0x98);
  await until('the events have arrived', () => events.length === 5);
  expect(events).toEqual([
    ['connect', id],
    ['subscribe', id, ['a', 'b/#']],
    ['unsubscribe', id, ['a']],
    ['publish', id, 'c', 'text', 1],
    ['disconnect', id],
  ]);
  expect(broker.clients).toEqual([]);
});

it('lets a hook publish and kick a client while a message is being handled', async () => {
  const published: Promise<void>[] = [];
  const broker: Broker = await start({
    authorize: (_client, action, topic) => {
      if (action !== 'publish' || topic !== 'trigger') return true;
      published.push(broker.publish('from/hook', 'x', { qos: 1, retain: true }));
      return broker.kick('victim');
    },
  });
  const topics: string[] = [];
  await broker.subscribe('#', ({ topic }) => topics.push(topic));
  await connectTo(broker, { clientId: 'victim', will: { topic: 'will', payload: Buffer.from('x') } });
  await (await connectTo(broker)).publishAsync('trigger', 'x', { qos: 1 });
  await Promise.all(published);
  await until('the messages have arrived', () => topics.length === 3);
  expect(topics.sort()).toEqual(['from/hook', 'trigger', 'will']);
});

describe('storage', () => {
  const session = { clientId: 'worker', clean: false, properties: { sessionExpiryInterval: 600 } };

  for (const [name, options] of [
    ['memory keeps sessions while the broker runs', {}],
    ['a disk keeps sessions for the next broker', { storage: 'disk' }],
    ['a disk keeps sessions when the broker has its own threads', { storage: 'disk', threads: 3 }],
  ] as const) {
    it(name, async () => {
      const dataDir = join(mkdtempSync(join(tmpdir(), 'shoalmq-test-')), 'data');
      try {
        let broker = await start({ ...options, dataDir });
        const first = await connectTo(broker, session);
        await first.subscribeAsync('jobs', { qos: 1 });
        await first.endAsync();
        await broker.publish('jobs', 'kept', { retain: true });
        expect(existsSync(dataDir)).toBe('storage' in options);
        if ('storage' in options) {
          await broker.close();
          expect(existsSync(join(dataDir, 'devices.bin'))).toBe(false);
          broker = await start({ ...options, dataDir });
        }
        // The queued message may arrive together with the CONNACK, before an awaited connect returns.
        const client = connect(`mqtt://127.0.0.1:${broker.port}`, { ...session, protocolVersion: 5 });
        const heard: string[] = [];
        clients.push(client);
        client.on('message', (_topic, payload) => heard.push(`${payload}`));
        await until('the message has arrived', () => heard.length === 1);
        await broker.subscribe('jobs', ({ retain }) => heard.push(`retained: ${retain}`));
        await until('the retained message has arrived', () => heard.length === 2);
        expect(heard).toEqual(['kept', 'retained: true']);
      } finally {
        await brokers.at(-1)!.close();
        rmSync(join(dataDir, '..'), { recursive: true });
      }
    });
  }
});

describe('one process', () => {
  it('can run several independent brokers', async () => {
    const several = await Promise.all([start(), start(), start()]);
    expect(new Set(several.map(({ port }) => port)).size).toBe(3);
    const heard: string[] = [];
    for (const [i, broker] of several.entries()) {
      const client = await connectTo(broker, { clientId: 'the same' });
      client.on('message', (_topic, payload) => heard.push(`${i} ${payload}`));
      await client.subscribeAsync('t', { qos: 1 });
    }
    for (const [i, broker] of several.entries()) await broker.publish('t', `${i}`);
    await until('the messages have arrived', () => heard.length === 3);
    expect(heard.sort()).toEqual(['0 0', '1 1', '2 2']);
  });

  it('is left as it was, with clients connected, and when a broker cannot start', async () => {
    // Other test files write to the shared temporary folder at the same time.
    const temporary = mkdtempSync(join(tmpdir(), 'shoalmq-test-'));
    vi.stubEnv('TMPDIR', temporary);
    onTestFinished(() => {
      vi.unstubAllEnvs();
      rmSync(temporary, { recursive: true });
    });
    const listeners = process.eventNames().map(name => [name, process.listenerCount(name)]);
    const broker = await start({ webSocketPort: 0 });
    const client = await connectTo(broker);
    const gone = new Promise(resolve => client.once('close', resolve));
    await expect(startBroker({ port: broker.port })).rejects.toMatchObject({ code: 'SHOAL_LISTEN_IN_USE' });
    await expect(startBroker({ settings: { 'no.such': 1 } })).rejects.toMatchObject({
      code: 'SHOAL_CONFIG_INVALID',
    });
    await Promise.all([broker.close(), broker.close(), gone]);
    expect(await outcome(broker.publish('t', ''))).toBe('the broker is closed');
    expect(process.eventNames().map(name => [name, process.listenerCount(name)])).toEqual(listeners);
    expect(readdirSync(temporary)).toEqual([]);
  });

  it('loads few files before its broker serves, because each slows the start', () => {
    const load = 'export const load = (url, context, next) => (process._rawDebug(url), next(url, context));';
    const program = `
      import { register } from 'node:module';
      register('data:text/javascript,' + encodeURIComponent(${JSON.stringify(load)}));
      const { startBroker } = await import('shoalmq');
      await (await startBroker()).close();`;
    const { stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
      encoding: 'utf8',
    });
    const files = stderr.split('\n').filter(url => url.startsWith('file:'));
    expect(files.filter(url => url.endsWith('/embed.js'))).toHaveLength(1);
    expect(files.length).toBeLessThan(50);
  });

  it('ends by itself when its broker is closed', () => {
    const program = `
      import { startBroker } from 'shoalmq';
      const broker = await startBroker({ webSocketPort: 0 });
      await broker.subscribe('t', ({ payload }) => console.log(String(payload)));
      await broker.publish('t', 'heard');
      await broker.close();`;
    const { stdout, stderr, status } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
      encoding: 'utf8',
      timeout: DEADLINE_MS,
    });
    expect([stdout, stderr, status]).toEqual(['heard\n', '', 0]);
  });
});
