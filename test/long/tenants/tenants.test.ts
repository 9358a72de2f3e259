/** Every setting and every quota of a tenant on a cluster of three. They are set on node a, and observed on b and c. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { SECTIONS, SETTINGS } from '../../../src/broker/tenants/settings.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import {
  attempt,
  type ConnectOptions,
  connackCode,
  connect,
  type TestClient,
  unique,
} from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';

const QUOTA_EXCEEDED = 0x97;
const NO_SUBSCRIBERS = 0x10;
const STORED = { clean: false, expiry: 600 };
/** Each change of settings also sets this limit, by which a CONNACK shows that its node has the change. */
const MARK = 7;

/** The user name is the tenant, and the password is the user. */
const PLUGIN = `export const hooks = {
  authenticator: {
    authenticate: ({ userName, password }) =>
      ({ kind: 'accept', tenant: userName, user: Buffer.from(password ?? '').toString() }),
    continue() {},
  },
  tenants: {
    settingsOf(tenant) {
      if (tenant === 'broken') throw new Error('no plan');
      return tenant === 'planned' ? { limits: { qosMax: 1 } } : undefined;
    },
  },
  balancer: { redirect: ({ tenant }) => (tenant === 'moved' ? { serverReference: 'other:1883' } : undefined) },
};`;

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-tenants-'));
writeFileSync(join(directory, 'plugin.mjs'), PLUGIN);
afterAll(() => rmSync(directory, { recursive: true }));

const hosts = useCluster({
  'auth.plugin': join(directory, 'plugin.mjs'),
  'listeners.tcp.host': '127.0.0.1',
  'metrics.tenantsMax': 3,
  'limits.burstBytesMax': 0,
});
const [A, B, C] = [0, 1, 2];
const api = (node = A) => new ApiClient(hosts[node].broker);

class Tenant {
  readonly name: string;

  constructor(name = unique('tenant')) {
    this.name = name;
  }

  get path(): string {
    return `/api/v1/tenants/${this.name}`;
  }

  connect(node: number, options: ConnectOptions = {}): Promise<TestClient> {
    return connect(hosts[node].broker, { version: 5, username: this.name, ...options });
  }

  attempt(node: number, options: ConnectOptions = {}): Promise<TestClient> {
    return attempt(hosts[node].broker, { version: 5, username: this.name, ...options });
  }

  /** Stores settings, and waits until nodes b and c apply them. */
  async set(settings: { limits?: object }): Promise<void> {
    const limits = { topicAliasMax: MARK, ...settings.limits };
    expect(await api().status(`PUT ${this.path}`, { ...settings, limits })).toBe(200);
    for (const node of [B, C])
      await until('the settings apply', async () => {
        const probe = await this.attempt(node);
        probe.drop();
        return (
          connackCode(probe) !== 0 || probe.connack.properties?.topicAliasMaximum === limits.topicAliasMax
        );
      });
  }

  /** Waits until a node reports this usage. */
  async uses(usage: object, node = C): Promise<void> {
    await eventually(async () =>
      expect((await api(node).send(`GET ${this.path}`)).body.usage).toMatchObject(usage),
    );
  }

  /** Leaves a persistent session that subscribes to `t`. */
  async leaveSession(clientId: string): Promise<void> {
    const client = await this.connect(B, { clientId, ...STORED });
    await client.subscribe('t', { qos: 1 });
    await client.disconnect();
  }
}

const naming = (quota: string) => ({
  reasonCode: QUOTA_EXCEEDED,
  properties: { reasonString: `the tenant has reached quotas.${quota}` },
});

async function pubackOf(client: TestClient, topic: string, payload: string, retain = false) {
  return client.expect('puback', { messageId: client.post(topic, payload, { qos: 1, retain }) });
}

type Check = (tenant: Tenant) => Promise<void>;

const announces =
  (properties: object, options?: ConnectOptions): Check =>
  async tenant =>
    expect((await tenant.connect(B, options)).connack.properties).toMatchObject(properties);

