/** The behaviour that sinks of all kinds share, against a real server. */
import { afterEach, expect, it, type TestOptions } from 'vitest';
import type { SinkRecord } from '../../src/integrations/connector/sink-record.js';
import { Broker, type Settings } from '../support/e2e/broker.js';
import { connect, cutAllClients } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import type { SinkTarget } from '../support/e2e/http-target.js';
import { bridgesOf, expectConnected } from '../support/long/bridge-rig.js';
import { bridgeSettings } from '../support/unit/integrations/bridge/settings.js';

/** Returns a function that starts a broker with these bridges, whose topics are `NAME/#` unless they have others. */
export function useSinkBrokers() {
  const brokers: Broker[] = [];
  afterEach(async () => {
    cutAllClients();
    for (const broker of brokers.splice(0)) {
      expect(await broker.stop(), broker.log()).toEqual({ code: 0, signal: null });
      broker.removeFiles();
    }
  });
  return async (bridges: Record<string, object>, set: Settings = {}): Promise<Broker> => {
    const waits = { reconnectMinMs: 50, reconnectMaxMs: 200 };
    const all = Object.entries(bridges).map(([name, one]) => [
      name,
      { topics: [{ filter: `${name}/#` }], ...waits, ...one },
    ]);
    const broker = new Broker({
      set: { ...bridgeSettings(Object.fromEntries(all), true), 'admin.port': 0, ...set },
    });
    brokers.push(broker);
    await broker.start();
    return broker;
  };
}

/** Leaves repetitions out. Kafka and HTTP may get some. */
export function readWhenThere(target: SinkTarget, name: string, count: number): Promise<SinkRecord[]> {
  return eventually(async () => {
    const records = [...new Map((await target.read(name)).map(record => [record.id, record])).values()];
    expect(records.length).toBe(count);
    return records;
  });
}

export function expectProblem(broker: Broker, name: string, problem: RegExp, remedy = /(?:)/): Promise<void> {
  return eventually(async () => {
    const row = (await bridgesOf(broker)).find(one => one.name === name)!;
    expect(`${row.state}: ${row.problem}`).toMatch(new RegExp(`^disconnected: .*${problem.source}`, 's'));
    expect(row.remedy ?? '').toMatch(remedy);
  });
}

const PAYLOADS: Record<string, Buffer> = {
  empty: Buffer.alloc(0),
  binary: Buffer.from(Array.from({ length: 256 }, (_, at) => at)),
  ...Object.fromEntries(
    Object.entries({
      nul: 'a\0b',
      json: '{"celsius": 21.5, "name": "ü😀"}',
      broken: '{"celsius": ',
      escaped: '"\\u0000"',
      surrogate: '"\\ud800"',
      huge: '1e999999',
      bom: '\ufeff{}',
      deep: `${'['.repeat(50_000)}${']'.repeat(50_000)}`,
      'quotes \'"; drop table x; -- \\ {a,b} NULL $1': 'NULL',
    }).map(([name, text]) => [name, Buffer.from(text)]),
  ),
};
const PROPERTIES = {
  contentType: 'text/plain',
  userProperties: { traceparent: '00-1-2-01', 'a"': ["b'", '\\'] },
};

