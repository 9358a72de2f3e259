/** Empties the page cache of a real data file, and counts the page faults and the bytes that the kernel then reads. */
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { KvReader } from '../../../../../src/storage/kv/engine/engine.js';
import { DATA_FILE, DataFile } from '../../../../../src/storage/kv/io/data-file.js';
import { PAGE_BYTES } from '../../../../../src/storage/kv/io/page-size.js';
import { READ_BYTES_MAX, TreeReader } from '../../../../../src/storage/kv/io/tree-reader.js';
import { lacks } from '../../../../support/requirements.js';

const MIB = 2 ** 20;
const FILE_BYTES = 24 * MIB;
const [START, END] = [Buffer.from('a'), Buffer.from('z')];
const TMPFS_MAGIC = 0x01021994;
const hasDisk = process.platform === 'linux' && fs.statfsSync(tmpdir()).type !== TMPFS_MAGIC;

const keyOf = (number: number) => Buffer.from(`device/${Math.imul(number, 0x9e3779b1) >>> 0}/state`);

describe.skipIf(lacks(hasDisk ? undefined : 'it needs Linux, and TMPDIR on a disk'))(
  'without the page cache',
  () => {
    let root = '';
    let file: DataFile;
    let entries = 0;

    beforeEach(() => {
      root = fs.mkdtempSync(join(tmpdir(), 'shoal-read-ahead-'));
    });
    afterEach(async () => {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
      await file.close();
      fs.rmSync(root, { recursive: true });
    });

    /** With a `tickMs` of 0, no read seems to wait or to cost time, so reading ahead never ends. */
    async function openCold(
      pageBytes: number,
      valueBytes: number,
      memoryBytes = MIB,
      tickMs = 0,
    ): Promise<void> {
      entries = Math.floor(FILE_BYTES / (1.5 * valueBytes));
      file = new DataFile(root, false, { pageBytes });
      file.begin();
      for (let number = 0; number < entries; number++) file.put(keyOf(number), Buffer.alloc(valueBytes));
      file.commit();
      await file.close();
      file = new DataFile(root, true, { memoryBytes });
      execFileSync('dd', [`if=${join(root, DATA_FILE)}`, 'iflag=nocache', 'count=0', 'status=none']);
      let nowMs = 0;
      vi.spyOn(performance, 'now').mockImplementation(() => (nowMs += tickMs));
      // The first page faults show that the cache is empty.
      for (let left = 128; left > 0; left--) file.get(keyOf(entries - 1 - (left % 16)));
    }

    function costOf(work: () => void): { faults: number; bytes: number } {
      const before = process.resourceUsage();
      work();
      const { majorPageFault, fsRead } = process.resourceUsage();
      return { faults: majorPageFault - before.majorPageFault, bytes: 512 * (fsRead - before.fsRead) };
    }

    function lookUp(count: number, reader: KvReader = file): void {
      for (let number = 1; number <= count; number++) expect(reader.get(keyOf(number))).toBeDefined();
    }

    /** Scans in short steps, as a backup does. */
    function scanAll(reader: KvReader): void {
      let [from, count] = [START, 0];
      for (let before = -1; count > before;) {
        before = count;
        reader.scan(from, END, key => {
          from = Buffer.concat([key], key.length + 1);
          return ++count % 7 > 0;
        });
      }
      expect(count).toBe(entries);
    }

    const SHAPES = [
      ['small pages', PAGE_BYTES.small, 500, PAGE_BYTES.small],
      ['large pages', PAGE_BYTES.large, 500, PAGE_BYTES.large],
      ['large values', PAGE_BYTES.small, 40_000, 40_960],
    ] as const;
    /** The rest of the process may have a few page faults too. */
    const FAULTS_MAX = 20;

    it.each(SHAPES)(
      'a lookup reads only its pages, and each whole, with %s',
      async (_, page, value, needed) => {
        await openCold(page, value);
        const { faults, bytes } = costOf(() => lookUp(60));
        expect(faults).toBeLessThan(FAULTS_MAX);
        expect(bytes).toBeGreaterThan(40 * needed);
        expect(bytes).toBeLessThan(2 * 60 * needed);
      },
    );

    it.each(SHAPES)(
      'a scan finds its pages ready, also after later commits, with %s',
      async (_, page, value) => {
        await openCold(page, value);
        const snapshot = file.snapshot();
        for (let commits = 0; commits < 3; commits++) {
          file.begin();
          file.remove(keyOf(commits));
          file.commit();
        }
        const { faults, bytes } = costOf(() => scanAll(snapshot));
        snapshot.close();
        expect(faults).toBeLessThan(FAULTS_MAX);
        expect(bytes).toBeGreaterThan(FILE_BYTES / 2);
      },
    );

    it.each(SHAPES)('lookups in key order read each page once, with %s', async (_, page, value) => {
      await openCold(page, value);
      const keys = Array.from({ length: entries }, (_, number) => keyOf(number))
        .sort(Buffer.compare)
        .slice(0, 300);
      const readLeaf = vi.spyOn(TreeReader.prototype, 'readLeaf');
      const { faults } = costOf(() => {
        for (const key of keys) expect(file.get(key)).toHaveLength(value);
      });
      expect(faults).toBeLessThan(FAULTS_MAX);
      expect(readLeaf.mock.calls.length).toBeGreaterThan(0);
      expect(readLeaf.mock.calls.length).toBeLessThanOrEqual(keys.length * Math.min(1, (3 * value) / page));
    });

    it('a change finds its page ready', async () => {
      await openCold(PAGE_BYTES.large, 500);
      file.begin();
      const { faults } = costOf(() => {
        for (let number = 1; number <= 60; number++) file.put(keyOf(number), Buffer.alloc(500));
      });
      expect(faults).toBeLessThan(FAULTS_MAX);
    });

    it('a file that fits into the memory is read in large pieces', async () => {
      await openCold(PAGE_BYTES.large, 500, 4 * FILE_BYTES, 0.1);
      expect(costOf(() => lookUp(60)).bytes).toBeGreaterThan(20 * 256 * 1024);
    });

    it('the kernel does not enlarge a read that follows cached pages', async () => {
      await openCold(PAGE_BYTES.small, 3000);
      // These values were written one after the other, so each lies behind the previous one.
      expect(costOf(() => lookUp(60)).bytes).toBeLessThanOrEqual(2.1 * 60 * PAGE_BYTES.small);
    });

    it('each piece of a file that fits into the memory takes one read from the disk', async () => {
      await openCold(PAGE_BYTES.large, 500, 4 * FILE_BYTES);
      const { readSync } = fs;
      let diskReads = 0;
      vi.spyOn(fs, 'readSync').mockImplementation((...args) => {
        let count = 0;
        if (costOf(() => (count = readSync(...args))).bytes > 0) diskReads++;
        return count;
      });
      syncBuiltinESMExports();
      scanAll(file);
      const pieces = Math.ceil(file.sizes().fileBytes / READ_BYTES_MAX);
      expect(diskReads).toBeGreaterThan(pieces / 2);
      expect(diskReads).toBeLessThanOrEqual(pieces);
    });

    it('the waits of clients count, and those of a backup do not', async () => {
      await openCold(PAGE_BYTES.large, 500, MIB, 0.1);
      const [snapshot, before] = [file.snapshot(), file.readWaitedMs];
      lookUp(10, snapshot);
      snapshot.close();
      expect(file.readWaitedMs).toBe(before);
      lookUp(20);
      expect(file.readWaitedMs).toBeGreaterThan(before);
    });

    it('reading ahead ends once the pages are cached', async () => {
      await openCold(PAGE_BYTES.large, 500, MIB, 0.1);
      const readEntry = vi.spyOn(TreeReader.prototype, 'readEntry');
      for (let round = 0; round < 100; round++) lookUp(10);
      expect(readEntry.mock.calls.length).toBeGreaterThanOrEqual(10);
      expect(readEntry.mock.calls.length).toBeLessThan(500);
    });
  },
);