const refuses =
  (options: ConnectOptions, code: number): Check =>
  async tenant =>
    expect(connackCode(await tenant.attempt(B, options))).toBe(code);

const answersDelayed =
  (code: number): Check =>
  async tenant =>
    expect(await (await tenant.connect(B)).publish('$delayed/60/t', 'x', { qos: 1 })).toBe(code);

const refusesTopic =
  (topic: string): Check =>
  async tenant => {
    const client = await tenant.connect(B);
    expect([await client.publish(topic, '', { qos: 1 }), await client.subscribe(topic)]).toEqual([
      0x90,
      [0x8f],
    ]);
  };

const refusesFilter =
  (filter: string, code: number, id?: number): Check =>
  async tenant =>
    expect(await (await tenant.connect(B)).subscribe(filter, { id })).toEqual([code]);

const disconnectsFor =
  (payload: string, options: object, code: number): Check =>
  async tenant => {
    const client = await tenant.connect(B);
    client.post('t', payload, options);
    await client.expectRefused(code);
  };

/** Publishes three messages of 400 bytes on node c for a session that was left on node b. */
const queues =
  (kept: string): Check =>
  async tenant => {
    await tenant.leaveSession('absent');
    const publisher = await tenant.connect(C);
    for (const digit of '123') await publisher.publish('t', digit.repeat(400), { qos: 1 });
    const back = await tenant.connect(C, { clientId: 'absent', ...STORED });
    expect((await back.receiveTexts(2)).map(text => text[0]).join('')).toBe(kept);
    await back.expectNoMore();
  };

/** Sends 1,000 messages at once under a rate of about ten a second, and then lifts the rate. */
const slowsDown =
  (lifted: object): Check =>
  async tenant => {
    const [publisher, subscriber] = [await tenant.connect(B), await tenant.connect(C)];
    await subscriber.subscribe('t', { qos: 1 });
    const payloads = Array.from({ length: 1_000 }, (_, at) => `${at}`);
    const packets = payloads.map((payload, at) => ({
      cmd: 'publish',
      topic: 't',
      payload,
      qos: 1,
      messageId: at + 1,
    }));
    publisher.sendBytes(Buffer.concat(packets.map(packet => publisher.encode(packet))));
    const received = await subscriber.receiveTexts(15);
    await subscriber.ping();
    // Without a rate, the subscriber's whole window of 256 messages would have come.
    expect(subscriber.unread.length).toBeLessThan(200);
    await api().send(`PUT ${tenant.path}`, lifted);
    expect([...received, ...(await subscriber.receiveTexts(985))]).toEqual(payloads);
  };

