/** `features.sparkplugAware` on a broker without sockets and clocks. test/long/sparkplug/sparkplug-aware.test.ts has the specification. */
import { afterEach, describe, expect, it } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { birthFilterOf } from '../../../../../src/common/sparkplug/topics.js';
import { covers, matches } from '../../../../../src/common/topic/topic.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const NOT_AUTHORIZED = 0x87;
const STORED = { clientId: 'stored', clean: false, expiry: 600 };
const ALL = '$sparkplug/certificates/#';
const birthOf = (group: string) => `spBv1.0/${group}/NBIRTH/edge`;
const certificateOf = (group: string) => `$sparkplug/certificates/${birthOf(group)}`;
let broker: Broker;
afterEach(() => broker?.close());

/** The user name is the tenant, and clients without one belong to `acme`. */
function start(isOn: boolean, options: BrokerOptions = {}): void {
  const authenticate = ({ userName = 'acme' }) => ({ kind: 'accept', tenant: userName, user: '' }) as const;
  const features = { sparkplugAware: isOn, queueQos0: true };
  broker = new Broker({ shards: 2, features, authenticator: { ...acceptAll, authenticate }, ...options });
}

/** No time passes, so the setting must apply at once. */
function switchOn(): void {
  const record = { name: 'acme', state: 'active', changedAtMs: 0, features: { sparkplugAware: true } };
  for (const { tenants } of broker.shards) tenants.apply([['$records/tenant/acme', JSON.stringify(record)]]);
}

function certificates(client = {}): string[] {
  const reader = broker.connect(client);
  reader.subscribe(ALL);
  broker.advance(1_000);
  return reader.payloads();
}

it('the filter of the births matches exactly the births of the certificates that a filter matches', () => {
  const levels = [
    ['$sparkplug', '+'],
    ['certificates', 'other', '+'],
    ['spBv1.0', 'other', '+'],
    ['g', '+'],
    ['NBIRTH', '+'],
    ['edge', '+'],
  ];
  let prefixes = [''];
  for (const choices of [...levels, []]) {
    for (const filter of prefixes.flatMap(prefix => [`${prefix}#`, prefix.slice(0, -1)]))
      for (const group of ['g', 'h']) {
        const births = birthFilterOf(filter);
        const isMatch = births !== undefined && matches(births, birthOf(group));
        expect(isMatch, filter).toBe(matches(filter, certificateOf(group)));
      }
    prefixes = prefixes.flatMap(prefix => choices.map(level => `${prefix}${level}/`));
  }
});

describe('a certificate', () => {
  it('is made only for births, and only in a tenant with the setting', () => {
    start(false);
    switchOn();
    for (const username of ['acme', 'other']) {
      const edge = broker.connect({ username });
      for (const rest of ['NBIRTH/e', 'NDATA/e', 'NBIRTH/e/d', 'DBIRTH/e', 'NBIRTH/', 'DBIRTH/e/d'])
        edge.publish(`spBv1.0/g/${rest}`, rest);
    }
    expect(certificates()).toEqual(['DBIRTH/e/d', 'NBIRTH/e']);
    expect(certificates({ username: 'other' })).toEqual([]);
  });

  it('precedes its birth, keeps its properties, and follows each birth of a burst', () => {
    start(true);
    const [host, edge] = [broker.connect(), broker.connect({ shard: 1 })];
    host.subscribe([ALL, 'spBv1.0/#'], { qos: 1 });
    const properties = { contentType: 'protobuf' };
    expect(edge.publish(birthOf('g'), 'first', { qos: 1, properties }).reasonCode ?? 0).toBe(0);
    expect(host.messages()).toMatchObject([
      { topic: certificateOf('g'), qos: 0, properties },
      { topic: birthOf('g'), qos: 1 },
    ]);
    const topic = Buffer.from(birthOf('g'));
    const packet = (text: string) =>
      Buffer.from([0x30, topic.length + 4, 0, topic.length, ...topic, 0, text.charCodeAt(0)]);
    edge.socket.send(Buffer.concat(['a', 'b', 'c'].map(packet)));
    broker.pump();
    expect(host.payloads().join('')).toBe('aabbcc');
    expect(certificates()).toEqual(['c']);
  });

  it('is not made of a birth that its client may not publish, and one without a name is counted', () => {
    const authorizer = {
      version: 0,
      mayPublish: (_, topic) => topic !== birthOf('g'),
      maySubscribe: () => true,
    };
    start(true, { authorizer, limits: { topicBytesMax: 65_535, topicLevelBytesMax: 65_535 } });
    const edge = broker.connect();
    edge.publish(birthOf('g'), 'denied');
    edge.publish(birthOf('g'.repeat(65_500)), 'too long');
    expect(certificates()).toEqual([]);
    expect(broker.drops(DROP.LIMIT)).toBe(1);
  });
});

