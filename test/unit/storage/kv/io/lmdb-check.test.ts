/** The check in the order of the file. test/unit/storage/kv/lmdb-engine.test.ts shows which damage a check must find. */
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NO_BYTES } from '../../../../../src/common/base/bytes.js';
import { DATA_FILE, DataFile } from '../../../../../src/storage/kv/io/data-file.js';
import { checkLmdbFile } from '../../../../../src/storage/kv/io/lmdb-check.js';
import {
  NODE_HEADER_BYTES,
  P_BRANCH,
  PAGE_HEADER_BYTES,
} from '../../../../../src/storage/kv/io/lmdb-pages.js';
import { PageQueue } from '../../../../../src/storage/kv/io/page-queue.js';
import { lacksProc } from '../../../../support/requirements.js';
import { cases, randomFor } from '../../../../support/seed.js';

const folder = mkdtempSync(join(tmpdir(), 'shoal-check-'));
const path = join(folder, DATA_FILE);
let content: Buffer;
let pageBytes: number;

beforeAll(async () => {
  const random = randomFor('scattered pages');
  const file = new DataFile(folder, false);
  ({ pageBytes } = file.sizes());
  for (let commit = 0; commit < 20; commit++) {
    file.begin();
    for (let at = 0; at < 20; at++)
      file.put(Buffer.from(`key/${random.below(1e9)}`), Buffer.alloc(at < 2 ? pageBytes : pageBytes / 8, at));
    file.commit();
  }
  await file.close();
  content = readFileSync(path);
});
afterAll(() => rmSync(folder, { recursive: true }));

/** Flips bits of one byte, and expects the same verdict in key order, in file order, and with queues that keep filling up. */
function isFound(at: number, bits: number): boolean {
  const fd = openSync(path, 'r+');
  writeSync(fd, Buffer.of(content[at]! ^ bits), 0, 1, at);
  const [expected, ...others] = [
    () => checkLmdbFile(path, { record: () => undefined }),
    () => checkLmdbFile(path),
    () => checkLmdbFile(path, undefined, undefined, 100),
  ].map(check => {
    try {
      return check();
    } catch (error) {
      return error.code;
    }
  });
  writeSync(fd, content, at, 1, at);
  closeSync(fd);
  expect(others, `byte ${at}`).toEqual([expected, expected]);
  return expected === 'SHOAL_STORAGE_CORRUPT';
}

describe('the check of a data file', () => {
  it.skipIf(lacksProc())('reads scattered pages in large pieces', () => {
    const reads = () => Number(/syscr: (\d+)/.exec(readFileSync('/proc/thread-self/io', 'latin1'))![1]);
    const before = reads();
    checkLmdbFile(path);
    expect(reads() - before).toBeLessThan(content.length / pageBytes / 4);
  });

  it('finds the same altered bytes as in key order', () => {
    const random = randomFor('altered bytes');
    const found = Array.from({ length: 30 + cases(70) }, (_, run) => {
      const at =
        random.below(content.length / pageBytes) * pageBytes + random.below(run % 2 ? 32 : pageBytes);
      return isFound(at, 1 << random.below(8));
    });
    expect(found).toContain(true);
    expect(isFound(0, 0)).toBe(false);
  });

  it('finds each key of a branch that is too high or too low', () => {
    const branches = Array.from({ length: content.length / pageBytes }, (_, page) => page * pageBytes)
      .filter(at => content.readUInt16LE(at + 18) === P_BRANCH && content.readUInt32LE(at) * pageBytes === at)
      .sort((one, other) => content.readUInt32LE(other + 8) - content.readUInt32LE(one + 8));
    const nodesAt = branches[0]! + PAGE_HEADER_BYTES;
    for (let node = 1; node < 10; node++) {
      const keyAt = nodesAt + content.readUInt16LE(nodesAt + 2 * node) + NODE_HEADER_BYTES;
      expect([isFound(keyAt, 0x80), isFound(keyAt, 0x40)]).toEqual([true, true]);
    }
  });
});

it('a queue of pages fails on an unreadable sector only if it needs it', () => {
  const drain = (...pages: number[]) => {
    const read = (at: number, bytes: number) => {
      if (at <= 300 && 300 < at + bytes) throw new Error('EIO');
      return Buffer.alloc(bytes);
    };
    const queue = new PageQueue(read, 100, 1000);
    const visited: number[] = [];
    for (const first of pages) queue.add({ first, pages: 1, bytes: 100, key: NO_BYTES });
    queue.drain(({ first }) => visited.push(first));
    return visited;
  };
  expect(drain(4, 2, 5)).toEqual([2, 4, 5]);
  expect(() => drain(4, 3)).toThrow('EIO');
});
