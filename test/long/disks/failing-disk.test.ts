/** Fails each write, flush and read in the life of a database in turn, also those within LMDB. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { withSmallSegments } from '../../support/long/power/small-segments.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';

const ENGINE = 'src/storage/kv/io/lmdb-engine';

/**
 * Creates a database and opens it twice, with one failure. Then it opens it on a sound disk. It prints each outcome. A busy
 * database also gets so many values of a journal that its log fills one segment and begins another. A fleet adds
 * scattered keys, which are written back in steps.
 */
const SCRIPT = `
  const [module, root, errno, load] = process.argv.slice(1);
  const { LmdbEngine } = await import(module);
  const { rmSync } = await import('node:fs');
  const JOURNAL = [...'123456789'].map(digit => 'L\\x01j' + digit);
  const sizeOf = key => (JOURNAL.includes(key) ? 50000 : 'bd'.includes(key) ? 100000 : 0);
  for (let number = 1; number === 1 || process.env.HAS_FAILED; number++) {
    const [path, acknowledged] = [root + '/db', []];
    let code = 'none';
    delete process.env.HAS_FAILED;
    process.env.FAILING_DISK = [number, errno, root].join(' ');
    for (const keys of [load === 'quiet' ? 'ab' : JOURNAL, 'cd']) {
      let engine;
      try {
        engine = new LmdbEngine({ path, durability: 'flush' });
        for (const key of keys) {
          const all = [key, ...Array.from({ length: load === 'fleet' ? 12 : 0 }, (_, at) => at + key)];
          const work = to => all.forEach(one => to.put(Buffer.from(one), Buffer.alloc(sizeOf(one))));
          engine.write(work, () => acknowledged.push(...all));
          engine.second();
        }
        await engine.close();
      } catch (error) {
        code = error.code ?? String(error);
        await engine?.close();
      }
    }
    delete process.env.FAILING_DISK;
    const engine = new LmdbEngine({ path, durability: 'flush' });
    const lost = acknowledged.filter(key => engine.get(Buffer.from(key))?.length !== sizeOf(key));
    await engine.close();
    rmSync(path, { recursive: true });
    console.log(JSON.stringify({ number, code, lost }));
  }`;

interface Outcome {
  readonly number: number;
  readonly code: string;
  readonly lost: readonly string[];
}

describe.skipIf(lacksProc() || lacksProgram('cc'))('an operation that fails once', () => {
  let root = '';

  beforeAll(() => {
    root = realpathSync(mkdtempSync(join(tmpdir(), 'shoal-failing-')));
    const source = new URL('../../support/long/power/failing-disk.c', import.meta.url).pathname;
    execFileSync('cc', ['-shared', '-fPIC', '-o', join(root, 'failing.so'), source]);
  });
  afterAll(() => rmSync(root, { recursive: true }));

  it.each([
    ['EIO', 'quiet', ['SHOAL_STORAGE_IO']],
    ['ENOSPC', 'quiet', ['SHOAL_STORAGE_IO', 'SHOAL_STORAGE_FULL']],
    ['EIO', 'busy', ['SHOAL_STORAGE_IO']],
    ['ENOSPC', 'busy', ['SHOAL_STORAGE_IO', 'SHOAL_STORAGE_FULL']],
    ['EIO', 'fleet', ['SHOAL_STORAGE_IO']],
    ['ENOSPC', 'fleet', ['SHOAL_STORAGE_IO', 'SHOAL_STORAGE_FULL']],
  ] as const)(
    'with %s in a %s database is never called damage, and loses nothing',
    async (name, load, codes) => {
      const run = (module: string) =>
        execFileSync(
          process.execPath,
          ['--input-type=module', '-e', SCRIPT, module, root, `${constants.errno[name]}`, load],
          {
            env: { ...process.env, LD_PRELOAD: join(root, 'failing.so') },
            encoding: 'utf8',
            stdio: 'pipe',
          },
        );
      const output =
        load !== 'quiet' ? await withSmallSegments(ENGINE, [], run) : run(resolve(`dist/${ENGINE}.js`));
      const outcomes = output
        .trim()
        .split('\n')
        .map((line): Outcome => JSON.parse(line));
      const allowed: readonly string[] = ['none', ...codes];
      expect(outcomes.filter(({ code, lost }) => lost.length > 0 || !allowed.includes(code))).toEqual([]);
      expect(outcomes.filter(({ code }) => code !== 'none').length).toBeGreaterThan(30);
    },
  );
});
