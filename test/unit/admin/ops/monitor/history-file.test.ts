import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { History, windowOf } from '../../../../../src/admin/ops/monitor/history.js';
import { HistoryFile } from '../../../../../src/admin/ops/monitor/history-file.js';
import { eachStatistic } from '../../../../../src/admin/ops/monitor/meter.js';
import { randomFor } from '../../../../support/seed.js';

const START_MS = 1_800_000_000_000;
const WEEK_MS = 604_800_000;
let folder = '';
const path = () => join(folder, 'history.json.gz');

beforeEach(() => void (folder = mkdtempSync(join(tmpdir(), 'shoalmq-history-'))));
afterEach(() => rmSync(folder, { recursive: true }));

async function started(history = new History(), isViewed = true) {
  const node = { nowMs: 0, isFull: false, history, warn: vi.fn() };
  const env = { clock: { monotonicMs: () => node.nowMs }, log: { warn: node.warn } } as never;
  const file = new HistoryFile(folder, history, env, () => node.isFull);
  if (isViewed) await file.load();
  return Object.assign(node, { file });
}

const figures = (value: number) => eachStatistic(() => value);

it('restores a week of any figures from less than 100 kB', async () => {
  const random = randomFor('figures');
  const before = await started();
  for (let ms = 0; ms <= WEEK_MS; ms += ms < WEEK_MS - 3_600_000 ? 120_000 : 5_000)
    before.history.add(
      eachStatistic(() => random.u32() / 7),
      START_MS + ms,
    );
  await before.file.close();
  // A run in which nobody looks at the charts passes them on.
  await (await started(new History(), false)).file.close();
  const after = await started();
  for (const seconds of [900, 3_600, 21_600, 86_400, 604_800]) {
    const window = windowOf(seconds, START_MS + WEEK_MS);
    expect(after.history.read(window)).toEqual(before.history.read(window));
    expect(after.history.read(window).connections).not.toContain(null);
  }
  expect(statSync(path()).size).toBeLessThan(100_000);
  expect(before.warn).not.toHaveBeenCalled();
});

it('reads the first format, joins it with the samples since the start, and skips what it does not know', async () => {
  const rows = '[[5000,360000000,3,1,2,3,4,5,6,7,8],[5000,359999819,1,9,9,9,9,9,9,9],[7,1,1,1]]';
  writeFileSync(path(), gzipSync(rows));
  const history = new History();
  history.add(figures(0), START_MS);
  await started(history);
  expect(history.read(windowOf(1, START_MS + 2_000))).toEqual({
    connections: [0.75],
    subscriptions: [1.5],
    messagesReceivedRate: [2.25],
    messagesSentRate: [3],
    messagesDroppedRate: [3.75],
    bytesReceivedRate: [4.5],
    bytesSentRate: [5.25],
  });
});

it.each([
  [0, 2],
  [1, 24],
])('at %i messages a second writes %i times in two hours', async (rate, wanted) => {
  const node = await started();
  let writes = 0;
  for (; node.nowMs <= 7_200_000; node.nowMs += 60_000) {
    node.history.add({ ...figures(5), messagesReceivedRate: rate }, START_MS + node.nowMs);
    await node.file.saveIfDue();
    writes += readdirSync(folder).length;
    rmSync(path(), { force: true });
  }
  expect(writes).toBe(wanted);
});

it.each<[string, (whole: Buffer) => Uint8Array]>([
  ['empty', () => Buffer.alloc(0)],
  ['cut short', whole => whole.subarray(0, -9)],
  ['changed in one bit', whole => whole.map((byte, at) => (at === 30 ? byte ^ 1 : byte))],
  ['of another form', () => gzipSync('[[5000,1,1,1],[5000,2,1,"x"]]')],
])('warns of a file that is %s, and replaces it', async (_, damage) => {
  const before = await started();
  before.history.add(figures(1), START_MS);
  await before.file.close();
  writeFileSync(path(), damage(readFileSync(path())));
  const after = await started();
  expect(after.history.rows()).toEqual([]);
  expect(after.warn).toHaveBeenCalledOnce();
  await after.file.close();
  expect((await started()).warn).not.toHaveBeenCalled();
});

it('keeps the last file while the disk is full or a write fails, warns once, and saves later', async () => {
  const node = await started();
  const rowsAfterAnHour = async () => {
    node.history.add(figures(1), START_MS + (node.nowMs += 3_600_000));
    await node.file.saveIfDue();
    return (await started()).history.rows();
  };
  const first = await rowsAfterAnHour();
  node.isFull = true;
  expect(await rowsAfterAnHour()).toEqual(first);
  node.isFull = false;
  mkdirSync(`${path()}.new`);
  expect([await rowsAfterAnHour(), await rowsAfterAnHour()]).toEqual([first, first]);
  expect(node.warn).toHaveBeenCalledOnce();
  rmSync(`${path()}.new`, { recursive: true });
  expect(await rowsAfterAnHour()).toEqual(node.history.rows());
});
