import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { OP } from '../../src/contract/contract.js';
import { writeRetain } from '../../src/contract/retain.js';
import { DataDir, STORAGE_VERSION } from '../../src/kv/io/data-dir.js';
import { LmdbEngine } from '../../src/kv/io/lmdb-engine.js';
import { attach, insert, subscribe, to } from '../inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../kv/store-harness.js';
import { cases, randomFor } from '../seed.js';
import { runInProcess } from './in-process.js';

const root = mkdtempSync(join(tmpdir(), 'shoal-storage-'));
const DATA = join(root, 'data/ranges/data.mdb');
const LOG = join(root, 'data/ranges/redo.log');
const PAGE_BYTES = 4096;
/** Each stored payload begins with one of these marks. */
const marks: string[] = [];

function payload(name: string, bytes = 100): string {
  marks.push(`<${name}>`);
  return `<${name}>`.padEnd(bytes);
}

/** Leaves the directory of a killed node: messages with keys, in the queue journal, and in the redo log. */
beforeAll(async () => {
  const engine = new LmdbEngine({ path: join(root, 'live/ranges'), durability: 'flush' });
  const store = new StoreHarness({ engine });
  const retain = (topic: string, text: string) =>
    store.ask(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, message(topic, text)));
  subscribe(store, attach(store, { clientId: 'pump' }).attachment, to('a/b'), to('all'));
  subscribe(store, attach(store, { clientId: 'fan' }).attachment, to('all'));
  for (let at = 0; at < 300; at++) retain(`state/${at}`, payload(`state ${at}`));
  insert(store, payload('keyed'));
  insert(store, message('all', payload('shared', 20_000)));
  store.checkpoint();
  store.pass(7000);
  for (const at of [1, 2, 3]) insert(store, payload(`journal ${at}`));
  for (const text of ['x'.repeat(400_000), 'y'.repeat(400_000), '']) {
    retain('large', text);
    store.settle();
  }
  for (const at of [1, 2, 3]) insert(store, payload(`logged ${at}`));
  writeFileSync(join(root, 'live/version'), `${STORAGE_VERSION}\n`);
  cpSync(join(root, 'live'), join(root, 'killed'), { recursive: true });
  await engine.close();
});
beforeEach(() => cpSync(join(root, 'killed'), join(root, 'data'), { recursive: true }));
afterAll(() => rmSync(root, { recursive: true }));

function alter(file: string, change: (bytes: Buffer) => void): void {
  const bytes = readFileSync(file);
  change(bytes);
  writeFileSync(file, bytes);
}

function flip(file: string, mark: string): void {
  alter(file, bytes => {
    for (let at = bytes.indexOf(mark); at >= 0; at = bytes.indexOf(mark, at)) bytes[at]! ^= 1;
  });
}

async function salvage(): Promise<{ stdout: string; lost: string[] }> {
  const { code, stdout, stderr } = await runInProcess(['storage', 'salvage', 'saved'], root);
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
  const saved = readFileSync(join(root, 'saved'));
  rmSync(join(root, 'saved'));
  expect(readdirSync(root).sort()).toEqual(['data', 'killed', 'live']);
  return { stdout, lost: marks.filter(mark => !saved.includes(mark)) };
}

describe('shoalmq storage salvage', () => {
  it.each([
    ['<state 7>', DATA, `so the retained message ${TENANT}/state/7 is lost`],
    ['<keyed>', DATA, `so a queued message of the session ${TENANT}/pump is lost`],
    ['<shared>', DATA, `so a queued message of the session ${TENANT}/fan is lost`],
    ['<journal 2>', DATA, 'so a part of the queue journal'],
    ['<logged 2>', LOG, 'redo.log: it lacks 1 of'],
  ])('saves all but the message %s with a flipped bit, and names the loss', async (mark, file, words) => {
    flip(file, mark);
    const before = readFileSync(file);
    expect(await salvage()).toEqual({ stdout: expect.stringContaining(words), lost: [mark] });
    expect(readFileSync(file).equals(before)).toBe(true);
  });

  it('reads the commit before the last one if a header is destroyed', async () => {
    const whole = readFileSync(DATA);
    for (const at of [0, PAGE_BYTES]) {
      writeFileSync(DATA, Buffer.from(whole).fill(0, at, at + PAGE_BYTES));
      const { stdout, lost } = await salvage();
      expect(stdout).toContain('it has no header');
      expect(lost.filter(mark => !mark.includes('logged'))).toEqual([]);
    }
  });

  it('ends with a backup and no silent loss, whichever page is damaged', { tags: 'long' }, async () => {
    const random = randomFor('damaged pages');
    const whole = readFileSync(DATA);
    const pages = Array.from({ length: whole.length / PAGE_BYTES }, (_, at) => at * PAGE_BYTES).filter(
      at => whole.readUInt32LE(at) * PAGE_BYTES === at,
    );
    for (let left = cases(60); left > 0; left--) {
      const [bytes, at] = [Buffer.from(whole), random.pick(pages)];
      if (random.chance(0.2)) bytes.fill(random.pick([0, 255]), at, at + PAGE_BYTES);
      else bytes[at + random.below(random.pick([30, 170, PAGE_BYTES]))]! ^= 1 << random.below(8);
      writeFileSync(DATA, bytes);
      const { stdout, lost } = await salvage();
      if (lost.length > 0) expect(stdout).toContain('ranges: ');
      expect(lost.length, stdout).toBeLessThan(marks.length / 4);
    }
  });
});

describe('shoalmq storage compact', () => {
  const compact = () => runInProcess(['storage', 'compact'], root);

  it('gives the unused space back, and keeps all data, also that of the log', async () => {
    const before = statSync(DATA);
    expect(await compact()).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/ranges had .* MiB now/),
    });
    expect(statSync(DATA).size).toBeLessThan(before.size / 4);
    expect(statSync(DATA).mode).toBe(before.mode);
    await new LmdbEngine({ path: join(root, 'data/ranges'), durability: 'flush' }).close();
    expect(await salvage()).toEqual({ stdout: expect.stringContaining('no damage'), lost: [] });
  });

  it('refuses a directory that is in use, damaged or emptied', async () => {
    const lock = new DataDir(join(root, 'data'));
    expect((await compact().finally(() => lock.close())).stderr).toContain('SHOAL_DATA_DIR_LOCKED');
    flip(DATA, '<keyed>');
    expect((await compact()).stderr).toContain('SHOAL_STORAGE_CORRUPT');
    rmSync(LOG);
    writeFileSync(DATA, '');
    expect((await compact()).stderr).toContain('SHOAL_STORAGE_CORRUPT');
  });
});
