/**
 * Lists everything that a broker can store. Each item has the steps that store it and the checks that a later release
 * must pass, side by side so that neither is forgotten.
 *
 * A check consumes the queued messages of its sessions, so everything is stored several times (`COPIES`) under
 * different names.
 */
import { expect } from 'vitest';
import { runCli } from '../../e2e/broker.js';
import {
  type ConnectOptions,
  connect,
  type PublishProperties,
  type TestClient,
} from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import { eventually } from '../../e2e/deadline.js';

/** An expiry of 95 years, so that the stored archives stay valid. */
const FAR_SECONDS = 3_000_000_000;
/** After this time the sessions and messages that `store` leaves with an expiry of one second have expired. */
export const SHORT_EXPIRY_MS = 3_000;
export const COPIES = [0, 1, 2] as const;

/** A user who belongs to another tenant than the default one. */
export const TENANT_USER = { username: 'acme/carol', password: 'tenancy' } as const;
/** The settings of the brokers that write and read these contents. */
export const SET = { 'limits.sessionExpirySecondsMax': 0xffff_ffff, 'auth.anonymous': true } as const;

/** A broker and the name of one copy. The copy's topics and client ids begin with that name. */
interface Place {
  readonly target: Target;
  readonly name: string;
  /** A restore forgets the packet ids of publishers, because they may have been used again since the backup. */
  readonly isRestored?: boolean;
}

interface Content {
  readonly what: string;
  store(place: Place): Promise<void>;
  check(place: Place): Promise<void>;
}

function session({ target, name }: Place, id: string, options: ConnectOptions = {}): Promise<TestClient> {
  const { version = 5 } = options;
  const expiry = version === 5 ? { expiry: FAR_SECONDS } : {};
  return connect(target, { version, clean: false, clientId: `${name}-${id}`, ...expiry, ...options });
}

/** Connects to a stored session, and expects it to be present. */
async function resume(place: Place, id: string, options: ConnectOptions = {}): Promise<TestClient> {
  const client = await session(place, id, options);
  // The CONNACK of MQTT 3.1 has no Session Present flag.
  if (client.version !== 3) expect(client.connack.sessionPresent, `${client.clientId} is there`).toBe(true);
  return client;
}

/** Runs `work` with a clean session, and disconnects it. */
async function withClient(
  { target }: Place,
  work: (client: TestClient) => Promise<unknown>,
  options: ConnectOptions = {},
): Promise<void> {
  const client = await connect(target, { version: 5, ...options });
  await work(client);
  await client.disconnect();
}

function bytes(count: number): Buffer {
  return Buffer.from(Array.from({ length: count }, (_, i) => (i * 7 + (i >> 8)) & 255));
}

export const RICH: PublishProperties = {
  payloadFormatIndicator: true,
  messageExpiryInterval: FAR_SECONDS,
  contentType: 'text/plain; charset=utf-8',
  responseTopic: 'antworten/für/dich',
  correlationData: Buffer.from([0, 1, 254, 255]),
  userProperties: { farbe: 'grün', 色: '緑' },
};

export function expectRich(properties: PublishProperties | undefined): void {
  const { messageExpiryInterval, ...rest } = RICH;
  expect(properties).toMatchObject(JSON.parse(JSON.stringify({ ...rest, correlationData: undefined })));
  expect(properties!.correlationData).toEqual(RICH.correlationData);
  expect(properties!.messageExpiryInterval).toBeGreaterThan(0);
  expect(properties!.messageExpiryInterval).toBeLessThanOrEqual(messageExpiryInterval!);
}

const queues: Content = {
  what: 'queued messages, for all protocol versions',
  async store(place) {
    for (const version of [3, 4, 5] as const) {
      const reader = await session(place, `queue${version}`, { version });
      const id = version === 5 ? { id: 268_435_455 } : {};
      await reader.subscribe([`${place.name}/queue/#`, `${place.name}/now/${version}`], { qos: 2, ...id });
      await reader.disconnect();
    }
    await withClient(place, async client => {
      for (const [topic, payload, qos] of QUEUED)
        await client.publish(`${place.name}/queue/${topic}`, payload, { qos });
      await client.publish(`${place.name}/queue/rich`, 'mit Eigenschaften', { qos: 1, properties: RICH });
      await client.publish(`${place.name}/queue/brief`, 'x', {
        qos: 1,
        properties: { messageExpiryInterval: 1 },
      });
    });
  },
  async check(place) {
    for (const version of [3, 4, 5] as const) {
      const reader = await resume(place, `queue${version}`, { version });
      for (const [topic, payload, qos] of QUEUED) {
        const message = await reader.receive({
          topic: `${place.name}/queue/${topic}`,
          payload,
          qos,
          dup: false,
        });
        if (version === 5) expect(message.properties?.subscriptionIdentifier).toBe(268_435_455);
      }
      const { properties } = await reader.receive({ payload: 'mit Eigenschaften' });
      if (version === 5) expectRich(properties);
      await withClient(place, client => client.publish(`${place.name}/now/${version}`, 'new', { qos: 1 }));
      await reader.receive({ topic: `${place.name}/now/${version}`, payload: 'new' });
      await reader.expectNoMore();
      await reader.disconnect();
    }
  },
};