/** Each key has its value, what a client then observes, and any further limits that the check needs. */
const CASES: Record<string, [value: unknown, check: Check, limits?: object]> = {
  'quotas.connectionsMax': [
    2,
    async tenant => {
      await tenant.uses({ connections: 0 });
      const first = await eventually(() => tenant.connect(A));
      await eventually(() => tenant.connect(B));
      await eventually(async () => {
        const third = await tenant.attempt(C);
        third.drop();
        expect(third.connack).toMatchObject(naming('connectionsMax'));
      });
      first.drop();
      await eventually(() => tenant.connect(C));
    },
  ],
  'quotas.persistentSessionsMax': [
    1,
    async tenant => {
      await tenant.leaveSession('first');
      await eventually(async () => {
        const second = await tenant.attempt(C, STORED);
        if (connackCode(second) === 0) await second.disconnect(0, { sessionExpiryInterval: 0 });
        expect(second.connack).toMatchObject(naming('persistentSessionsMax'));
      });
      await tenant.connect(C, { clientId: 'first', ...STORED });
      await tenant.uses({ persistentSessions: 1 });
    },
  ],
  'quotas.subscriptionsMax': [
    2,
    async tenant => {
      await tenant.leaveSession('absent');
      await (await tenant.connect(A)).subscribe('a');
      const client = await tenant.connect(C);
      await eventually(async () => {
        await client.unsubscribe('c');
        expect(await client.subscribe('c')).toEqual([QUOTA_EXCEEDED]);
      });
    },
  ],
  'quotas.queuedBytesMax': [
    100,
    async tenant => {
      await tenant.leaveSession('absent');
      const publisher = await tenant.connect(C);
      expect(await publisher.publish('t', 'x'.repeat(100), { qos: 1 })).toBe(0);
      await eventually(async () =>
        expect(await pubackOf(publisher, 't', '')).toMatchObject(naming('queuedBytesMax')),
      );
    },
  ],
  'quotas.retainedMessagesMax': [
    1,
    async tenant => {
      const client = await tenant.connect(B);
      for (const payload of ['first', 'second'])
        expect((await pubackOf(client, 'a', payload, true)).reasonCode).toBe(0x10);
      const other = await tenant.connect(C);
      await other.subscribe('a');
      await other.receive({ payload: 'second' });
      expect(await pubackOf(other, 'b', 'x', true)).toMatchObject(naming('retainedMessagesMax'));
      await tenant.uses({ retainedMessages: 1 });
    },
  ],
  'quotas.retainedBytesMax': [
    100,
    async tenant =>
      expect(await pubackOf(await tenant.connect(B), 'a', 'x'.repeat(100), true)).toMatchObject(
        naming('retainedBytesMax'),
      ),
  ],
  'quotas.connectsPerSecondMax': [
    1,
    tenant =>
      eventually(async () => {
        const clients = await Promise.all([B, B, B].map(node => tenant.attempt(node)));
        expect(clients.find(client => connackCode(client) !== 0)?.connack).toMatchObject(
          naming('connectsPerSecondMax'),
        );
      }),
  ],
  'quotas.messagesInPerSecondMax': [10, slowsDown({ quotas: { messagesInPerSecondMax: null } })],
  'quotas.bytesInPerSecondMax': [100, slowsDown({ quotas: { bytesInPerSecondMax: null } })],
  'quotas.messagesOutPerSecondMax': [10, slowsDown({ quotas: { messagesOutPerSecondMax: null } })],
  'quotas.bytesOutPerSecondMax': [100, slowsDown({ quotas: { bytesOutPerSecondMax: null } })],
  'limits.clientMessagesPerSecondMax': [10, slowsDown({ limits: { clientMessagesPerSecondMax: null } })],
  'limits.clientBytesPerSecondMax': [100, slowsDown({ limits: { clientBytesPerSecondMax: null } })],
  'limits.packetBytesMax': [200, disconnectsFor('x'.repeat(200), {}, 0x95)],
  'limits.keepAliveSecondsMax': [90, announces({ serverKeepAlive: 90 }, { keepalive: 600 })],
  'limits.keepAliveSecondsDefault': [300, announces({ serverKeepAlive: 300 })],
  'limits.clientIdBytesMax': [23, refuses({ clientId: 'x'.repeat(24) }, 0x85)],
  'limits.topicBytesMax': [16, refusesTopic('abcdefgh/abcdefgh')],
  'limits.topicLevelsMax': [2, refusesTopic('a/b/c')],
  'limits.topicLevelBytesMax': [16, refusesTopic('x'.repeat(17))],
  'limits.subscriptionsPerSessionMax': [
    1,
    async tenant =>
      expect(await (await tenant.connect(B)).subscribe(['a', 'b'])).toEqual([0, QUOTA_EXCEEDED]),
  ],
  'limits.inflightInboundMax': [1, announces({ receiveMaximum: 1 })],
  'limits.inflightOutboundMax': [
    1,
    async tenant => {
      const client = await tenant.connect(B);
      await client.subscribe('t', { qos: 1 });
      for (const payload of '12') await client.publish('t', payload, { qos: 1 });
      await client.ping();
      expect(client.unread).toHaveLength(1);
      expect(await client.receiveTexts(2)).toEqual(['1', '2']);
    },
  ],
  'limits.topicAliasMax': [2, disconnectsFor('', { properties: { topicAlias: 3 } }, 0x94)],
  'limits.qosMax': [0, disconnectsFor('', { qos: 1 }, 0x9b)],
  'limits.sessionExpirySecondsMax': [60, announces({ sessionExpiryInterval: 60 }, STORED)],
  'limits.queueMessagesMax': [2, queues('12')],
  'limits.queueBytesMax': [1_024, queues('12')],
  'limits.queueDropPolicy': ['oldest', queues('23'), { queueMessagesMax: 2 }],
  'limits.connectionBufferBytesMax': [
    16_384,
    async tenant => {
      // The copies for three subscriptions are written in one turn, and the first fills the buffer.
      const client = await tenant.connect(B);
      for (const [at, filter] of ['t', '+', '#'].entries()) await client.subscribe(filter, { id: at + 1 });
      await client.publish('t', 'x'.repeat(20_000), { qos: 1 });
      await client.ping();
      expect(client.unread).toHaveLength(1);
    },
  ],
  'limits.willBytesMax': [1, refuses({ will: { topic: 't', payload: Buffer.from('xx') } }, QUOTA_EXCEEDED)],
  'limits.delayedMessagesMax': [0, answersDelayed(QUOTA_EXCEEDED)],
  'limits.delayedBytesMax': [10, answersDelayed(QUOTA_EXCEEDED)],
  'features.delayedMessages': [false, answersDelayed(NO_SUBSCRIBERS)],
  'features.mqtt31': [false, refuses({ version: 3 }, 1)],
  'features.mqtt311': [false, refuses({ version: 4 }, 1)],
  'features.mqtt5': [false, refuses({}, 0x84)],
  'features.retain': [false, disconnectsFor('x', { retain: true }, 0x9a)],
  'features.wildcards': [false, refusesFilter('a/#', 0xa2)],
  'features.sharedSubscriptions': [false, refusesFilter('$share/g/a', 0x9e)],
  'features.subscriptionIdentifiers': [false, refusesFilter('a', 0xa1, 1)],
  'features.copyPerSubscription': [
    false,
    async tenant => {
      const client = await tenant.connect(B);
      for (const [at, filter] of ['t', '+'].entries()) await client.subscribe(filter, { id: at + 1 });
      client.post('t', '');
      expect([(await client.receive()).properties?.subscriptionIdentifier].flat().sort()).toEqual([1, 2]);
    },
  ],
  'features.conflatedTopics': [
    ['t'],
    async tenant => {
      const [viewer, publisher] = [await tenant.connect(B), await tenant.connect(C)];
      await viewer.subscribe('t');
      viewer.wire.pause();
      await until('a message is replaced', async () => {
        for (let left = 10; left > 0; left--) publisher.post('t', Buffer.alloc(16_384));
        return (await hosts[B].broker.metric('shoalmq_conflated_total')) > 0;
      });
    },
  ],
  'features.deviceHistory': [
    false,
    async tenant => {
      const usual = new Tenant();
      const goneOf = async ({ name }: Tenant) =>
        (await api().send(`GET /api/v1/devices?view=gone&tenant=${name}`)).body.items;
      for (const each of [tenant, usual]) await (await each.connect(B, { clientId: 'tab' })).disconnect();
      await eventually(async () => expect(await goneOf(usual)).toHaveLength(1));
      // The client that has waited for the setting may have connected before it.
      expect(await goneOf(tenant)).not.toContainEqual(expect.objectContaining({ clientId: 'tab' }));
    },
  ],
  'features.takeoverByOtherUsers': [
    true,
    async tenant => {
      const login = (user: string) => ({ clientId: 'lamp', password: user, ...STORED });
      const strict = new Tenant();
      for (const each of [tenant, strict]) await (await each.connect(B, login('first'))).disconnect();
      expect(connackCode(await strict.attempt(C, login('second')))).not.toBe(0);
      expect((await tenant.connect(C, login('second'))).connack.sessionPresent).toBe(true);
    },
  ],
  'features.sparkplugAware': [
    true,
    async tenant => {
      await (await tenant.connect(B)).publish('spBv1.0/g/NBIRTH/e', 'birth', { qos: 1 });
      const host = await tenant.connect(C);
      await host.subscribe('$sparkplug/#');
      await host.receive({ topic: '$sparkplug/certificates/spBv1.0/g/NBIRTH/e', payload: 'birth' });
    },
  ],
  'features.queueQos0': [
    true,
    async tenant => {
      await tenant.leaveSession('away');
      const publisher = await tenant.connect(C);
      publisher.post('t', 'kept');
      await publisher.ping();
      await (await tenant.connect(C, { clientId: 'away', ...STORED })).receive({ payload: 'kept', qos: 0 });
    },
  ],
};

