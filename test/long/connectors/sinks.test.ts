/** Bridges to a real PostgreSQL and a real Kafka. test/e2e/http-sink.test.ts has those to HTTP. */
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  expectDeadLetter,
  expectProblem,
  readWhenThere,
  sinkSuite,
  useSinkBrokers,
} from '../../e2e/sink-suite.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { bridgesCommand, bridgesOf, expectConnected } from '../../support/long/bridge-rig.js';
import { Kafka, lacksKafka, PARTITIONS } from '../../support/long/sinks/kafka.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';

const certificates = makeCertificates();
const { caFile } = certificates;
const start = useSinkBrokers();
afterAll(() => removeCertificates(certificates));

describe.skipIf(lacksPostgres())('a bridge to PostgreSQL', () => {
  const postgres = new Postgres(certificates);
  const createTable = /```sql\n(.*?)```/s.exec(readFileSync('docs/sinks.md', 'utf8'))![1]!;
  const create = (name: string, more = '') =>
    postgres.query(createTable.replace('mqtt_messages', name).replace(/;\s*$/, more));
  beforeAll(() => postgres.start());
  afterAll(() => postgres.remove());

  sinkSuite(postgres, start, SMOKE);

  it('writes the tenant of each row of a batch', async () => {
    const broker = await start({
      tenants: { ...postgres.settings('tenants'), allTenants: true, lingerMs: 2_000 },
    });
    const tenants = ['acme', 'a,"b"'];
    for (const tenant of tenants)
      await new ApiClient(broker).send('POST /api/v1/publish', {
        tenant,
        topic: 'tenants/x',
        payload: tenant,
        qos: 1,
      });
    const rows = await readWhenThere(postgres, 'tenants', 2);
    expect(rows.map(({ tenant, payload }) => [tenant, `${payload}`])).toEqual(tenants.map(one => [one, one]));
  });

  it('creates the table of the manual, and stores JSON as jsonb', async () => {
    await create('manual');
    const broker = await start({ json: { ...postgres.settings('json'), table: undefined } });
    const device = await connect(broker);
    for (const payload of ['{"a": [1]}', ' 21.5', 'null', 'on', '"\\u0000"'])
      await device.publish('json/x', payload, { qos: 1 });
    await readWhenThere(postgres, 'mqtt_messages', 5);
    const rows = await postgres.query('select payload_json::text as json from mqtt_messages order by id');
    expect(rows.map(({ json }) => json)).toEqual(['{"a": [1]}', '21.5', 'null', null, null]);
    const columns =
      'select column_name, data_type, is_nullable from information_schema.columns where table_name = $1 order by ordinal_position';
    expect(await postgres.query(columns, ['mqtt_messages'])).toEqual(
      await postgres.query(columns, ['manual']),
    );
  });

  it('publishes a row that violates a constraint as a dead letter', async () => {
    await create('checked');
    await postgres.query('alter table checked add check (length(payload) < 5)');
    const broker = await start({ checked: postgres.settings('checked') });
    await expectDeadLetter(broker, postgres, 'checked', Buffer.from('too long'), /check constraint/);
  });

  it('publishes a row that is too large for an index as a dead letter', async () => {
    await create('indexed', '; create index on indexed (payload)');
    const broker = await start({ indexed: postgres.settings('indexed') });
    const incompressible = createHash('shake128', { outputLength: 20_000 }).digest();
    await expectDeadLetter(broker, postgres, 'indexed', incompressible, /index row.*54000/);
  });

  it('runs the statement of the manual, and gives up a wrong value and a missing one', async () => {
    const statement = /statement: \|\n(.*?)```/s.exec(readFileSync('docs/sinks.md', 'utf8'))![1]!;
    await postgres.query(
      'create table readings (id uuid primary key, at timestamptz, device text, celsius float8 not null)',
    );
    const broker = await start({
      own: { ...postgres.settings('unused'), statement },
      nested: {
        ...postgres.settings('unused'),
        statement: `-- A comment\n/* Another /* nested */ one */ WITH other as (select 1) ${statement}`,
      },
    });
    const device = await connect(broker);
    for (const payload of ['{"celsius": "n/a"}', '{"celsius": 1}', '{}', '{"celsius": 2}'])
      await device.publish('own/7', payload, { qos: 1 });
    await device.publish('nested/7', '{"celsius": 3}', { qos: 1 });
    await eventually(async () => {
      const rows = await postgres.query('select device, celsius from readings order by celsius');
      expect(rows).toEqual([1, 2, 3].map(celsius => ({ device: '7', celsius })));
      expect((await bridgesOf(broker)).map(({ out }) => out.dropped.dead_letter)).toEqual([0, 2]);
    });
    expect(await postgres.query("select to_regclass('unused') as found")).toEqual([{ found: null }]);
  });

  it('gives up JSON that jsonb refuses, unless the statement keeps the payload or needs no JSON', async () => {
    const selections = {
      loses: "payload_json->>'n'",
      keeps: "coalesce(payload_json->>'n', length(payload)::text)",
      ignores: 'topic',
    };
    await postgres.query('create table lossy (bridge text, n text)');
    const sinks = Object.entries(selections).map(([name, value]) => {
      const statement = `with rows as materialized (select * from batch) insert into lossy select '${name}', ${value} from rows`;
      return [name, { ...postgres.settings('unused'), statement, topics: [{ filter: 'x' }] }];
    });
    const broker = await start(Object.fromEntries(sinks));
    const device = await connect(broker);
    for (const payload of ['{"n": 1, "s": "\\u0000"}', '{"n": 1e999999}', '{"n": 3}'])
      await device.publish('x', payload, { qos: 1 });
    await eventually(async () => {
      const rows = await postgres.query(
        "select bridge, string_agg(n, ' ' order by n) as n from lossy group by 1 order by 1",
      );
      expect(rows.map(({ n }) => n)).toEqual(['x x x', '15 23 3', '3']);
      expect((await bridgesOf(broker)).map(({ out }) => out.dropped.dead_letter)).toEqual([0, 0, 2]);
    });
  });

  it('reads the options of a URL as psql does, and as a form where psql could not', async () => {
    await postgres.query('create table zones (bridge text, zone text)');
    const sinkOf = (options: string) => ({
      url: `${postgres.settings('unused').url}?application_name=a+b&options=${options}`,
      statement:
        "insert into zones select current_setting('application_name'), current_setting('TimeZone') from batch",
      topics: [{ filter: 'x' }],
    });
    const broker = await start({
      psql: sinkOf('-c%20TimeZone%3DEtc/GMT+1'),
      form: sinkOf('-c+TimeZone%3DEtc/GMT%2B2'),
      wrong: sinkOf('TimeZone'),
    });
    await (await connect(broker)).publish('x', '', { qos: 1 });
    await eventually(async () =>
      expect(await postgres.query('select * from zones order by zone')).toEqual(
        ['Etc/GMT+1', 'Etc/GMT+2'].map(zone => ({ bridge: 'a+b', zone })),
      ),
    );
    await expectProblem(broker, 'wrong', /TimeZone/, /Correct the options in bridges\.wrong\.url/);
  });

  it('does not blank the JSON of a row that a cast rejects', async () => {
    await create(
      'typed',
      "; alter table typed add n int generated always as ((payload_json->>'n')::int) stored",
    );
    const broker = await start({ typed: postgres.settings('typed') });
    await expectDeadLetter(broker, postgres, 'typed', Buffer.from('{"n": "n/a"}'), /22P02/);
  });

  it('cancels a statement that it abandons', async () => {
    const statement = 'select pg_sleep(3600) from batch';
    const broker = await start({ slow: { ...postgres.settings('slow'), statement, timeoutMs: 1_000 } });
    await (await connect(broker)).publish('slow/x', 'kept', { qos: 1 });
    const sleepers = () => postgres.query("select pid from pg_stat_activity where wait_event = 'PgSleep'");
    const first = await eventually(async () => {
      const [row] = await sleepers();
      expect(row).toBeDefined();
      return row;
    });
    await eventually(async () => expect(await sleepers()).not.toContainEqual(first));
  });

  it('follows the parameters of its URL, or names the key that helps', async ({ onTestFinished }) => {
    const plain = new Postgres();
    onTestFinished(() => plain.remove());
    await plain.start();
    await postgres.query("create user bound superuser password 'a,b'");
    const url = `postgres://bound:a,b@127.0.0.1:${postgres.port}/iot`;
    const plainUrl = `postgres://shoal@127.0.0.1:${plain.port}/iot`;
    const broker = await start({
      bound: { url: `${url}?channel_binding=require&connect_timeout=60`, caFile, table: 'bound' },
      fallback: { url: `${plainUrl}?sslmode=prefer&target_session_attrs=read-write` },
      required: { url: `${plainUrl}?sslmode=require` },
      unbound: { url: `${url.replace('bound', 'shoal')}?channel_binding=require`, caFile },
      bare: { url, table: 'bare' },
      disabled: { url: `${url}?sslmode=disable` },
      unknown: { url: `${url}?sslmode=require` },
      misnamed: { url: `${url}?sslmode=verify-ca`, caFile, serverName: 'other.example' },
    });
    await expectProblem(broker, 'required', /does not support SSL/, /sslmode/);
    await expectProblem(broker, 'unbound', /channel binding/, /channel_binding/);
    await expectProblem(broker, 'disabled', /pg_hba/, /remove sslmode/);
    await expectProblem(broker, 'unknown', /certificate/, /caFile/);
    await expectProblem(broker, 'misnamed', /altnames/, /serverName/);
    await expectConnected(broker, 3);
  });

  it('keeps its messages while a sequence of the table is used up', async () => {
    await create('counted', '; alter table counted add number smallserial');
    await postgres.query("select setval('counted_number_seq', 32767)");
    const broker = await start({ counted: postgres.settings('counted') });
    await (await connect(broker)).publish('counted/x', 'kept', { qos: 1 });
    await expectProblem(broker, 'counted', /maximum value of sequence/, /bigint/);
    await postgres.query(
      'alter table counted alter number type bigint; alter sequence counted_number_seq as bigint',
    );
    await readWhenThere(postgres, 'counted', 1);
  });

  it('keeps its messages while the server has no transaction ids left', async ({ onTestFinished }) => {
    const server = new Postgres();
    onTestFinished(() => server.remove());
    await server.start();
    const broker = await start({ wrapped: server.settings('wrapped') });
    await expectConnected(broker, 1);
    await server.useUpTransactionIds();
    await (await connect(broker)).publish('wrapped/x', 'kept', { qos: 1 });
    await expectProblem(broker, 'wrapped', /wraparound/, /vacuum/i);
    await server.query("rollback prepared 'forgotten'");
    await readWhenThere(server, 'wrapped', 1);
  });

  it('keeps its messages through each fault of the setup, and names the remedy', async () => {
    await postgres.query(
      "create user guarded password 'hunter2'; revoke create on schema public from public",
    );
    const passwordFile = join(certificates.directory, 'postgres-password');
    writeFileSync(passwordFile, 'hunter1');
    const url = `postgres://guarded@127.0.0.1:${postgres.port}/iot?sslmode=require`;
    const common = { url, table: 'public.setup', topics: [{ filter: 'x' }] };
    const broker = await start({
      setup: { ...common, passwordFile, caFile },
      inline: { ...common, url: url.replace('@', ':hunter%32@'), table: 'inline', caFile },
      unknown: { ...common, passwordFile },
      none: { ...common, caFile },
      elsewhere: { ...common, url: `postgres://shoal@127.0.0.1:${postgres.port}/other` },
    });
    await (await connect(broker)).publish('x', 'kept', { qos: 1 });
    await expectProblem(broker, 'unknown', /certificate/);
    await expectProblem(broker, 'none', /asks for a password/, /Correct the username and the password/);
    await expectProblem(broker, 'elsewhere', /does not exist/, /Create the database/);
    await expectProblem(
      broker,
      'setup',
      /password authentication failed/,
      /Correct the username and the password/,
    );
    writeFileSync(passwordFile, 'hunter2');
    await expectProblem(broker, 'setup', /permission denied for schema/, /Create the table "public"."setup"/);
    await create('setup', ' partition by range ("timestamp")');
    await create('inline');
    await postgres.query(
      'alter table setup add site text not null; grant insert, select on setup, inline to guarded',
    );
    await expectProblem(broker, 'setup', /no partition/);
    await postgres.query('create table setup_rest partition of setup default');
    await expectProblem(broker, 'setup', /column "site"/);
    await postgres.query("alter table setup alter site set default 'here'");
    for (const table of ['setup', 'inline']) await readWhenThere(postgres, table, 1);
    expect(broker.log() + (await bridgesCommand(broker, '--json')).stdout).not.toContain('hunter');
  });
});

