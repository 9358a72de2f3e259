/** Sinks that write Sparkplug metrics to PostgreSQL. The edge nodes of the cluster are Eclipse Tahu's `sparkplug-client`. */
import { once } from 'node:events';
import { newClient } from 'sparkplug-client';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { METRICS_TABLE } from '../../../src/integrations/sink/io/postgres-metrics.js';
import { createTable } from '../../../src/integrations/sink/io/postgres-statement.js';
import { useSinkBrokers } from '../../e2e/sink-suite.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { bridgesOf, expectConnected } from '../../support/long/bridge-rig.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { birthOf, dataOf, encode, encodeFields, Long } from '../../support/unit/common/sparkplug/payloads.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

const ROWS = { sparkplug: 'rows', storeQos0: true, topics: [{ filter: 'spBv1.0/#' }] };
const NAMES = ['flow', 'level', 'pressure', 'speed', 'torque'];

/** Publishes a value for each name in turn. A value tells its name, and each birth gives the names other aliases. */
class EdgeNode {
  readonly client;
  /** The name of each value that was published, by the value's negative. */
  readonly sent: string[] = [];
  private births = 0;

  constructor(edgeNode: string, { broker }: ClusterHost) {
    const serverUrl = `tcp://${broker.host}:${broker.ports.tcp}`;
    this.client = newClient({
      serverUrl,
      groupId: 'plant',
      edgeNode,
      clientId: edgeNode,
      username: '',
      password: '',
      keepalive: 60,
    });
  }

  private aliasOf(name: string): number {
    return (NAMES.indexOf(name) + this.births) % NAMES.length;
  }

  beBorn(): void {
    this.births++;
    this.client.publishNodeBirth({ metrics: [] });
    const metrics = NAMES.map(name => ({ name, alias: this.aliasOf(name), type: 'Int32', value: 0 }));
    this.client.publishDeviceBirth('pump', { metrics });
  }

  publish(): void {
    const name = NAMES[this.sent.length % NAMES.length];
    const value = -this.sent.push(name);
    this.client.publishDeviceData('pump', { metrics: [{ alias: this.aliasOf(name), type: 'Int32', value }] });
  }
}

