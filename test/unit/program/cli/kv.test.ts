import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { HttpListener } from '../../../../src/admin/api/io/http.js';
import type { Response } from '../../../../src/admin/control/response.js';
import { rangesReport, storesReport } from '../../../../src/admin/ops/storage/ranges.js';
import { type Handler, serveHandlers } from '../../../support/unit/admin/api/calls.js';
import { NOW_MS, pictureOf } from '../../../support/unit/admin/ops/storage/stores.js';
import { COMMAND, type Outcome, RunningCommand } from '../../../support/unit/program/cli/command.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

const TOKEN = 'a'.repeat(43);

let directory: string;
let server: HttpListener;
/** The route and body of each request. A route answers 200 and `{}` unless `answers` has an entry for it. */
const requests: [string, unknown][] = [];
const answers = new Map<string, Response>();

const PATHS = [
  'GET /kv/ranges',
  'GET /kv/stores',
  'GET /kv/balancers',
  'GET /kv/rules',
  'POST /kv/balancers',
  'POST /kv/rules',
  'POST /kv/transfer',
  'POST /kv/split',
  'POST /kv/merge',
  'POST /kv/move',
  'POST /kv/recover',
  'POST /kv/forget',
  'POST /kv/map/get',
  'POST /kv/map/put',
  'POST /kv/map/delete',
  'POST /kv/map/list',
];

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-kv-cli-'));
  writeFileSync(join(directory, 'token'), TOKEN, { mode: 0o600 });
  const routes = new Map<string, Handler>(
    PATHS.map(path => [
      path,
      body => {
        requests.push([path, body]);
        return answers.get(path) ?? { status: 200, body: {} };
      },
    ]),
  );
  server = await serveHandlers(routes, TOKEN);
  const picture = pictureOf(3, [{ id: 40, stores: [1, 2, 3] }], { 3: { alive: false } });
  answers.set('GET /kv/ranges', { status: 200, body: rangesReport(picture) });
  answers.set('GET /kv/stores', { status: 200, body: storesReport(picture, [1], NOW_MS) });
});
afterAll(async () => {
  await server.close();
  rmSync(directory, { recursive: true });
});

function kvArguments(args: string[]): string[] {
  return ['kv', ...args, '--url', `http://127.0.0.1:${server.port}`, '--token-file', 'token'];
}

function kv(...args: string[]): Promise<Outcome> {
  requests.length = 0;
  return runInProcess(kvArguments(args), directory);
}

/** Sets the answer of a route for the following commands. */
function answer(path: string, body: object, status = 200): void {
  answers.set(path, { status, body });
}

