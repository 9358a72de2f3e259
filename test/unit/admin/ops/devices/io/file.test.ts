import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { DeviceFile } from '../../../../../../src/admin/ops/devices/file.js';
import { DeviceRig } from '../../../../../support/unit/admin/ops/devices/rig.js';

let folder: string;
let isFull: boolean;
const warn = vi.fn();
const path = () => join(folder, 'devices.bin');
const GAP = [expect.stringContaining('has lost records')];

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-devices-'));
  isFull = false;
  warn.mockClear();
});
afterEach(() => rmSync(folder, { recursive: true }));

/** Starts a node's records, and lets these devices lose their connections. */
async function start(...lost: string[]): Promise<DeviceRig> {
  const rig = new DeviceRig({ file: new DeviceFile(folder, { warn } as never), isDiskFull: () => isFull });
  await rig.records.load();
  await rig.records.open();
  for (const id of lost) rig.connect(id).cut();
  rig.wait(1_000);
  return rig;
}

async function tickAfter(rig: DeviceRig, ms: number): Promise<void> {
  rig.wait(ms);
  await rig.records.tick();
}

it('keeps the records through a stop, and warns after a crash', async () => {
  const first = await start('lamp');
  const { items } = await first.rank('gone');
  await first.records.close();
  expect(await (await start()).rank('gone')).toMatchObject({ items, warnings: undefined });
  expect(await (await start()).rank('gone')).toMatchObject({ items, warnings: GAP });
});

it('is private, and is written rarely and only after a change', async () => {
  const rig = await start('lamp');
  if (process.platform !== 'win32') expect(statSync(path()).mode & 0o077).toBe(0);
  const written: boolean[] = [];
  for (const ms of [60_000, 300_000, 7_200_000]) {
    rmSync(path(), { force: true });
    await tickAfter(rig, ms);
    written.push(existsSync(path()));
  }
  expect(written).toEqual([false, true, false]);
});

it.each<[string, (bytes: Buffer) => Uint8Array]>([
  ['empty', () => new Uint8Array()],
  ['cut off', bytes => bytes.subarray(0, -40)],
  ['changed', bytes => bytes.map((byte, at) => (at === bytes.length - 45 ? ~byte : byte))],
])('costs only the records if it is %s', async (_, damage) => {
  await (await start('lamp')).records.close();
  writeFileSync(path(), damage(readFileSync(path())));
  await (await start('later')).records.close();
  expect(await (await start()).rank('gone')).toMatchObject({ ids: ['later'], warnings: GAP });
  expect(warn).toHaveBeenCalledOnce();
});

it('is not written to a full disk, but afterwards', async () => {
  isFull = true;
  const rig = await start('lamp');
  await tickAfter(rig, 400_000);
  expect(existsSync(path())).toBe(false);
  isFull = false;
  await tickAfter(rig, 400_000);
  expect((await (await start()).rank('gone')).ids).toEqual(['lamp']);
});

it('warns once if it cannot be written', async () => {
  mkdirSync(`${path()}.new`);
  const rig = await start('lamp');
  await tickAfter(rig, 400_000);
  await rig.records.close();
  expect(warn).toHaveBeenCalledOnce();
});

it.each([false, true])('loses a forgotten device at the next tick (full disk: %s)', async becomesFull => {
  await (await start('lamp', 'other')).records.close();
  const rig = await start();
  isFull = becomesFull;
  await rig.forget('lamp');
  await rig.records.tick();
  expect((await (await start()).rank('gone')).ids).toEqual(becomesFull ? [] : ['other']);
});

it('has the connections that were open at a crash, with their times and only once', async () => {
  const rig = await start('lamp');
  const [lamp, left] = ['lamp', 'left', ''].map(id => rig.connect(id));
  lamp.publish('t', '');
  await tickAfter(rig, 60_000);
  const [before, savedAtMs] = [await rig.history('lamp'), rig.broker.wallMs];
  const { openRows } = rig.records.options;
  rig.records.options.openRows = () =>
    openRows().finally(() => {
      left.disconnect();
      rig.broker.advance(1_000);
    });
  await rig.forget('other');
  await rig.records.tick();
  const { items } = await (await start()).rank('gone');
  expect(items).toMatchObject([
    {
      clientId: 'lamp',
      state: 'sent-away',
      lastPublishAtMs: before.lastPublishAtMs,
      connections: [{ endedAtMs: savedAtMs, reason: expect.stringContaining('crashed') }, { by: 'network' }],
    },
    { clientId: 'left', state: 'disconnected', connections: { length: 1 } },
  ]);
});

it('is written for open connections only if they have changed', async () => {
  const rig = await start();
  const lamp = rig.connect('lamp');
  const written: boolean[] = [];
  for (const [ms, publishes] of [
    [60_000, false],
    [400_000, false],
    [60_000, true],
    [300_000, false],
  ] as const) {
    rmSync(path(), { force: true });
    if (publishes) lamp.publish('t', '');
    await tickAfter(rig, ms);
    written.push(existsSync(path()));
  }
  expect(written).toEqual([true, false, false, true]);
});

it('keeps the reported devices, unless they are forgotten', async () => {
  const rig = await start('lamp', 'other');
  const entries = ['lamp', 'other'].map(id => [`default\0${id}\0`, 5] as const);
  rig.records.reported.apply(entries, 7);
  await rig.forget('other');
  await rig.records.close();
  expect((await start()).records.reported).toMatchObject({
    version: 7,
    sinceMs: new Map(entries.slice(0, 1)),
  });
});

it('is written at doubling intervals after the first rule, and then every minute', async () => {
  const rig = await start();
  rig.records.setWatched(true);
  const seconds: number[] = [];
  for (let second = 1; second <= 200; second++) {
    rmSync(path(), { force: true });
    if (second < 50) rig.connect('lamp').cut();
    await tickAfter(rig, 1_000);
    if (existsSync(path())) seconds.push(second);
  }
  const gaps = seconds.map((second, at) => second - (seconds[at - 1] ?? 0));
  expect(gaps).toEqual([1, 2, 4, 8, 16, 32, 61, 61]);
});
