/** Runs the query and the script of docs/archive.md as they are printed. */
import { execFileSync } from 'node:child_process';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { duckdb } from '../archive/duckdb.js';
import { Broker, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { blocks } from '../markdown.js';
import { lacksProgram } from '../requirements.js';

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
  },
);
