import {
  appendFileSync,
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { FileJournal } from '../../../../src/broker/records/io/journal.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { writeRetain } from '../../../../src/common/contract/retain.js';
import { DataDir, STORAGE_VERSION } from '../../../../src/storage/kv/io/data-dir.js';
import { LmdbEngine } from '../../../../src/storage/kv/io/lmdb-engine.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';
import { attach, insert, subscribe, to } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

const root = mkdtempSync(join(tmpdir(), 'shoal-storage-'));
const DATA = join(root, 'data/ranges/data.mdb');
const LOG = join(root, 'data/ranges/redo.log');
const RECORDS = join(root, 'data/records.jsonl');
const VERSION = join(root, 'data/version');
const BLOCK_BYTES = 4096;
/** A lone node has such pages. */
const PAGE_BYTES = 16_384;
/** The ledger has each stored payload by the mark with which it begins. */
const ledger = new Map<string, string>();
/** This payload was stored and then replaced, so it must never come back. */
const STALE = '<stale>';

function payload(name: string, bytes = 100): string {
  ledger.set(`<${name}>`, `<${name}>`.padEnd(bytes));
  return ledger.get(`<${name}>`)!;
}

/** Leaves the directory of a killed node: messages with keys, in the queue journal, and in the redo log. */
beforeAll(async () => {
  const engine = new LmdbEngine({
    path: join(root, 'live/ranges'),
    durability: 'flush',
    pageBytes: PAGE_BYTES,
  });
  const store = new StoreHarness({ engine });
  const retain = (topic: string, text: string) =>
    store.ask(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, message(topic, text)));
  subscribe(store, attach(store, { clientId: 'pump' }).attachment, to('a/b'), to('all'));
  subscribe(store, attach(store, { clientId: 'fan' }).attachment, to('all'));
  retain('state/1', STALE);
  store.settle();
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
  const journal = await FileJournal.open(join(root, 'live'));
  for (const text of [STALE, payload('ban')]) await journal.save('$records/ban/x', { text, isLocal: true });
  await journal.save('$records/user/y', { text: payload('user'), isLocal: true });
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
  // A salvage reports its progress if the machine is slow.
  const errors = stderr.replace(/^shoalmq: .* so far\n/gm, '');
  expect({ code, errors }).toEqual({ code: 0, errors: '' });
  const saved = readFileSync(join(root, 'saved'));
  rmSync(join(root, 'saved'));
  expect(readdirSync(root).sort()).toEqual(['data', 'killed', 'live']);
  const lost = [...ledger.keys()].filter(mark => !saved.includes(ledger.get(mark)!));
  expect(
    lost.filter(mark => saved.includes(mark)),
    'altered payloads',
  ).toEqual([]);
  // Without its later lines, the file of the records gives an earlier state.
  if (saved.includes(STALE)) expect(stdout).toContain('records.jsonl: ');
  return { stdout, lost };
}

describe('shoalmq storage salvage', () => {
  it.each([
    ['<state 7>', DATA, `so the retained message ${TENANT}/state/7 is lost`],
    ['<keyed>', DATA, `so a queued message of the session ${TENANT}/pump is lost`],
    ['<shared>', DATA, `so a queued message of the session ${TENANT}/fan is lost`],
    ['<journal 1>', DATA, 'so a part of the queue journal'],
    ['<ban>', RECORDS, 'records.jsonl: line 2 is damaged, so the record $records/ban/x is lost'],
    ['<journal 2>', DATA, 'so a part of the queue journal'],
    ['<logged 2>', LOG, 'redo.log: it lacks 1 of'],
  ])('saves all but the message %s with a flipped bit, and names the loss', async (mark, file, words) => {
    flip(file, mark);
    const before = readFileSync(file);
    expect(await salvage()).toEqual({ stdout: expect.stringContaining(words), lost: [mark] });
    expect(readFileSync(file).equals(before)).toBe(true);
  });

  it.each([
    ['the first header', 0, 1],
    ['the second header', 1, 2],
    ['both headers', 0, 2],
  ])('finds the last commit without %s', async (_, from, to) => {
    alter(DATA, bytes => bytes.fill(0, from * PAGE_BYTES, to * PAGE_BYTES));
    expect(await salvage()).toEqual({ stdout: expect.stringContaining('it has no header'), lost: [] });
  });

  it('saves everything although the file of the version is empty', async () => {
    writeFileSync(VERSION, '');
    expect(await salvage()).toEqual({ stdout: expect.stringContaining('version: it is missing'), lost: [] });
  });

  it('says that the file of the records is empty', async () => {
    writeFileSync(RECORDS, '');
    expect(await salvage()).toEqual({
      stdout: expect.stringContaining('records.jsonl: it is empty'),
      lost: ['<ban>', '<user>'],
    });
  });

  it('does not rule out damage after a crash, or in records without checksums', async () => {
    appendFileSync(RECORDS, '["$records/user/z","1",true]\n');
    const { stdout } = await salvage();
    expect(stdout).toMatch(/without checksums\n.*the node has crashed/);
    expect(stdout).not.toContain('no damage');
  });

  it('saves nothing wrong and reports each loss, whatever is damaged', { tags: 'long' }, async () => {
    const random = randomFor('damages');
    for (let left = cases(300); left > 0; left--) {
      cpSync(join(root, 'killed'), join(root, 'data'), { recursive: true });
      const file = random.pick([DATA, DATA, DATA, DATA, DATA, LOG, LOG, RECORDS, RECORDS, VERSION]);
      const kind = damage(file, random);
      if (file === VERSION && Number(readFileSync(VERSION, 'utf8')) > STORAGE_VERSION) continue;
      // Such a file is equal to an earlier, intact one.
      if (file === RECORDS && kind === 'a cut' && readFileSync(RECORDS, 'utf8').endsWith('\n')) continue;
      const { stdout, lost } = await salvage();
      const story = `${kind} in ${file}\n${stdout}`;
      expect(
        lost.filter(mark => !reportOf(mark).test(stdout)),
        story,
      ).toEqual([]);
      if (kind === 'a flipped bit' || kind === 'an erased block')
        expect(lost.length, story).toBeLessThan(ledger.size / 4);
    }
  });
});

/** Damages a file at a place that is in use, and returns the kind of the damage. */
function damage(file: string, random: SeededRandom): string {
  const bytes = readFileSync(file);
  const blocks = Array.from({ length: Math.ceil(bytes.length / BLOCK_BYTES) }, (_, at) => at * BLOCK_BYTES);
  const used =
    file === DATA ? blocks.filter(at => bytes.readUInt32LE(at) * BLOCK_BYTES === at) : blocks.slice(0, 6);
  const at = random.pick(used);
  const within = Math.min(bytes.length - at, random.pick([30, 170, BLOCK_BYTES]));
  const kind = random.pick([
    'a flipped bit',
    'a flipped bit',
    'an erased block',
    'an erased megabyte',
    'a cut',
  ]);
  const erasedEnd = Math.min(bytes.length, at + (kind === 'an erased block' ? BLOCK_BYTES : 2 ** 20));
  if (kind === 'a flipped bit') bytes[at + random.below(within)]! ^= 1 << random.below(8);
  else if (kind !== 'a cut') bytes.fill(random.pick([0, 255]), at, erasedEnd);
  writeFileSync(file, kind === 'a cut' ? bytes.subarray(0, at + random.below(within)) : bytes);
  return kind;
}

/** Returns the words with which a report may cover the loss of a payload. */
function reportOf(mark: string): RegExp {
  const [kind, number] = mark.slice(1, -1).split(' ');
  if (kind === 'ban' || kind === 'user') return /records.jsonl: /;
  const own =
    kind === 'state'
      ? `state/${number} is lost`
      : kind === 'logged'
        ? 'redo.log|session|journal'
        : 'session|journal';
  // A damaged key names another record than the lost one.
  return new RegExp(
    `${own}|all records between|fails its checksum|entries are missing|commit is lost|missing or empty`,
  );
}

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