describe.skipIf(lacksPostgres())('Sparkplug metrics in PostgreSQL', () => {
  const postgres = new Postgres();
  const rowsWhenThere = (query: string, count: number) =>
    eventually(async () => {
      const rows = await postgres.query(query);
      expect(rows.length).toBe(count);
      return rows;
    });
  beforeAll(() => postgres.start());
  afterAll(() => postgres.remove());

  describe('from one node', () => {
    const start = useSinkBrokers();

    it('have their time, type and exact value, also through a statement', async () => {
      await postgres.query('create table own (name text primary key, number numeric)');
      const { url } = postgres.settings('');
      const statement =
        'insert into own select name, number from batch where name is not null on conflict do nothing';
      const broker = await start({ plant: { url, ...ROWS }, own: { url, statement, ...ROWS } });
      await expectConnected(broker, 2);
      const edge = await connect(broker);
      const quality = { Quality: { type: 'Int32', value: 500 } };
      const metrics = [
        {
          name: 'total',
          alias: Long.MAX_UNSIGNED_VALUE,
          type: 'UInt64',
          value: Long.MAX_UNSIGNED_VALUE,
          timestamp: 1_700_000_000_123,
        },
        { name: "it's\0\\u0000", type: 'String', value: '12\0', isHistorical: true, properties: quality },
        { name: 'heat', type: 'Float', value: Number.NaN, timestamp: Long.MAX_VALUE },
        { name: 'off', type: 'Int8', value: null },
        {
          name: 'motor',
          type: 'Template',
          value: { metrics: [{ name: 'on', type: 'Boolean', value: true }] },
        },
      ];
      edge.post('spBv1.0/STATE/scada', '{}');
      edge.post('spBv1.0/plant/NBIRTH/press', encode({ seq: 0, timestamp: 1e12, metrics }));
      const array = { name: 'curve', datatype: 23, bytesValue: Buffer.from('d08a3075', 'hex') };
      edge.post(
        'spBv1.0/plant/DDATA/press/pump',
        encodeFields({ seq: 1, timestamp: 1e12, metrics: [array, { alias: 9, intValue: 4 }] }),
      );
      const rows = await rowsWhenThere('select * from sparkplug_metrics order by id, position', 7);
      expect(
        rows.map(row => [
          row.name,
          row.alias,
          row.timestamp.getTime(),
          row.type,
          row.value,
          row.number,
          row.details,
        ]),
      ).toEqual([
        [
          'total',
          '18446744073709551615',
          1_700_000_000_123,
          'UInt64',
          '18446744073709551615',
          '18446744073709551615',
          null,
        ],
        [
          "it's\ufffd\\u0000",
          null,
          1e12,
          'String',
          '12\ufffd',
          null,
          { isHistorical: true, properties: quality },
        ],
        ['heat', null, 1e12, 'Float', 'NaN', null, null],
        ['off', null, 1e12, 'Int8', null, null, null],
        ['motor/on', null, 1e12, 'Boolean', true, '1', null],
        ['curve', null, 1e12, 'Int16Array', [-30_000, 30_000], null, null],
        [null, '9', 1e12, null, 4, null, null],
      ]);
      expect(rows[6]).toMatchObject({
        tenant: 'default',
        group_id: 'plant',
        message_type: 'DDATA',
        edge_node: 'press',
        device: 'pump',
      });
      expect(await rowsWhenThere('select * from own', 6)).toContainEqual({
        name: 'total',
        number: '18446744073709551615',
      });
    });

    it('include a death without metrics, unless a table or a statement may not expect it', async () => {
      for (const table of ['strict', 'stated'])
        await postgres.query(createTable(table, METRICS_TABLE).replace('name text', 'name text not null'));
      const sinkOf = (table: string) => ({ ...postgres.settings(table), ...ROWS });
      const broker = await start({
        deaths: sinkOf('deaths'),
        strict: sinkOf('strict'),
        stated: { ...sinkOf('stated'), statement: 'insert into stated select * from batch' },
      });
      await expectConnected(broker, 3);
      const edge = await connect(broker);
      edge.post('spBv1.0/g/DDEATH/e/fan', encode({ seq: 1, timestamp: 1e12 }));
      const door = { name: 'door', datatype: 11, intValue: 1 };
      edge.post('spBv1.0/g/NDATA/e', encodeFields({ seq: 2, metrics: [door] }));
      expect(await rowsWhenThere('select * from deaths order by "timestamp"', 2)).toMatchObject([
        { message_type: 'DDEATH', device: 'fan', timestamp: new Date(1e12), name: null, value: null },
        { name: 'door', value: 1, type: null, details: { error: 'a value does not fit its type Boolean' } },
      ]);
      await eventually(async () =>
        expect((await bridgesOf(broker)).map(({ out }) => out.forwarded)).toEqual([2, 2, 2]),
      );
    });

    it('have their names after a restart, for 150 edge nodes with 15 MB of births', async () => {
      const broker = await start({ many: { ...postgres.settings('many'), ...ROWS } });
      await expectConnected(broker, 1);
      const edgeNodes = Array.from({ length: 150 }, (_, at) => `edge${at}`);
      const namesOf = (edgeNode: string) =>
        Array.from({ length: 1_500 }, (_, at) => `${edgeNode}/${at}/`.padEnd(58, 'x'));
      for (const edgeNode of edgeNodes)
        (await connect(broker)).post(`spBv1.0/g/NBIRTH/${edgeNode}`, birthOf(0, namesOf(edgeNode)));
      await eventually(async () =>
        expect((await bridgesOf(broker))[0]).toMatchObject({
          out: { forwarded: 150 },
          backlog: { messages: 0 },
        }),
      );
      await broker.restart();
      const edge = await connect(broker);
      for (const edgeNode of edgeNodes) edge.post(`spBv1.0/g/NDATA/${edgeNode}`, dataOf(1, 1_500, -1));
      const rows = await rowsWhenThere(
        "select name, number from many where message_type = 'NDATA' order by id",
        150,
      );
      expect(rows).toEqual(edgeNodes.map(one => ({ name: namesOf(one).at(-1), number: '-1' })));
    });
  });

  describe('from a cluster', () => {
    const hosts: ClusterHost[] = [];
    const report = async () =>
      (await hosts.find(({ broker }) => broker.process !== undefined)!.ask('GET', '/api/v1/bridges'))
        .items[0];
    beforeAll(async () => {
      const set = bridgeSettings(
        { plant: { ...postgres.settings('plant'), ...ROWS, reconnectMaxMs: 1_000 } },
        true,
      );
      for (const name of 'abc') hosts.push(await ClusterHost.make(name, hosts[0], set));
      await startAll(hosts);
      await expectWhole(hosts);
      await expectReplicated(hosts);
    });
    stopAfterAll(() => hosts);

    it('have the names that a trace on a third node shows for their delivery, after a large birth', async () => {
      const [edge, host] = await Promise.all([
        connect(hosts[0].broker),
        connect(hosts[1].broker, { clientId: 'scada' }),
      ]);
      await host.subscribe('spBv1.0/g/+/e');
      const trace = new ApiClient(hosts[2].broker).stream(
        '/api/v1/trace?clientId=scada&topic=spBv1.0/g/NDATA/e&decode=sparkplug',
      );
      expect((await trace.next()).value.detail).toBe('the trace runs on a, b, c');
      for (const name of ['old', 'new']) {
        edge.post('spBv1.0/g/NBIRTH/e', birthOf(0, [name, 'x'.repeat(500_000)]));
        await host.receive();
        // A delivery of the birth's own millisecond gets no name.
        const bornMs = Date.now();
        await until('the clock has advanced', () => Date.now() > bornMs + 5);
        edge.post('spBv1.0/g/NDATA/e', dataOf(1, 1, -1));
        await host.receive();
        expect((await trace.next()).value).toMatchObject({
          node: 'b',
          sparkplug: { metrics: [{ name, value: -1 }] },
        });
      }
      await trace.return();
      const rows = await rowsWhenThere("select name from plant where message_type = 'NDATA' order by id", 2);
      expect(rows).toEqual([{ name: 'old' }, { name: 'new' }]);
    });

    it.each([
      ['with batches under way', false],
      ['while PostgreSQL is down', true],
    ])("all have the right name and value when the sink's node is killed %s", async (_, isDown) => {
      const { node } = await eventually(async () => {
        const row = await report();
        expect(row.state).toBe('connected');
        return row;
      });
      const runner = hosts.find(({ name }) => name === node)!;
      const others = hosts.filter(host => host !== runner);
      // The first is born only once, so its names must come from the stored births. The others are born again and again.
      const nameOf = (at: number) => `${isDown}${at}`;
      const edges = [0, 1, 2].map(at => new EdgeNode(nameOf(at), others[at % 2]));
      await Promise.all(edges.map(({ client }) => once(client, 'birth')));
      for (const edge of edges) edge.beBorn();
      let ticks = 0;
      const timer = setInterval(() => {
        ticks++;
        for (const [at, period] of [
          [1, 7],
          [2, 90],
        ])
          if (ticks % period === 0) edges[at].beBorn();
        for (const edge of edges) edge.publish();
      }, 10);
      const goOn = (end = ticks + 100) => until('the edge nodes publish', () => ticks > end);
      const query = `select name, number from plant where message_type = 'DDATA' and edge_node = $1 order by number desc`;
      try {
        await eventually(async () =>
          expect((await postgres.query(query, [nameOf(0)])).length).toBeGreaterThan(100),
        );
        if (isDown) await postgres.kill().then(() => goOn());
        await runner.broker.kill9();
        await eventually(async () => expect(others.map(({ name }) => name)).toContain((await report()).node));
        await goOn();
        await Promise.all([runner.broker.launch(), isDown && postgres.start()]);
        await expectWhole(hosts);
        await expectReplicated(hosts);
        await goOn();
      } finally {
        clearInterval(timer);
      }
      for (const [at, { sent, client }] of edges.entries()) {
        const rows = await eventually(async () => {
          const all = await postgres.query(query, [nameOf(at)]);
          expect(all.at(-1).number).toBe(String(-sent.length));
          return all;
        });
        expect(rows).toEqual(sent.map((name, index) => ({ name, number: String(-index - 1) })));
        client.stop();
      }
    });
  });
});
