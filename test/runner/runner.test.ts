import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { SeededRandom } from '../sim/random.js';
import { chooseFiles } from './choice.js';
import { LONG_FILES } from './long-files.js';
import { Results } from './results.js';

describe('the table of slow files', () => {
  it('lists every file of the long tier, and no other', () => {
    const files = ['test/long', 'test/sim/long'].flatMap(folder =>
      readdirSync(folder, { recursive: true }).map(name => `${folder}/${name}`),
    );
    expect(Object.keys(LONG_FILES).sort()).toEqual(files.filter(path => path.endsWith('.test.ts')).sort());
  });

  it('names only folders that exist', () => {
    const folders = Object.values(LONG_FILES).flatMap(({ covers }) => covers);
    expect(folders.filter(folder => !existsSync(folder))).toEqual([]);
  });
});

describe('the choice of files', () => {
  const files = {
    kv: { seconds: 30, covers: ['src/kv'] },
    both: { seconds: 30, covers: ['src/kv', 'src/api'] },
    api: { seconds: 30, covers: ['src/api'] },
    endless: { seconds: 500, covers: ['src/kv'] },
  };
  const choices = (changed: string[], seconds: number) => {
    const choose = (seed: number) => chooseFiles(files, changed, seconds, new SeededRandom(seed));
    return [...new Set(Array.from({ length: 100 }, (_, seed) => choose(seed).sort().join()))].sort();
  };

  it('takes those that cover a change first, and fills the remaining time', () => {
    expect(choices(['src/kv/kv.ts'], 60)).toEqual(['both,kv']);
    expect(choices(['src/kv/kv.ts'], 100)).toEqual(['api,both,kv']);
    expect(choices(['api', 'src/kv-other/a.ts'], 30)).toEqual(['api']);
  });

  it('varies with the seed if not all of them fit', () => {
    expect(choices(['src/api/table.ts'], 59)).toEqual(['api', 'both']);
  });
});

it('a later run finds the latest results of its own version only', () => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-results-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'results/long.jsonl');
  const first = new Results(file, 'one');
  first.add({ path: 'a', hasPassed: true, seconds: 60 });
  first.add({ path: 'b', hasPassed: true, seconds: 60 });
  first.add({ path: 'b', hasPassed: false, seconds: 60 });
  const passed = (version: string) =>
    ['a', 'b', 'c'].filter(path => new Results(file, version).hasPassed(path));
  expect([passed('one'), passed('two')]).toEqual([['a'], []]);
  first.clear();
  expect(passed('one')).toEqual([]);
});
