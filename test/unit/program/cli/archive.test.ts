/** Runs `shoalmq archive` against a standalone node. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { followPages, shareRead } from '../../../../src/integrations/archive/pages.js';
import { ApiClient } from '../../../support/e2e/api-client.js';
import { useBroker } from '../../../support/e2e/broker.js';
import { connect, sleep } from '../../../support/e2e/client/client.js';
import { eventually } from '../../../support/e2e/deadline.js';
import { csvRecords, payloadOfRecord } from '../../../support/unit/program/cli/exported.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

const CLIENT_ID = '=cmd|"a",\u001b[31m';
const PAYLOADS = [
  '',
  '-5.5',
  '=1+1',
  ' @x',
  "'quoted",
  '\ufeffä "two",\r\nlines\n',
  'nul\0\u001b[2J',
  Buffer.from([0xfb, 0xff, 0]),
  Buffer.alloc(1_000_000, 'ab\xff', 'latin1'),
  'é'.repeat(500_000),
].map(payload => Buffer.from(payload));
const TOPICS = PAYLOADS.map((_, at) => `-plant/${at}`);

describe('shoalmq archive', () => {
  const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0, 'node.name': 'solo' } });
  const run = (line: string, ...more: string[]) => {
    const [command, ...rest] = line.split(' ');
    const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
    return runInProcess(['archive', command, ...node, ...rest, ...more], broker.dataDir);
  };
  const json = async (line: string, ...more: string[]) =>
    JSON.parse((await run(line, '--json', ...more)).stdout);
  const topicsOf = ({ items }) => items.map(({ topic }) => topic);
  const hexOf = (payload: Buffer) => payload.toString('hex');
  let middle: string;

  beforeAll(async () => {
    expect((await run('status')).stdout).toContain('The archive is off');
    expect((await run('on')).stderr).toContain('no topic filter is given');
    const { stdout, stderr } = await run('on --days 3 --size 20MiB -- -plant/#');
    expect(stdout).toBe(
      'Tenant default is set to record "-plant/#". Files are kept for 3 days, up to 20.0 MiB on each node.\n',
    );
    expect(stderr).toMatch(/not replicated, and backups do not contain them.*sink/);
    const device = await connect(broker, { version: 5, clientId: CLIENT_ID });
    for (const [at, payload] of PAYLOADS.entries()) {
      await sleep(5);
      if (at === 4) middle = new Date().toISOString();
      await sleep(5);
      await device.publish(TOPICS[at], payload, { qos: 1 });
    }
    await device.disconnect();
    await eventually(async () => expect((await json('list')).items).toHaveLength(PAYLOADS.length));
  });

  it('lists by filter, client id and time, in pages and in both orders', async () => {
    expect(topicsOf(await json('list +/2 --from 1h'))).toEqual(['-plant/2']);
    expect(topicsOf(await json(`list --order oldest --to ${middle}`))).toEqual(TOPICS.slice(0, 4));
    const first = await json('list --limit 3', '--client-id', CLIENT_ID);
    const rest = await json(`list --cursor ${first.cursor}`);
    expect([topicsOf(first), topicsOf(rest)]).toEqual([
      TOPICS.slice(7).reverse(),
      TOPICS.slice(0, 7).reverse(),
    ]);
    const continuation = /--cursor .*/.exec((await run('list --limit 3 --from 1h')).stderr)![0];
    expect(continuation).toMatch(/--from \d{4}\S+Z --to \d{4}\S+Z$/);
    expect((await json(`list --from 1h ${continuation}`)).items).toEqual(rest.items);
  });

  it.each([
    ['list --from 2027-01-03 22:40:02', 'Put both in quotes, as in "2027-01-03 22:40:02"'],
    ['export a --from 2027-01-03 8:00 --to 2027-01-04 9:00', 'Put both in quotes'],
    ['delete --yes --before 2027-01-03 22:40', 'Put both in quotes'],
    ['list a b', 'too many arguments'],
    ['delete --yes --before 6m', '--before cannot take "6m": "m" could mean minutes or months'],
    ['list --from 2999-01-01', '--from is not earlier than now'],
    ['on plant/*', '* is no wildcard'],
    ['on home/a,home/b', 'looks like several'],
    ['on --size 500', 'a size from 16 MiB'],
    ['on --days 0', 'days from 1 to 3650'],
  ])('refuses "%s" with its cause', async (line, cause) => {
    expect(await run(line)).toMatchObject({ code: 1, stderr: expect.stringContaining(cause) });
  });

  it('prints no control character of a client', async () => {
    const { stdout } = await run('list');
    expect(stdout).toContain('=cmd|"a",?[31m');
    expect(stdout).not.toMatch(/[^\P{Cc}\n]/u);
  });

  it('calls an empty result certain only if it has no gap', async () => {
    const unknown = await run('list other/topic');
    expect(unknown.stdout).toContain('may have been published during its gaps');
    expect(unknown.stderr).toMatch(/gap before \d{4}-.*, node solo: these topics were not recorded/);
    expect(await run(`list --from ${middle} -- -plant/none`)).toMatchObject({
      stdout: 'No message matches, and the archive has no gap in this time.\n',
      stderr: '',
    });
  });

  it('exports NDJSON to standard output, and its gaps to standard error', async () => {
    const { stdout, stderr } = await run('export');
    const records = stdout
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line));
    expect(records.map(payloadOfRecord).map(hexOf)).toEqual(PAYLOADS.map(hexOf));
    expect(records[6]).toEqual({
      id: expect.any(String),
      tenant: 'default',
      topic: '-plant/6',
      clientid: CLIENT_ID,
      username: null,
      timestamp: expect.any(Number),
      qos: 1,
      retain: false,
      properties: {},
      payload: 'nul\0\u001b[2J',
      encoding: 'plain',
      kind: 'publish',
    });
    expect(stderr).toMatch(
      /note: .* only these topics were recorded: -plant\/#\n.*exported 10 messages.*during the gaps/,
    );
  });

  it('exports CSV without formulas into a private file, which it never replaces', async () => {
    expect(await json('export --output all.csv')).toMatchObject({ messages: 10, missing: [] });
    const path = join(broker.dataDir, 'all.csv');
    const text = readFileSync(path, 'utf8');
    expect(text).toContain(`"'-plant/2","'=cmd|""a"",\u001b[31m",,`);
    for (const cell of [`"-5.5"`, `"'=1+1"`, `"' @x"`, `"''quoted"`, `"'+/8A"`]) expect(text).toContain(cell);
    const records = csvRecords(text);
    expect(records.map(payloadOfRecord).map(hexOf)).toEqual(PAYLOADS.map(hexOf));
    expect(records.map(({ topic, clientid }) => [topic, clientid])).toEqual(
      TOPICS.map(topic => [topic, CLIENT_ID]),
    );
    expect(records[3].timestamp < middle && middle < records[4].timestamp).toBe(true);
    if (process.platform !== 'win32') expect(statSync(path).mode & 0o777).toBe(0o600);
    expect((await run('export --output all.csv')).stderr).toContain('all.csv exists already');
  });

  it('leaves no file and no header behind a failed export', async () => {
    expect(await run('export a/#/b --output bad.csv')).toMatchObject({ code: 1 });
    expect(readdirSync(broker.dataDir).filter(name => name.startsWith('bad'))).toEqual([]);
    expect(await run('export a/#/b --format csv')).toMatchObject({ code: 1, stdout: '' });
    for (const line of ['bad.xlsx', 'bad.csv.gz', 'bad.parquet --format csv'])
      expect((await run(`export --output ${line}`)).stderr).toContain('would not be what its name');
    expect((await run('export --output none/x.csv')).stderr).toContain('cannot be written (ENOENT)');
    expect((await run('list --from 1h --to 2h')).stderr).toContain('--from is not earlier than --to');
  });

  it('keeps tenants apart, also for a key that names none', async () => {
    await run('on a --tenant acme');
    const { stdout } = await run('status');
    expect(stdout).toMatch(/Tenant acme .*"a".*Tenant default .*solo +recording +[\d.]+ MiB/s);
    const { body } = await new ApiClient(broker).send('POST /api/v1/keys', {
      name: 'k',
      role: 'administrator',
      tenant: 'acme',
    });
    writeFileSync(join(broker.dataDir, 'key'), `k:${body.secret}`);
    expect(await json('on b --token-file key')).toMatchObject({ tenant: 'acme', filters: ['a', 'b'] });
    expect((await json('list --token-file key')).items).toEqual([]);
    await run('on $aws/# # --tenant acme');
    expect((await run('list # --tenant acme')).stderr).toContain(
      '# does not match these recorded topics: $aws/#',
    );
    await run('off $aws/# # --tenant acme');
    expect(await json('off a --tenant acme')).toMatchObject({ filters: ['b'], pending: [] });
    expect((await run('off a --tenant acme')).stderr).toContain('"a" is not one of the recorded filters');
  });

  it('keeps the files when it is turned off, and deletes only after a confirmation', async () => {
    expect(await json('off')).toMatchObject({ filters: [], keepDays: 3 });
    expect((await run(`delete --before ${middle} --dry-run`)).stdout).toBe(
      'would delete 4 archived messages; nothing was changed\n',
    );
    expect(await run(`delete --before ${middle}`)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('add --yes'),
    });
    expect((await json('list')).items).toHaveLength(10);
    expect((await run(`delete --before ${middle} --yes`)).stdout).toMatch(/^deleted .* \(4 messages\)/);
    expect(topicsOf(await json('list --order oldest'))).toEqual(TOPICS.slice(4));
  });

  it('counts what a lower limit deletes, and asks only if that is something', async () => {
    await run('on big --size 1GiB');
    const device = await connect(broker, { version: 5 });
    for (let sent = 0; sent < 26; sent++) await device.publish('big', randomBytes(1_000_000), { qos: 1 });
    await run('off');
    const present = async () => (await json('delete --before now --dry-run')).wouldDelete.archivedMessages;
    expect(await present()).toBe(32);
    const folder = join(broker.settings()['node.dataDir'], 'archive/default');
    await eventually(() => expect(readdirSync(folder).filter(name => name.endsWith('.log'))).toEqual([]));
    expect(await json('on big --days 2')).toMatchObject({ keepDays: 2 });
    const lost = (await json('on --size 16MiB --dry-run')).wouldDelete.archivedMessages;
    expect(lost).toBeGreaterThan(10);
    expect(await run('on --size 16MiB')).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(
        `Deletes ${lost} archived messages of the tenant "default".\n.*add --yes`,
      ),
    });
    expect(await present()).toBe(32);
    expect((await run('on --size 16MiB --yes')).stderr).toContain(`Deletes ${lost} archived messages`);
    expect(await present()).toBe(32 - lost);
  });

  it('deletes up to the present for a future date, and names the tenants that record', async () => {
    await run('off');
    expect((await run('delete --before 2999-01-01 --yes')).stdout).not.toContain('2999');
    expect((await run('list --tenant default')).stderr).toContain('were deleted');
    expect(await run('list --client-id tracker-17')).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/the tenant default records nothing.*--tenant: acme/s),
    });
  });

  it('marks a will in the list and in an export', async () => {
    await run('on will');
    const will = { topic: 'will', payload: 'gone', qos: 1 } as const;
    (await connect(broker, { version: 5, clientId: 'pump', will })).drop();
    await eventually(async () => expect((await run('list will')).stdout).toMatch(/pump \(last will\) +gone/));
    expect(csvRecords((await run('export will --format csv')).stdout)).toMatchObject([{ kind: 'will' }]);
  });
});

it('continues a search after an empty page, and joins the gaps of all pages', async () => {
  const gap = (reason: string, fromMs: number, toMs: number) => ({ reason, fromMs, toMs, nodes: ['a'] });
  const before = gap('not-recording', 0, 100);
  const pages = {
    first: {
      items: [],
      cursor: 'second',
      reachedMs: 125,
      gaps: [before, gap('damaged', 110, 120)],
      missing: ['b'],
    },
    second: { items: [{}], gaps: [before, gap('damaged', 115, 130)], missing: [] },
  };
  const shares: number[] = [];
  const outcome = await followPages(
    async ({ cursor = 'first' }) => pages[cursor],
    {},
    (_, soFar) => shares.push(shareRead(soFar, { fromMs: 0, toMs: 200 }, 'oldest')),
  );
  expect(outcome).toEqual({ messages: 1, gaps: [before, gap('damaged', 110, 130)], missing: ['b'] });
  expect(shares).toEqual([0.25, 1]);
});