const QUEUED = [
  ['eins', '1', 1],
  ['zwei/größe/地/😀', '2 €', 2],
  ['/leer//', '', 1],
  ['large', bytes(100_000), 2],
] as const;

const inFlight: Content = {
  what: 'messages in flight to a client',
  async store(place) {
    for (const version of [4, 5] as const) {
      const reader = await session(place, `way${version}`, { version });
      const topic = `${place.name}/way/${version}`;
      await reader.subscribe(topic, { qos: 2 });
      await withClient(place, async client => {
        await client.publish(topic, 'PUBREC has come', { qos: 2 });
        await client.publish(topic, 'not acknowledged', { qos: 2 });
        await client.publish(topic, 'not acknowledged', { qos: 1 });
        await client.publish(topic, 'acknowledged', { qos: 1 });
      });
      await reader.expect('publish', { messageId: 1 });
      reader.send({ cmd: 'pubrec', messageId: 1 });
      await reader.expect('pubrel', { messageId: 1 });
      for (const messageId of [2, 3, 4]) await reader.expect('publish', { messageId });
      reader.send({ cmd: 'puback', messageId: 4 });
      await reader.ping();
      reader.drop();
    }
  },
  async check(place) {
    for (const version of [4, 5] as const) {
      const reader = await resume(place, `way${version}`, { version });
      await reader.expect('pubrel', { messageId: 1 });
      reader.send({ cmd: 'pubcomp', messageId: 1 });
      await reader.receive({ messageId: 2, qos: 2, dup: true, payload: 'not acknowledged' });
      await reader.receive({ messageId: 3, qos: 1, dup: true, payload: 'not acknowledged' });
      await reader.expectNoMore();
      await reader.disconnect();
    }
  },
};

const received: Content = {
  what: 'QoS 2 messages that came from a client and are not released',
  async store(place) {
    const reader = await session(place, 'received');
    await reader.subscribe(`${place.name}/received`, { qos: 1 });
    await reader.disconnect();
    for (const version of [4, 5] as const) {
      const writer = await session(place, `writer${version}`, { version });
      for (const messageId of [7, 65_535]) {
        writer.post(`${place.name}/received`, `${messageId} of ${version}`, { qos: 2, messageId });
        await writer.expect('pubrec', { messageId });
      }
      writer.drop();
    }
  },
  async check(place) {
    for (const version of [4, 5] as const) {
      const writer = await resume(place, `writer${version}`, { version });
      writer.post(`${place.name}/received`, 'once more', { qos: 2, messageId: 7, dup: true });
      await writer.expect('pubrec', { messageId: 7 });
      for (const messageId of [7, 65_535]) {
        writer.send({ cmd: 'pubrel', messageId });
        const { reasonCode } = await writer.expect('pubcomp', { messageId });
        const isUnknown = place.isRestored && version === 5 && messageId !== 7;
        expect(reasonCode ?? 0).toBe(isUnknown ? 0x92 : 0);
      }
      await writer.disconnect();
    }
    const reader = await resume(place, 'received');
    const texts = await reader.receiveTexts(4);
    expect(texts).toEqual(['7 of 4', '65535 of 4', '7 of 5', '65535 of 5']);
    if (place.isRestored) expect(await reader.receiveTexts(2)).toEqual(['once more', 'once more']);
    await reader.expectNoMore();
    await reader.disconnect();
  },
};