describe.skipIf(lacksKafka())('a bridge to Kafka', () => {
  const kafka = new Kafka({ certificates });
  beforeAll(() => kafka.start());
  afterAll(() => kafka.remove());

  sinkSuite(kafka, start, SMOKE);

  it('writes the records of all tenants, each with its tenant, although one has a dead letter', async () => {
    const broker = await start({ tenants: { ...kafka.settings('tenants'), allTenants: true } });
    const api = new ApiClient(broker);
    const publish = (tenant: string, payload: string) =>
      api.send('POST /api/v1/publish', { tenant, topic: 'tenants/x', payload, qos: 1 });
    const tenants = ['a,"b"', 'acme', 'default'];
    expect((await publish('acme', 'x'.repeat(2 ** 20 - 30))).status).toBe(200);
    for (const tenant of tenants) await publish(tenant, tenant);
    const records = await readWhenThere(kafka, 'tenants', tenants.length);
    expect(records.map(({ tenant, payload }) => [tenant, `${payload}`]).sort()).toEqual(
      tenants.map(one => [one, one]),
    );
    await eventually(async () =>
      expect((await api.send('GET /api/v1/dead-letters')).body.items).toMatchObject([
        { tenant: 'acme', messages: 1 },
      ]),
    );
  });

  it("chooses Java's partition for the key, and passes the time and the trace context", async () => {
    // These are the hashes of Java's murmur2, from Kafka's own tests.
    const hashes = { '21': -973_932_308, foobar: -790_332_482, abc: 479_470_107 };
    const topics = [{ filter: '+' }];
    const broker = await start({
      topics: { ...kafka.settings('topics'), topics },
      clients: { ...kafka.settings('clients'), topics, kafkaKey: 'clientid' },
    });
    const device = await connect(broker, { version: 5, clientId: 'abc' });
    const properties = { userProperties: { traceparent: '00-1-2-01' } };
    for (const topic of Object.keys(hashes)) await device.publish(topic, '', { qos: 1, properties });
    for (const name of ['topics', 'clients']) {
      await readWhenThere(kafka, name, 3);
      for (const { key, partition, headers, timestamp } of await kafka.readRaw(name)) {
        expect(key).toBe(name === 'topics' ? headers.topic : 'abc');
        expect(partition).toBe((hashes[key as 'abc'] & 0x7fff_ffff) % PARTITIONS);
        expect(headers).toMatchObject({ traceparent: '00-1-2-01', timestamp: String(timestamp) });
      }
    }
  });

  it('publishes a record that is too large as a dead letter, although that exceeds the packet limit', async () => {
    const broker = await start({ large: kafka.settings('large') });
    await expectDeadLetter(broker, kafka, 'large', Buffer.alloc(2 ** 20 - 30, 7), /larger than/);
  });

  it('does not repeat the records of other partitions beside a rejected one', async () => {
    const batch = { batchMessagesMax: 61, batchBytesMax: 2 ** 22, lingerMs: 2_000 };
    const broker = await start({ beside: { ...kafka.settings('beside'), ...batch } });
    await expectDeadLetter(broker, kafka, 'beside', Buffer.alloc(2 ** 20 - 30, 7), /larger than/);
    expect(await kafka.read('beside')).toHaveLength(60);
  });

  it('logs in over TLS with each mechanism, and keeps its messages while the password is wrong', async () => {
    const passwordFile = join(certificates.directory, 'kafka-password');
    writeFileSync(passwordFile, 'hunter2');
    const mechanisms = { plain: undefined, sha256: 'SCRAM-SHA-256', sha512: 'SCRAM-SHA-512' };
    const settings = (name: string, saslMechanism?: string) => {
      const url = `kafkas://127.0.0.1:${kafka.securePort}/${name}`;
      return { url, saslMechanism, username: 'test', passwordFile, caFile, topics: [{ filter: 'x' }] };
    };
    const broker = await start({
      ...Object.fromEntries(Object.entries(mechanisms).map(([name, one]) => [name, settings(name, one)])),
      unknown: { ...settings('unknown'), caFile: undefined },
    });
    await (await connect(broker)).publish('x', 'kept', { qos: 1 });
    await expectProblem(broker, 'unknown', /certificate/);
    for (const name of Object.keys(mechanisms))
      await expectProblem(broker, name, /uthentication failed/, /Correct the username/);
    writeFileSync(passwordFile, 'secret');
    for (const name of Object.keys(mechanisms)) await readWhenThere(kafka, name, 1);
    await expectConnected(broker, 3);
    expect(broker.log()).not.toContain('hunter');
  });
});
