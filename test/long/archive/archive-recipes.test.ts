/** Runs the queries, the script and the restore of docs/archive.md as they are printed. */
import { execFileSync } from 'node:child_process';
import { cpSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ARCHIVE_SET } from '../../support/cluster/stored/archive.js';
import { unpack } from '../../support/cluster/stored/data.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';
import { blocks } from '../../support/markdown.js';
import { lacksProgram } from '../../support/requirements.js';
import { duckdb } from '../../support/unit/integrations/archive/duckdb.js';
import { findAll, recordingSince } from '../../support/unit/integrations/archive/traffic.js';

const PAGE = 'docs/archive.md';
const brokers = useBrokers();

it.skipIf(lacksProgram('duckdb'))(
  'DuckDB reads the finished files, and the script copies each once',
  async () => {
    const [query] = blocks(PAGE, 'sql');
    const [script] = blocks(PAGE);
    const broker = new Broker({ set: { 'archive.filters': '["plant/#"]' } });
    brokers.push(broker);
    await broker.start();
    const cwd = broker.dataDir;
    const copy = () => execFileSync('sh', ['-c', script], { cwd });
    const copies = () =>
      readdirSync(join(cwd, 'copies/default'))
        .sort()
        .map(name => [name, statSync(join(cwd, 'copies/default', name)).ino]);
    const publish = async (temperatures: readonly number[]) => {
      const device = await connect(broker, { version: 5 });
      await device.publish('plant/camera', Buffer.of(0xff, 0), { qos: 1 });
      for (const celsius of temperatures)
        await device.publish('plant/boiler-7/state', JSON.stringify({ celsius }), { qos: 1 });
      await device.disconnect();
    };
    // The messages may lie on both sides of a full hour.
    const totalsOf = async (sql: string) => {
      const rows = await duckdb<{ messages: number; highest: number }>(sql, cwd);
      return [rows.reduce((sum, row) => sum + row.messages, 0), Math.max(...rows.map(row => row.highest))];
    };

    await publish([61, 97.5, 60]);
    copy();
    expect(readdirSync(cwd)).not.toContain('copies');
    await broker.restart();
    expect(await totalsOf(query)).toEqual([3, 97.5]);
    copy();
    const [first] = copies();
    await publish([99]);
    await broker.stop();
    copy();
    expect(copies()).toEqual([first, [expect.stringMatching(/\.parquet$/), expect.any(Number)]]);
    expect(await totalsOf(query.replace('data/archive', 'copies'))).toEqual([4, 99]);

    const restored = new Broker({ set: { 'archive.filters': '#', 'admin.port': 0 } });
    brokers.push(restored);
    await restored.start();
    const api = new ApiClient(restored);
    await recordingSince(api);
    await restored.stop();
    cpSync(join(cwd, 'copies'), join(restored.dataDir, 'data/archive'), { recursive: true });
    await restored.launch();
    const { items, gaps } = await findAll(api);
    expect([items.length, gaps.map(({ reason }) => reason)]).toEqual([6, ['not-recording', 'restored']]);
  },
);

it.skipIf(lacksProgram('duckdb', 'pandas-python'))(
  'DuckDB and pandas read an export, and a folder with an open log and the files of 0.11.0',
  { tags: 'smoke' },
  async () => {
    const broker = new Broker({ set: ARCHIVE_SET });
    broker.prepare = dataDir => unpack('0.11.0-archive', dataDir);
    brokers.push(broker);
    await broker.start();
    const [cwd, api] = [broker.dataDir, new ApiClient(broker)];
    const payloads = ['{"celsius":61}', '', 'ON', Buffer.of(0xff), '{"celsius":97.5}'];
    const device = await connect(broker, { version: 5, clientId: 'Kühler' });
    for (const payload of payloads) await device.publish('plant/boiler-7/state', payload, { qos: 1 });
    await device.disconnect();
    await broker.restart();
    await api.send('POST /api/v1/publish', { topic: 'open', payload: '', qos: 1 });
    await until('a log is open', () =>
      readdirSync(join(cwd, 'data/archive/default')).some(name => name.endsWith('.log')),
    );
    const { items } = await findAll(api);
    expect(items).toHaveLength(10);
    for (const name of ['all.parquet', 'all.csv', 'none.parquet'])
      expect(
        await api.run(
          'archive',
          'export',
          name.startsWith('all') ? '#' : 'none',
          '--output',
          join(cwd, name),
        ),
      ).toMatchObject({ code: 0 });

    const hours = await duckdb<{ highest: number }>(blocks(PAGE, 'sql')[0]!, cwd);
    expect(Math.max(...hours.map(({ highest }) => highest))).toBe(97.5);
    const rowsOf = (source: string) =>
      duckdb(
        `select id::uuid as id, topic, clientid, epoch_ms("timestamp") as "timestamp", to_base64(payload) as payloadBase64 from '${source}' order by 1`,
        cwd,
      );
    expect(items).toMatchObject(await rowsOf('all.parquet'));
    expect(items.slice(0, -1)).toMatchObject(await rowsOf('data/archive/default/*.parquet'));
    expect(items).toMatchObject(await duckdb("select id, clientid from 'all.csv'", cwd));
    expect(await rowsOf('none.parquet')).toEqual([]);

    const program = `${blocks(PAGE, 'python')[0]}
tables = [messages, *map(pandas.read_parquet, ['data/archive/default', 'all.parquet', 'none.parquet'])]
print([len(table) for table in tables], messages.payload.iloc[-1], pandas.read_csv('all.csv').id.iloc[0])`;
    expect(execFileSync('pandas-python', ['-c', program], { cwd, encoding: 'utf8' })).toContain(
      `[5, 9, 10, 0] b'{"celsius":97.5}' ${items[0]!.id}`,
    );
  },
);
