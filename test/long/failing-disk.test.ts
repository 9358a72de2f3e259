/** Fails each write, flush and read in the life of a database in turn, also those within LMDB. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { lacksProc, lacksProgram } from '../requirements.js';

/** Creates a database and opens it twice, with one failure. Then it opens it on a sound disk. It prints each outcome. */
const SCRIPT = `
  const [module, root, errno] = process.argv.slice(1);
  const { LmdbEngine } = await import(module);
  const { rmSync } = await import('node:fs');
  for (let number = 1; number === 1 || process.env.HAS_FAILED; number++) {
    const [path, acknowledged] = [root + '/db', []];
    let code = 'none';
    delete process.env.HAS_FAILED;
    process.env.FAILING_DISK = [number, errno, root].join(' ');
    for (const keys of ['ab', 'cd']) {
      let engine;
      try {
        engine = new LmdbEngine({ path, durability: 'flush' });
        for (const [at, key] of [...keys].entries())
          engine.write(to => to.put(Buffer.from(key), Buffer.alloc(at * 100000)), () => acknowledged.push(key));
        await engine.close();
      } catch (error) {
        code = error.code ?? String(error);
        await engine?.close();
      }
    }
    delete process.env.FAILING_DISK;
    const engine = new LmdbEngine({ path, durability: 'flush' });
    const lost = acknowledged.filter(key => engine.get(Buffer.from(key)) === undefined);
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
    const source = new URL('power/failing-disk.c', import.meta.url).pathname;
    execFileSync('cc', ['-shared', '-fPIC', '-o', join(root, 'failing.so'), source]);
  });
  afterAll(() => rmSync(root, { recursive: true }));

  it.each([
    ['EIO', ['SHOAL_STORAGE_IO']],
    ['ENOSPC', ['SHOAL_STORAGE_IO', 'SHOAL_STORAGE_FULL']],
  ] as const)('with %s is never called damage, and loses nothing', (name, codes) => {
    const words = [resolve('dist/src/kv/io/lmdb-engine.js'), root, `${constants.errno[name]}`];
    const output = execFileSync(process.execPath, ['--input-type=module', '-e', SCRIPT, ...words], {
      env: { ...process.env, LD_PRELOAD: join(root, 'failing.so') },
      encoding: 'utf8',
      stdio: 'pipe',
    });
    const outcomes = output
      .trim()
      .split('\n')
      .map((line): Outcome => JSON.parse(line));
    const allowed: readonly string[] = ['none', ...codes];
    expect(outcomes.filter(({ code, lost }) => lost.length > 0 || !allowed.includes(code))).toEqual([]);
    expect(outcomes.filter(({ code }) => code !== 'none').length).toBeGreaterThan(30);
  });
});