const options: Content = {
  what: 'the options of subscriptions',
  async store(place) {
    const reader = await session(place, 'options');
    const at = (name: string) => `${place.name}/options/${name}`;
    await reader.subscribe(at('plain'), { qos: 0, id: 1 });
    await reader.subscribe(at('own'), { qos: 1, nl: true, rh: 2, id: 2 });
    await reader.subscribe(at('+'), { qos: 2, rap: true, rh: 1 });
    await reader.disconnect();
  },
  async check(place) {
    const reader = await resume(place, 'options');
    const at = (name: string) => `${place.name}/options/${name}`;
    // Both a subscription with an identifier and one without match this topic.
    await reader.publish(at('own'), 'mine', { qos: 2 });
    await reader.receive({ topic: at('own'), payload: 'mine', qos: 2 });
    await reader.expectNoMore();
    await reader.unsubscribe(at('+'));
    await reader.publish(at('own'), 'mine', { qos: 2 });
    // Messages of different topics may overtake each other, so each is received before the next is published.
    await withClient(place, async client => {
      await client.publish(at('own'), 'yours', { qos: 2, retain: true });
      const { properties } = await reader.receive({ payload: 'yours', qos: 1, retain: false });
      expect(properties?.subscriptionIdentifier).toBe(2);
      await client.publish(at('plain'), 'plain', { qos: 2 });
      await reader.receive({ payload: 'plain', qos: 0, properties: { subscriptionIdentifier: 1 } });
      await client.publish(at('own'), '', { qos: 0, retain: true });
    });
    await reader.disconnect();
  },
};

const SHARES = ['$share/gruppe-ä', '$oshare/ordered'];

const shared: Content = {
  what: 'shared subscriptions',
  async store(place) {
    for (const [i, share] of SHARES.entries()) {
      const reader = await session(place, `share${i}`);
      await reader.subscribe(`${share}/${place.name}/share/${i}/#`, { qos: 1, id: 5 });
      await reader.disconnect();
      await withClient(place, client => client.publish(`${place.name}/share/${i}`, 'waits', { qos: 1 }));
    }
  },
  async check(place) {
    for (const i of SHARES.keys()) {
      const reader = await resume(place, `share${i}`);
      await reader.receive({ payload: 'waits', properties: { subscriptionIdentifier: 5 } });
      await withClient(place, client => client.publish(`${place.name}/share/${i}/now`, 'new', { qos: 1 }));
      await reader.receive({ payload: 'new' });
      await reader.disconnect();
    }
  },
};

const wills: Content = {
  what: 'a delayed will, and none of a client that came back',
  async store(place) {
    const will = {
      topic: `${place.name}/wills`,
      payload: Buffer.from('lebt wohl'),
      qos: 2 as const,
      retain: true,
      properties: { willDelayInterval: FAR_SECONDS, contentType: 'text/plain' },
    };
    (await session(place, 'will', { will })).drop();
    (await session(place, 'back', { will })).drop();
    await (await session(place, 'back')).disconnect();
  },
  async check(place) {
    await withClient(place, async reader => {
      await reader.subscribe(`${place.name}/wills`, { qos: 2 });
      await (await resume(place, 'back')).disconnect();
      await reader.expectNoMore();
      // The end of a session also ends the delay of its will.
      await withClient(place, async () => undefined, { clientId: `${place.name}-will`, clean: true });
      await reader.receive({ payload: 'lebt wohl', qos: 2, properties: { contentType: 'text/plain' } });
      await reader.expectNoMore();
    });
  },
};

const RETAINED = [
  ['0', 'null', 0],
  ['1', 'eins', 1],
  ['2/größe/地/😀', 'zwei', 2],
  ['/leer//', 'empty levels', 1],
  ['large', bytes(100_000), 1],
] as const;

const retained: Content = {
  what: 'retained messages',
  async store(place) {
    const at = (topic: string) => `${place.name}/retained/${topic}`;
    const kept = { qos: 1, retain: true } as const;
    await withClient(place, async client => {
      await client.publish(at('1'), 'replaced', kept);
      await client.publish(at('deleted'), 'x', kept);
      await client.publish(at('deleted'), '', kept);
      await client.publish(at('brief'), 'x', { ...kept, properties: { messageExpiryInterval: 1 } });
      await client.publish(at('rich'), 'mit Eigenschaften', { ...kept, properties: RICH });
      for (const [topic, payload, qos] of RETAINED)
        await client.publish(at(topic), payload, { qos, retain: true });
    });
  },
  async check(place) {
    const at = (topic: string) => `${place.name}/retained/${topic}`;
    await withClient(place, async client => {
      await client.subscribe(at('#'), { qos: 2 });
      const found = new Map<string, Awaited<ReturnType<TestClient['receive']>>>();
      while (found.size < RETAINED.length + 1) {
        const message = await client.receive({ retain: true });
        expect(found.has(message.topic), `${message.topic} comes once`).toBe(false);
        found.set(message.topic, message);
      }
      await client.expectNoMoreRetained();
      expectRich(found.get(at('rich'))?.properties);
      for (const [topic, payload, qos] of RETAINED) {
        expect(found.get(at(topic))?.qos, topic).toBe(qos);
        expect(Buffer.from(payload).equals(found.get(at(topic))!.payload as Buffer), topic).toBe(true);
      }
    });
  },
};