describe('a setting applies on the other nodes', () => {
  it('has a case for each', () => {
    const keys = SECTIONS.flatMap(section => Object.keys(SETTINGS[section]).map(key => `${section}.${key}`));
    expect(Object.keys(CASES).sort()).toEqual(keys.sort());
  });

  it.each(Object.keys(CASES))('%s', async path => {
    const [value, check, limits] = CASES[path];
    const [section, key] = path.split('.');
    const tenant = new Tenant();
    await tenant.set({ [section]: { ...limits, [key]: value } });
    await check(tenant);
  });
});

describe('a tenant', () => {
  it('is configured, listed, suspended and resumed by commands', async () => {
    const tenant = new Tenant('acme');
    const run = (...args: string[]) => api().run('tenants', ...args);
    expect((await run('set', 'acme', 'quotas.conections=5')).stderr).toContain('it has connectionsMax');
    expect((await run('suspend', 'acme')).stderr).toContain('this tenant has no settings');
    await run('set', 'acme', 'quotas.connectionsMax=5', 'features.retain=true');
    const client = await tenant.connect(C, { clientId: 'lamp', ...STORED });
    await tenant.uses({ connections: 1 }, A);
    expect((await run('list')).stdout).toMatch(/^acme +active +1\/5 /m);
    expect((await run('suspend', 'acme')).stdout).toMatch(/acme is suspended.*features.retain=true/s);
    await client.expectRefused(0x98);
    expect(connackCode(await tenant.attempt(C))).toBe(0x87);
    expect(await api(C).status('POST /api/v1/publish?tenant=acme', { topic: 't', payload: '' })).toBe(409);
    await run('resume', 'acme');
    const back = await eventually(() => tenant.connect(C, { clientId: 'lamp', ...STORED }));
    expect(back.connack.sessionPresent).toBe(true);
  });

  it('shows its usage to its own key, which can neither raise a quota nor publish past it', async () => {
    const tenant = new Tenant();
    await tenant.set({ quotas: { messagesInPerSecondMax: 1 } });
    const own = await api(B).newKey(tenant.name, 'administrator', tenant.name);
    expect((await own.send('GET /api/v1/tenants')).body.items).toMatchObject([{ name: tenant.name }]);
    expect(await own.status('GET /api/v1/tenants/acme')).toBe(403);
    expect(await own.status(`PUT ${tenant.path}`, { quotas: { messagesInPerSecondMax: 9 } })).toBe(403);
    expect(await own.status(`DELETE ${tenant.path}`)).toBe(403);
    const messages = new Array(5).fill({ topic: 't', payload: '' });
    expect(JSON.stringify((await own.send('POST /api/v1/publish/bulk', { messages })).body)).toContain(
      'refused',
    );
    await eventually(async () =>
      expect((await own.send(`GET ${tenant.path}`)).body.refusals).toBeGreaterThan(0),
    );
  });

  it('is deleted with all its data, and nothing of a tenant with a longer name', SMOKE, async () => {
    const [gone, kept] = [new Tenant('shop'), new Tenant('shop2')];
    const clients: TestClient[] = [];
    for (const tenant of [gone, kept]) {
      await tenant.leaveSession('absent');
      const will = { topic: 'will', payload: Buffer.from('x'), retain: true };
      const client = await tenant.connect(C, { ...STORED, will });
      for (const topic of ['t', '$own/t', '$delayed/3600/$own/t'])
        await client.publish(topic, 'x', { qos: 1, retain: true });
      clients.push(client);
      await api().send(`PUT /api/v1/users/bob?tenant=${tenant.name}`, { password: 'secret' });
      await api().send(`PUT /api/v1/access-rules/all?tenant=${tenant.name}`, { rules: [] });
      await api().send(`POST /api/v1/bans?tenant=${tenant.name}`, { kind: 'user', who: 'eve' });
      await api().newKey(tenant.name, 'viewer', tenant.name);
    }
    const usage = { connections: 1, persistentSessions: 2, subscriptions: 1, retainedMessages: 2 };
    await gone.uses(usage, A);
    expect((await api().run('tenants', 'delete', 'shop')).stderr).toContain('nothing was changed');
    expect((await api().run('tenants', 'delete', 'shop', '--yes')).stdout).toContain('is deleted');
    await clients[0].expectRefused(0x98);
    await until('it is gone', async () => (await api(C).status(`GET ${gone.path}`)) === 404);
    for (const list of ['users', 'access-rules', 'bans', 'keys']) {
      const { items } = (await api().send(`GET /api/v1/${list}`)).body;
      expect(
        items.map(({ tenant }) => tenant).filter(name => name.startsWith('shop')),
        list,
      ).toEqual(['shop2']);
    }
    await kept.uses(usage);
    const delayedOf = async ({ name }: Tenant) =>
      (await api(B).send(`GET /api/v1/delayed?tenant=${name}`)).body.items.length;
    expect([await delayedOf(gone), await delayedOf(kept)]).toEqual([0, 1]);
    const fresh = await eventually(() => gone.connect(B, { clientId: 'absent', ...STORED }));
    expect(fresh.connack.sessionPresent).toBe(false);
    await fresh.subscribe(['will', '$own/#']);
    await fresh.expectNoMoreRetained();
  });

  it('gets settings and redirections from a plugin', async () => {
    await announces({ maximumQoS: 1 })(new Tenant('planned'));
    await refuses({}, 0x88)(new Tenant('broken'));
    const { connack } = await new Tenant('moved').attempt(B);
    expect(connack).toMatchObject({ reasonCode: 0x9c, properties: { serverReference: 'other:1883' } });
  });

  it('has series of its own in the metrics, up to a bound', async () => {
    for (let i = 0; i < 5; i++) await new Tenant().connect(B);
    await eventually(async () => {
      const text = await (await fetch(`http://127.0.0.1:${hosts[B].broker.metricsPort}/metrics`)).text();
      const series = [...text.matchAll(/^shoalmq_tenant_connections\{tenant=".*"\} (\d+)$/gm)];
      expect([series.length, series.reduce((sum, [, count]) => sum + Number(count), 0)]).toEqual([4, 5]);
    });
  });

  it('gets back the quota that a dead node has used, which learns the usage when it returns', async () => {
    const tenant = new Tenant();
    await tenant.set({ quotas: { connectionsMax: 1 } });
    await eventually(() => tenant.connect(C));
    await tenant.uses({ connections: 1 }, B);
    await hosts[C].broker.kill9();
    await tenant.uses({ connections: 0 }, B);
    await eventually(() => tenant.connect(B));
    await hosts[C].broker.launch();
    await tenant.uses({ connections: 1 }, C);
  });
});
