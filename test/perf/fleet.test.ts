import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { brokerAt } from '../../perf/fleet/brokers.js';
import { pageOf } from '../../perf/fleet/page.js';
import { rowOf } from '../../perf/fleet/scenes.js';
import { type Run, summarize, textOf } from '../../perf/fleet/summary.js';
import { describeMachine } from '../../perf/machine.js';
import { faults } from '../../perf/measurement.js';
import { metric } from '../../perf/statistics.js';
import { lacksProgram } from '../support/requirements.js';

const ROOT = path.resolve(import.meta.dirname, '../..');

describe('the fleet benchmark', () => {
  const row = rowOf('pairs', 'tcp', 1, 20_000);
  const run = (broker: string, cpuUsPerMessage: number, lost = 0): Run => ({
    row: row.name,
    broker,
    result: { broker: { cpuUsPerMessage }, accounts: { lost } },
  });

  it('fits a scene into the limit of open files', () => {
    expect(row.title).toContain('8,000 pairs');
    expect(rowOf('pairs', 'tcp', 1, 1024).title).toContain('412 pairs');
    expect(rowOf('pairs', 'tls', 10, 1_000_000).title).toContain('20,000 pairs');
  });

  it('gives medians and ratios, and names lost messages and failed runs', () => {
    const failed = { row: row.name, broker: 'c', failure: 'no CONNACK' };
    const runs = [run('a', 90), run('b', 40, 7), run('a', 50), run('a', 60), failed];
    const text = textOf(summarize([row], runs)[0]!);
    expect(text).toMatch(/a +60 /);
    expect(text).toContain('40 (1.50)');
    expect(text).toContain('b: 7 messages or connections were lost');
    expect(text).toContain('c: failed: no CONNACK');
  });

  it('gives no size for a broker whose memory has shrunk', () => {
    const connections = rowOf('connections', 'tcp', 1, 20_000);
    const runs = [{ row: connections.name, broker: 'a', result: { bytesPerConnection: { pss: -700 } } }];
    expect(textOf(summarize([connections], runs)[0]!)).toMatch(/a +- +- +-\n.*raise --warmup/);
  });

  it("takes the better median of a broker's variants", () => {
    const runsOf = (variant: string, ...costs: number[]) =>
      costs.map(cost => ({ ...run('b', cost), variant }));
    const [summary] = summarize(
      [row],
      [...runsOf('default', 10, 80, 90), ...runsOf('one thread', 20, 30, 40)],
    );
    expect(summary!.brokers.map(({ ranges }) => ranges[0])).toEqual([{ median: 30, low: 20, high: 40 }]);
  });

  it("shows a broker's words as text", () => {
    const setting = { date: '', machine: describeMachine(), rounds: 1, seconds: 1, warmup: 1 };
    const summaries = summarize([row], [{ row: row.name, broker: 'a', failure: '<script>' }]);
    expect(pageOf({ ...setting, versions: { a: '<script>' } }, summaries)).not.toContain('<script');
  });

  it('takes the transport and the login from a URL, and shows no password', async () => {
    const broker = brokerAt('mine', ['wss://ann:p%40ss@localhost:9/ws', 'mqtt://localhost'], '12');
    expect(broker).toMatchObject({ transports: ['wss', 'tcp'], version: 'at localhost' });
    expect((await broker.start('wss')).load.join(' ')).toBe(
      '--host localhost --port 9 --ws-path /ws --user ann --password p@ss --pid 12',
    );
    expect(() => brokerAt('mine', ['http://ann:secret@localhost'], undefined)).toThrow(
      /^(?!.*secret).*mqtts:/,
    );
  });
});

describe.skipIf(lacksProgram('make', 'gcc', 'openssl'))('npm run perf', { tags: 'long' }, () => {
  let directory: string;

  beforeAll(() => {
    directory = mkdtempSync(path.join(os.tmpdir(), 'shoalmq-fleet-'));
    const built = spawnSync(path.join(ROOT, 'node_modules/.bin/tsc'), ['-p', 'perf'], { cwd: ROOT });
    expect(String(built.stdout)).toBe('');
  }, 60_000);

  afterAll(() => rmSync(directory, { recursive: true, force: true }));

  const perf = async (command: string) =>
    (await promisify(execFile)(process.execPath, ['dist/perf/run.js', ...command.split(' ')], { cwd: ROOT }))
      .stdout;

  it('broadcasts to sessions whose packet ids differ', { timeout: 120_000 }, async () => {
    const text = await perf(
      '--only broadcast-4k-clean-ws --targets shoalmq --rounds 1 --seconds 0.1 --warmup 0.1',
    );
    const stem = path.join(ROOT, /(\S+)\.\{json,md\}/.exec(text)![1]!);
    const [{ result }] = JSON.parse(readFileSync(`${stem}.json`, 'utf8')).results;
    for (const extension of ['json', 'md']) rmSync(`${stem}.${extension}`);
    expect(faults(result)).toBe(0);
    expect(result.distinctPacketIds).toBe(31);
    expect(result.anonymousMib.peak).toBeGreaterThan(0);
  });

  it('sends firmware to fast and slow devices over each transport', { timeout: 120_000 }, async () => {
    const table = await perf('firmware --devices 10 --payload 300000 --sessions persistent --nodes 1');
    expect(table.match(/persistent +(tcp|tls|ws) +10( +[\d.,]+){5} +met$/gm)).toHaveLength(3);
  });

  it('follows a message for offline sessions until its space is free', { timeout: 120_000 }, async () => {
    const table = await perf('offline --sessions 10 --sample 3');
    expect(Number(/^met: (\S+) MiB/m.exec(table)?.[1])).toBeGreaterThan(0.9);
  });

  it('plays each scene and each transport without losing a message', { timeout: 120_000 }, async () => {
    const page = path.join(directory, 'fleet.html');
    const rows = 'pairs-tls,fan-out-wss,shared-tcp,connections-wss,churn-tcp';
    const options = `--rows ${rows} --targets shoalmq,floor,node-floor --scale 0.01 --rounds 1 --seconds 1 --warmup 0.1`;
    const args = ['dist/perf/run.js', 'fleet', ...options.split(' '), '--out', page];
    await promisify(execFile)(process.execPath, args, { cwd: ROOT });
    const { runs } = JSON.parse(readFileSync(path.join(directory, 'fleet.json'), 'utf8')) as { runs: Run[] };
    expect(runs).toHaveLength(11);
    for (const { row, broker, result } of runs) {
      expect(faults(result), `${row} on ${broker}`).toBe(0);
      const done = metric(result, 'accounts.received') ?? metric(result, 'connections');
      expect(done, `${row} on ${broker}`).toBeGreaterThan(0);
    }
    expect(readFileSync(page, 'utf8').match(/<section>/g)).toHaveLength(5);
  });
});
