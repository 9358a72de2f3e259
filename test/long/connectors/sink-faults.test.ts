/**
 * Sinks of three nodes under load, while their targets and the node that runs them are killed.
 * `SHOALMQ_CUT_SECONDS=60` keeps them dead for a minute.
 */
import mqtt from 'mqtt';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { BridgesReport } from '../../../src/common/contract/bridges.js';
import { sleep } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { HUNG_MS } from '../../support/hung.js';
import { Kafka, lacksKafka } from '../../support/long/sinks/kafka.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

const CUT_MS = 1_000 * Number(process.env.SHOALMQ_CUT_SECONDS ?? 4);
const DEVICES = 12;

/** Publishes numbers to a topic of its own at QoS 2, so that the broker has each of them once. */
class Device {
  readonly name: string;
  readonly client: mqtt.MqttClient;
  acknowledged = 0;
  isPublishing = true;

  constructor(name: string, hosts: readonly ClusterHost[]) {
    this.name = name;
    this.client = mqtt.connect({
      servers: hosts.map(({ broker }) => ({ host: broker.host, port: broker.ports.tcp! })),
      clientId: name,
      protocolVersion: 4,
      clean: false,
      reconnectPeriod: 200,
      reconnectOnConnackError: true,
    });
    this.client.on('error', () => undefined);
  }

  async publish(): Promise<void> {
    for (; this.isPublishing; this.acknowledged++)
      await Promise.all([
        this.client.publishAsync(`plant/${this.name}`, String(this.acknowledged), { qos: 2 }),
        sleep(20),
      ]);
  }
}

describe.skipIf(lacksKafka() || lacksPostgres())('sinks of a cluster', () => {
  const targets = { kafka: new Kafka(), postgres: new Postgres(), http: new HttpServer() };
  const all = Object.values(targets);
  const hosts: ClusterHost[] = [];
  const devices: Device[] = [];
  const report = async () => {
    const living = hosts.find(({ broker }) => broker.process !== undefined)!;
    return (await living.ask<BridgesReport>('GET', '/api/v1/bridges')).items;
  };

  beforeAll(async () => {
    await Promise.all(all.map(target => target.start()));
    const common = { topics: [{ filter: 'plant/#' }], reconnectMinMs: 100, reconnectMaxMs: 2_000 };
    const set = bridgeSettings(
      {
        ...Object.fromEntries(
          Object.entries(targets).map(([name, one]) => [name, { ...one.settings(name), ...common }]),
        ),
        live: { ...targets.http.settings('live'), topics: [{ filter: 'live/#' }] },
        own: { ...targets.http.settings('own'), topics: [{ filter: 'live/#' }], durable: false },
      },
      true,
    );
    for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);
  });
  afterAll(async () => {
    for (const device of devices) device.isPublishing = false;
    await Promise.all(devices.map(({ client }) => client.endAsync(true)));
    await Promise.all(all.map(target => target.remove()));
  });
  stopAfterAll(() => hosts);

  async function expectFlowing(): Promise<void> {
    await eventually(async () =>
      expect((await report()).map(({ state }) => state)).toEqual(Array(5).fill('connected')),
    );
    const marks = devices.map(({ acknowledged }) => acknowledged + 30);
    await until('the devices publish', () => devices.every((device, at) => device.acknowledged > marks[at]!));
  }

  it('get the publisher of a QoS 0 message from every node', async () => {
    await expectFlowing();
    for (const { name, broker } of hosts) {
      const client = await mqtt.connectAsync({
        host: broker.host,
        port: broker.ports.tcp!,
        clientId: name,
        username: 'ann',
      });
      await client.publishAsync('live/x', name);
      await client.endAsync();
    }
    await eventually(async () => {
      for (const name of ['live', 'own']) {
        const found = (await targets.http.read(name)).map(
          one => `${one.payload} ${one.clientid} ${one.username}`,
        );
        expect(found.sort()).toEqual(['a a ann', 'b b ann', 'c c ann']);
      }
      expect((await report()).find(({ name }) => name === 'own')).toMatchObject({ out: { forwarded: 3 } });
    });
  });

  it('skip a message at the request of any node', async () => {
    targets.http.statusOf = records => (records.some(({ payload }) => `${payload}` === 'bad') ? 502 : 200);
    const [{ broker }] = hosts;
    const client = await mqtt.connectAsync({ host: broker.host, port: broker.ports.tcp! });
    await client.publishAsync('live/x', 'bad', { qos: 1 });
    await client.endAsync();
    for (const name of ['live', 'own']) {
      const { node } = await eventually(async () => {
        const row = (await report()).find(one => one.name === name)!;
        expect(row.stuck).toMatchObject({ topic: 'live/x' });
        return row;
      });
      const other = hosts.find(host => host.name !== node)!;
      expect((await other.run('bridges', 'skip', name)).stdout).toContain('live/x');
    }
  });

  it('lose no acknowledged message, and keep the order of each topic', {
    timeout: HUNG_MS + 2 * CUT_MS,
  }, async () => {
    for (let at = 0; at < DEVICES; at++)
      devices.push(new Device(`device${at}`, [...hosts.slice(at % 3), ...hosts.slice(0, at % 3)]));
    const publishing = devices.map(device => device.publish());
    // The first kill finds batches under way, and the second finds the targets dead.
    for (const dying of [[], all]) {
      await expectFlowing();
      const { node } = (await report()).find(({ name }) => name === 'postgres')!;
      const runner = hosts.find(({ name }) => name === node)!;
      await Promise.all([runner.broker.kill9(), ...dying.map(target => target.kill())]);
      await sleep(CUT_MS);
      await Promise.all([runner.broker.launch(), ...dying.map(target => target.start())]);
      await expectWhole(hosts);
    }
    await expectFlowing();
    for (const device of devices) device.isPublishing = false;
    await Promise.all(publishing);
    await eventually(async () =>
      expect((await report()).map(({ backlog }) => backlog?.messages)).toEqual(Array(5).fill(0)),
    );

    for (const [name, target] of Object.entries(targets)) {
      const records = await target.read(name);
      const distinct = [...new Map(records.map(record => [record.id, record])).values()];
      console.log(
        `${name} has ${distinct.length} messages, and ${records.length - distinct.length} repetitions`,
      );
      if (name === 'postgres') expect(records.length).toBe(distinct.length);
      for (const device of devices) {
        const own = distinct.filter(
          ({ topic, clientid }) => topic === `plant/${device.name}` && clientid === device.name,
        );
        const numbers = Array.from({ length: device.acknowledged }, (_, at) => at);
        expect(
          own.map(({ payload }) => Number(payload)),
          `${name} ${device.name}`,
        ).toEqual(numbers);
      }
    }
  });
});