/** `options` are those of the one test that every run of CI plays. */
export function sinkSuite(
  target: SinkTarget,
  start: ReturnType<typeof useSinkBrokers>,
  options: TestOptions,
): void {
  it(
    'stores every payload as it is, with its publisher, who is hidden from subscribers',
    options,
    async () => {
      const modes = { stored: {}, qos0: { storeQos0: true }, direct: { durable: false } };
      const topics = [{ filter: 'plant/#' }, { filter: 'plant/+' }];
      const bridges = Object.entries(modes).map(([name, mode]) => [
        name,
        { ...target.settings(name), topics, ...mode },
      ]);
      const broker = await start(Object.fromEntries(bridges), { 'threads.mqtt': 2 });
      await expectConnected(broker, bridges.length);
      const subscriber = await connect(broker, { version: 5, expiry: 60 });
      await subscriber.subscribe('plant/properties', { qos: 1 });
      const device = await connect(broker, { version: 5, clientId: 'd"1\'', username: 'ann\\' });
      const anonymous = await connect(broker, { version: 4, clientId: 'NULL' });
      const beforeMs = Date.now();
      const expected: Partial<SinkRecord>[] = [];
      for (const qos of [0, 1, 2] as const) {
        const common = {
          tenant: 'default',
          clientid: 'd"1\'',
          username: 'ann\\',
          qos,
          retain: false,
          properties: {},
        };
        for (const [name, payload] of Object.entries(PAYLOADS)) {
          await device.publish(`plant/${qos}${name}`, payload, { qos });
          expected.push({ ...common, topic: `plant/${qos}${name}`, payload });
        }
        // Packets that arrive together would form a burst, which has no place for a publisher.
        const packet = {
          cmd: 'publish',
          topic: `plant/burst${qos}`,
          payload: 'b',
          qos: 0,
          retain: false,
          dup: false,
        } as const;
        anonymous.sendBytes(Buffer.concat([0, 1, 2].map(() => anonymous.encode(packet))));
        const inBurst = {
          ...common,
          clientid: 'NULL',
          username: null,
          qos: 0,
          topic: packet.topic,
          payload: Buffer.from('b'),
        };
        expected.push(inBurst, inBurst, inBurst);
        await device.publish('plant/properties', `${qos}`, { qos, retain: true, properties: PROPERTIES });
        const userProperties = [
          ['traceparent', '00-1-2-01'],
          ['a"', "b'"],
          ['a"', '\\'],
        ] as const;
        const properties = { contentType: 'text/plain', userProperties };
        expected.push({
          ...common,
          topic: 'plant/properties',
          payload: Buffer.from(`${qos}`),
          retain: true,
          properties,
        });
        expect(JSON.parse(JSON.stringify((await subscriber.receive()).properties))).toEqual(PROPERTIES);
      }
      const inOrder = (records: readonly Partial<SinkRecord>[]) =>
        records
          .map(({ id, timestamp, payload, ...rest }) => ({ ...rest, payload: payload!.toString('base64') }))
          .sort((one, other) => one.qos! - other.qos! || (one.topic! < other.topic! ? -1 : 1));
      for (const name of Object.keys(modes)) {
        const records = await readWhenThere(target, name, expected.length);
        expect(inOrder(records), name).toEqual(inOrder(expected));
        // The broker's clock is steady, and may differ a little from the system's.
        for (const { timestamp } of records) expect(timestamp).toBeGreaterThan(beforeMs - 60_000);
      }
      await eventually(async () => {
        const row = { state: 'connected', out: { forwarded: expected.length }, backlog: { messages: 0 } };
        expect(await bridgesOf(broker)).toMatchObject([row, row, row]);
      });
    },
  );

  it('keeps the messages of an outage through a kill of the broker, at QoS 0 with storeQos0', {
    tags: 'long',
  }, async () => {
    const broker = await start(
      { outage: { ...target.settings('outage'), storeQos0: true, keepAliveSeconds: 1 } },
      { 'storage.kind': 'disk' },
    );
    await expectConnected(broker, 1);
    await target.kill();
    await expectProblem(broker, 'outage', /ECONNREFUSED/);
    const device = await connect(broker, { version: 5 });
    const payloads = Array.from({ length: 100 }, (_, at) => String(at));
    for (const payload of payloads)
      await device.publish('outage/x', payload, { qos: (Number(payload) % 2) as 0 | 1 });
    await broker.kill9();
    await broker.launch();
    await target.start();
    const records = await readWhenThere(target, 'outage', payloads.length);
    expect(records.map(({ payload }) => String(payload))).toEqual(payloads);
  });
}

/** Publishes `bad` between other messages, and expects it, and only it, as a dead letter with this reason. */
export async function expectDeadLetter(
  broker: Broker,
  target: SinkTarget,
  name: string,
  bad: Buffer,
  reason: RegExp,
) {
  const watcher = await connect(broker, { version: 5 });
  await watcher.subscribe(`$dead-letters/${name}`, { qos: 1 });
  const device = await connect(broker, { version: 5, clientId: 'device' });
  const payloads = Array.from({ length: 60 }, (_, at) => String(at));
  for (const payload of payloads) {
    if (payload === '23') device.post(`${name}/bad`, bad, { qos: 1 });
    device.post(`${name}/${Number(payload) % 7}`, payload, { qos: 1 });
  }
  const letter = await watcher.receive();
  expect(bad.equals(letter.payload as Buffer)).toBe(true);
  expect({ ...letter.properties?.userProperties }).toEqual({
    'dead-letter-reason': expect.stringMatching(reason),
    'dead-letter-topic': `${name}/bad`,
    'dead-letter-clientid': 'device',
  });
  const records = await readWhenThere(target, name, payloads.length);
  expect(records.map(({ payload }) => String(payload)).sort()).toEqual(payloads.sort());
  await eventually(async () => {
    const row = (await bridgesOf(broker)).find(one => one.name === name);
    expect(row).toMatchObject({
      state: 'connected',
      backlog: { messages: 0 },
      out: { dropped: { dead_letter: 1 } },
    });
  });
}