describe('shoalmq kv', () => {
  it('shows examples in its help', async () => {
    const help = async (...args: string[]) =>
      (await runInProcess(['kv', ...args, '--help'], directory)).stdout;
    expect(await help()).toContain('$ shoalmq kv ranges --set node.dataDir=data/a');
    expect(await help('move')).toContain('$ shoalmq kv move 1x7q apply-0@a apply-0@d');
    expect(await help('recover')).toContain('LOSES DATA');
    expect(await help('put')).toContain('Exit codes: 0 done; 1 not done');
    expect(await help('rules', 'set')).toContain('$ shoalmq kv rules set voters=5');
    expect(await help('balancers', 'stop')).toContain('$ shoalmq kv balancers stop merge');
  });

  it('shows ranges and stores, also as JSON', async () => {
    const { code, stdout } = await kv('ranges');
    expect([code, stdout]).toEqual([0, expect.stringMatching(/^14 +map .*degraded +apply-0@a/m)]);
    const json = JSON.parse((await kv('ranges', '--json')).stdout);
    expect(json.ranges[0]).toMatchObject({ id: '14', state: 'degraded', leader: { name: 'apply-0@a' } });
    expect((await kv('stores')).stdout).toMatch(/^ +apply-0@c .*lost/m);
  });

  it('requests changes to ranges, and reports their outcome', async () => {
    answer('POST /kv/transfer', { state: 'done' });
    expect(await kv('transfer', '14', 'apply-0@b')).toMatchObject({
      code: 0,
      stdout: 'apply-0@b leads range 14\n',
    });
    expect(requests).toEqual([['POST /kv/transfer', { range: '14', to: 'apply-0@b' }]]);
    answer('POST /kv/split', { state: 'begun' });
    expect((await kv('split', '14', 'orders/')).stdout).toMatch(/^started, not finished yet/);
    expect(requests).toEqual([['POST /kv/split', { range: '14', key: 'orders/' }]]);
    answer('POST /kv/merge', { error: 'its neighbour is elsewhere' }, 409);
    const { code, stderr } = await kv('merge', '14');
    expect([code, stderr]).toEqual([
      1,
      expect.stringMatching(/SHOAL_ADMIN_REFUSED: its neighbour is elsewhere\./),
    ]);
  });

  it('does nothing dangerous that nobody has confirmed', async () => {
    for (const args of [
      ['recover', '14', 'apply-0@a'],
      ['forget', 'apply-0@c'],
    ]) {
      const { code, stderr } = await kv(...args);
      expect([code, stderr]).toEqual([1, expect.stringContaining('add --yes')]);
      expect(requests.map(([path]) => path)).toEqual(['GET /kv/ranges']);
    }
    answer('POST /kv/recover', { state: 'done' });
    expect((await kv('recover', '14', 'apply-0@a', '--yes')).stdout).toContain(
      'apply-0@a leads range 14 alone',
    );
    expect(requests.at(-1)).toEqual(['POST /kv/recover', { range: '14', store: 'apply-0@a', forced: false }]);
    await kv('recover', '14', 'apply-0@a', '--yes', '--force');
    expect(requests.at(-1)).toEqual(['POST /kv/recover', { range: '14', store: 'apply-0@a', forced: true }]);
    expect((await kv('forget', 'apply-0@c', '-y')).stdout).toBe('apply-0@c is forgotten\n');
  });

  it('has subcommands that take the same options', async () => {
    expect((await kv('balancers', 'stop', 'merge')).stdout).toBe('merge is stopped on all nodes\n');
    expect(requests).toEqual([['POST /kv/balancers', { name: 'merge', running: false }]]);
    answer('POST /kv/rules', { rules: [{ name: 'voters', value: 5, initial: 3 }] });
    expect((await kv('rules', 'set', 'voters=5', 'placementSlack=0.5')).stdout).toMatch(/^\* {2}voters +5/m);
    expect(requests).toEqual([['POST /kv/rules', { set: { voters: 5, placementSlack: 0.5 } }]]);
    await kv('rules', 'unset', 'voters');
    expect(requests).toEqual([['POST /kv/rules', { unset: ['voters'] }]]);
    for (const wrong of [['voters'], ['voters=many'], ['voters=5', 'voters=3']])
      expect((await kv('rules', 'set', ...wrong)).code).toBe(1);
    expect(requests).toEqual([]);
  });

  it('writes values, and reports the outcome in its exit code', async () => {
    answer('POST /kv/map/put', { outcome: 'done', revision: 7 });
    expect(await kv('put', 'a', 'näher')).toMatchObject({ code: 0, stdout: 'done, revision 7\n' });
    const value = Buffer.from('näher').toString('base64');
    expect(requests).toEqual([['POST /kv/map/put', { key: 'a', value, timeoutMs: 5000 }]]);
    await kv('put', 'a', 'b', '--expect', '0', '--timeout', '100');
    expect(requests[0]![1]).toMatchObject({ expected: 0, timeoutMs: 100 });
    answer('POST /kv/map/put', { outcome: 'not-done', why: 'no store' });
    expect(await kv('put', 'a', 'b')).toMatchObject({ code: 1, stderr: 'shoalmq: not done: no store\n' });
    answer('POST /kv/map/delete', { outcome: 'unknown', why: 'no answer' });
    const deleting = new RunningCommand(
      process.execPath,
      [COMMAND, ...kvArguments(['delete', 'a'])],
      directory,
    );
    expect(await deleting.outcome()).toMatchObject({ code: 2, stderr: 'shoalmq: unknown: no answer\n' });
  });

  it('reads values back byte for byte', async () => {
    const value = Buffer.from('näher\u0001').toString('base64');
    answer('POST /kv/map/get', { outcome: 'found', revision: 1, modifiedAtMs: 0, value });
    expect(await kv('get', 'a')).toMatchObject({ code: 0, stdout: 'näher\u0001' });
    expect(JSON.parse((await kv('get', 'a', '--json')).stdout)).toMatchObject({ revision: 1, value });
    answer('POST /kv/map/get', { outcome: 'absent' });
    expect(await kv('get', 'a')).toMatchObject({ code: 1, stdout: '', stderr: 'shoalmq: there is no a\n' });
    answer('POST /kv/map/list', { outcome: 'listed', entries: [], more: false });
    expect((await kv('list', 'a/', '--after', 'a/1', '--limit', '5')).stdout).toBe('No keys.\n');
    expect(requests[0]![1]).toEqual({ prefix: 'a/', after: 'a/1', entriesMax: 5, timeoutMs: 5000 });
  });
});