describe('no client writes a certificate', () => {
  const forged = { topic: certificateOf('g'), payload: 'forged', qos: 1, retain: true } as const;
  const delayed = `$delayed/1/${forged.topic}`;

  it.each([forged.topic, delayed])('by a message or a will to %s', topic => {
    start(true);
    const client = broker.connect();
    client.publish(birthOf('g'), 'true');
    for (const payload of ['forged', ''])
      expect(client.publish(topic, payload, forged).reasonCode).toBe(NOT_AUTHORIZED);
    const dying = broker.socket();
    dying.sendConnect({ clientId: 'dying', will: { ...forged, topic } });
    broker.advance(3_000);
    dying.take('connack', { reasonCode: NOT_AUTHORIZED });
    expect(certificates()).toEqual(['true']);
  });

  it('by a topic that a plugin has changed', () => {
    start(true, { intercept: Object.assign(() => ({ topic: forged.topic }), { report() {} }) });
    expect(broker.connect().publish('other', 'forged', forged).reasonCode).toBe(NOT_AUTHORIZED);
    expect(certificates()).toEqual([]);
  });

  it('by a will or a delayed message from before the setting', () => {
    start(false);
    const clean = broker.connect({ will: forged });
    clean.publish(delayed, 'forged', forged);
    broker.connect({ ...STORED, will: { ...forged, properties: { willDelayInterval: 1 } } }).cut();
    switchOn();
    clean.cut();
    broker.advance(3_000);
    expect(certificates()).toEqual([]);
    expect(broker.drops(DROP.NOT_AUTHORIZED)).toBe(3);
  });

  it.each([forged.topic, '$SYS/forged', 'denied'])(
    'or %s by repeating the packet id of a QoS 2 message',
    topic => {
      start(true, {
        authorizer: { version: 0, mayPublish: (_, name) => name !== 'denied', maySubscribe: () => true },
      });
      const first = broker.connect(STORED);
      const id = first.sendPublish('allowed', 'true', { qos: 2 });
      broker.pump();
      first.cut();
      broker.connect(STORED).sendPublish(topic, 'forged', { qos: 2, id, dup: true, retain: true });
      broker.pump();
      const reader = broker.connect();
      reader.subscribe(topic);
      broker.advance(1_000);
      expect(reader.payloads()).toEqual([]);
    },
  );

  it('unless the setting is off', () => {
    start(false);
    broker.connect().publish(forged.topic, 'own', forged);
    expect(certificates()).toEqual(['own']);
  });
});

describe('a client that may read certificates, but only some births,', () => {
  let readable: string[];
  const authorizer = {
    version: 0,
    takesWider: true,
    mayPublish: () => true,
    maySubscribe: (_, filter: string) => readable.some(rule => covers(rule.split('/'), filter.split('/'))),
  };
  function allow(births: string): void {
    readable = ['$sparkplug/#', births];
    authorizer.version++;
  }
  function beBorn(): void {
    const edge = broker.connect({ shard: 1 });
    for (const group of ['hidden', 'open']) edge.publish(birthOf(group), group);
  }
  function subscriber(filter: string, client = {}): TestClient {
    const host = broker.connect(client);
    expect(host.subscribe(filter, { qos: 1 })).toEqual([1]);
    return host;
  }

  it.each([ALL, '$sparkplug/#', '$sparkplug/+/+/+/NBIRTH/+'])(
    'gets only those live and retained from %s',
    filter => {
      allow('spBv1.0/open/#');
      start(true, { authorizer });
      const early = subscriber(filter);
      beBorn();
      const late = subscriber(filter);
      broker.advance(1_000);
      expect([early.receive(), late.receive()]).toEqual([['open'], ['open']]);
    },
  );

  it('is refused a wider filter if the rules do not filter, and always in a shared group', () => {
    allow('spBv1.0/open/#');
    const narrow = '$sparkplug/certificates/spBv1.0/open/#';
    for (const [takesWider, prefix] of [
      [false, ''],
      [true, '$share/g/'],
    ] as const) {
      start(true, { authorizer: { ...authorizer, takesWider } });
      const filters = [ALL, certificateOf('hidden'), narrow].map(filter => prefix + filter);
      expect(broker.connect().subscribe(filters)).toEqual([NOT_AUTHORIZED, NOT_AUTHORIZED, 0]);
    }
  });

  it.each([
    [ALL, ['open']],
    [`$share/g/${ALL}`, []],
  ])('loses the others of %s when its rights change', (filter, rest) => {
    allow('spBv1.0/#');
    start(true, { authorizer });
    const host = subscriber(filter);
    allow('spBv1.0/open/#');
    broker.advance(2_000);
    beBorn();
    expect(host.receive()).toEqual(rest);
  });

  it.each([ALL, `$share/g/${ALL}`])('gets only those from the queue of %s', filter => {
    allow('spBv1.0/#');
    start(true, { authorizer });
    subscriber(filter, STORED).disconnect();
    beBorn();
    allow('spBv1.0/open/#');
    expect(broker.connect(STORED).receive()).toEqual(['open']);
  });

  it('gets only those if it has subscribed before the setting', () => {
    allow('spBv1.0/open/#');
    start(false, { authorizer });
    const host = subscriber(ALL);
    switchOn();
    beBorn();
    expect(host.receive()).toEqual(['open']);
  });

  it('is also judged by a server', async () => {
    allow('#');
    const decide = async (_, action, filter) => action === 'publish' || filter !== birthOf('hidden');
    start(true, { authorizer: { ...authorizer, decide } });
    const host = broker.connect();
    host.sendSubscribe([certificateOf('hidden'), certificateOf('open')]);
    for (let round = 0; round < 3; round++) await broker.settle();
    expect(host.take('suback').granted).toEqual([NOT_AUTHORIZED, 0]);
  });
});