const expiries: Content = {
  what: 'a session that never expires, and one that has expired',
  async store(place) {
    for (const [id, expiry] of EXPIRIES) {
      const client = await session(place, id, { expiry });
      await client.subscribe(`${place.name}/lives`, { qos: 1 });
      await client.disconnect();
    }
  },
  async check(place) {
    await (await resume(place, 'for-ever')).disconnect();
    const { connack } = await session(place, 'second', { expiry: 0 });
    expect(connack.sessionPresent).toBe(false);
  },
};

const EXPIRIES = [
  ['for-ever', 0xffff_ffff],
  ['second', 1],
] as const;

const tenants: Content = {
  what: 'tenants: the same client id and topic, and other messages',
  async store(place) {
    for (const user of [{}, TENANT_USER]) {
      const reader = await session(place, 'tenants', user);
      await reader.subscribe(`${place.name}/tenants`, { qos: 1, rh: 2 });
      await reader.disconnect();
      const text = 'username' in user ? 'of acme' : 'of nobody';
      const kept = { qos: 1, retain: true } as const;
      await withClient(place, client => client.publish(`${place.name}/tenants`, text, kept), user);
    }
  },
  async check(place) {
    for (const user of [{}, TENANT_USER]) {
      const payload = 'username' in user ? 'of acme' : 'of nobody';
      const reader = await resume(place, 'tenants', user);
      await reader.receive({ payload, retain: false });
      await reader.subscribe(`${place.name}/tenants`, { qos: 1 });
      await reader.receive({ payload, retain: true });
      await reader.expectNoMore();
      await reader.disconnect();
    }
  },
};

const CONTENTS = [queues, inFlight, received, options, shared, wills, retained, expiries, tenants];

/** The client id of a session that exists in every archive, each time with other subscriptions and queued messages. */
export const EVERYWHERE = 'everywhere';

export async function store(target: Target, name: string): Promise<void> {
  for (const copy of COPIES)
    for (const content of CONTENTS) await content.store({ target, name: `${name}/${copy}` });
  const place = { target, name };
  const client = await connect(target, {
    version: 5,
    clientId: EVERYWHERE,
    clean: false,
    expiry: FAR_SECONDS,
  });
  await client.subscribe([`${EVERYWHERE}/all`, `${EVERYWHERE}/${name}`], { qos: 1 });
  await client.disconnect();
  await withClient(place, async publisher => {
    await publisher.publish(`${EVERYWHERE}/all`, `for all, at ${name}`, { qos: 1, retain: true });
    await publisher.publish(`${EVERYWHERE}/${name}`, `only at ${name}`, { qos: 1 });
  });
}

export function expectRestored(target: Target, name: string, copy: (typeof COPIES)[number]): Promise<void> {
  return expectStored(target, name, copy, true);
}

/** Checks all contents of one copy. Each copy can be checked only once. */
export async function expectStored(
  target: Target,
  name: string,
  copy: (typeof COPIES)[number],
  isRestored = false,
): Promise<void> {
  const checks = CONTENTS.map(({ what, check }) =>
    check({ target, name: `${name}/${copy}`, isRestored }).catch(error => {
      throw new Error(`${what}, of ${name}/${copy}: ${error.message}`, { cause: error });
    }),
  );
  await Promise.all(checks);
}

/** Entries of the map, which `shoalmq kv` puts and gets. */
const ENTRIES = [
  ['mode', 'calm'],
  ['größe/地', 'grün'],
  ['long', 'x'.repeat(5000)],
] as const;

function kv(dataDir: string, ...args: string[]) {
  return runCli(['kv', ...args, '--set', `node.dataDir=${dataDir}`]);
}

export async function storeEntries(dataDir: string, name: string): Promise<void> {
  for (const [key, value] of [...ENTRIES, ['deleted', 'x']] as const)
    await eventually(async () => {
      const { code, stderr } = await kv(dataDir, 'put', `${name}/${key}`, value);
      expect(code, stderr).toBe(0);
    });
  expect((await kv(dataDir, 'delete', `${name}/deleted`)).code).toBe(0);
}

export async function expectEntries(dataDir: string, name: string): Promise<void> {
  for (const [key, value] of ENTRIES) {
    const { code, stdout, stderr } = await kv(dataDir, 'get', `${name}/${key}`);
    expect({ code, stderr, stdout: stdout.trimEnd() }, key).toEqual({ code: 0, stderr: '', stdout: value });
  }
  expect((await kv(dataDir, 'get', `${name}/deleted`)).code).toBe(1);
}
