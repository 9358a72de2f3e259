import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { fingerprintsOf } from '../support/runner/fingerprints.js';
import { runLogged } from '../support/runner/logged-command.js';
import { Results } from '../support/runner/results.js';
import { type Job, search } from '../support/runner/search.js';
import { formatTally, sumTallies } from '../support/sim/tally.js';

function temporaryFile(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-results-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return join(folder, 'results/file');
}

describe('a change repeats', () => {
  const [PLAIN, READER, TIDY] = [
    'test/unit/storage/kv/plain.test.ts',
    'test/unit/storage/kv/reader.test.ts',
    'test/tidy.test.ts',
  ];
  const sources = { [PLAIN]: '', [READER]: "read('docs/kv.md')", [TIDY]: '' };
  const repeated = (changes: Record<string, string>, env = {}) => {
    const before = fingerprintsOf(new Map(Object.entries(sources)), {});
    const after = fingerprintsOf(new Map(Object.entries({ ...sources, ...changes })), env);
    return [...after.keys()].filter(path => after.get(path) !== before.get(path));
  };

  it.each([
    [PLAIN, [PLAIN, TIDY]],
    ['docs/kv.md', [READER, TIDY]],
    ['src/storage/kv/kv.ts', [PLAIN, READER, TIDY]],
    ['test/unit/storage/kv/harness.ts', [PLAIN, READER, TIDY]],
  ])('the tests that depend on %s', (path, tests) => {
    expect(repeated({ [path]: 'changed' })).toEqual(tests);
  });

  it('all tests for another seed, and none for another number of jobs', () => {
    expect(repeated({}, { SHOALMQ_SEED: '2' })).toEqual([PLAIN, READER, TIDY]);
    expect(repeated({}, { SHOALMQ_JOBS: '2', TERM: 'dumb' })).toEqual([]);
  });
});

it('a later run finds the latest result of each file, and knows whether it still holds', () => {
  const [file, paths] = [temporaryFile(), ['same', 'changed', 'failed', 'new']];
  const fingerprints = new Map(paths.map(path => [path, 'one']));
  const first = new Results(file, fingerprints);
  for (const path of paths.slice(0, 3)) first.add({ path, hasPassed: true, seconds: 1 });
  first.add({ path: 'failed', hasPassed: false, seconds: 1 });
  const later = new Results(file, fingerprints.set('changed', 'two'));
  expect(paths.map(path => later.statusOf(path))).toEqual(['passed', 'outdated', 'open', 'open']);
});

it('only a command that fails leaves its output', async () => {
  const log = temporaryFile();
  const failing = `node -e "console.log('out'); console.error('error'); process.exitCode = 3"`;
  expect(await runLogged(failing, log)).toBe(false);
  expect(readFileSync(log, 'utf8')).toBe('out\nerror\n');
  expect([await runLogged('echo out', log), existsSync(log)]).toEqual([true, false]);
});

describe('a search', () => {
  const job = (kind: string, name: string): Job => ({ kind, name, command: seed => `${name} ${seed}` });
  const commandsOf = async (jobs: number, forMs?: number, shares = {}) => {
    const all = [job('slow', 'a'), job('quick', 'b'), job('quick', 'c')];
    const commands: string[] = [];
    let nowMs = 0;
    await search(
      all,
      { seed: 7, jobs, forMs, shares, nowMs: () => nowMs },
      async ({ kind, command }, seed) => {
        commands.push(command(seed));
        nowMs += kind === 'slow' ? 4 : 1;
      },
    );
    return commands.sort();
  };

  it('without a time plays each job once', async () => {
    expect(await commandsOf(2)).toEqual(['a 7', 'b 7', 'c 7']);
  });

  it('gives a kind with a larger share more time', async () => {
    expect(await commandsOf(1, 15, { slow: 4 })).toEqual([
      'a 1007',
      'a 2007',
      'a 7',
      expect.any(String),
      expect.any(String),
      'c 7',
    ]);
  });

  it('adds up the seeds and rounds of each suite', () => {
    const [judged, plain] = [
      { suite: 'programs', seeds: 2, rounds: 9 },
      { suite: 'client-ids', seeds: 1, rounds: 0 },
    ];
    const text = [judged, plain, judged].map(formatTally).join('\n');
    expect(sumTallies(text)).toEqual([{ suite: 'programs', seeds: 4, rounds: 18 }, plain]);
  });

  it('adds up the uses of each allowance, and prints the unused ones too', () => {
    const tally = { suite: 'traffic', seeds: 1, rounds: 2, uses: { 'separated-nodes': 3 } };
    const [sum] = sumTallies([tally, tally].map(formatTally).join('\n'));
    expect(sum!.uses).toMatchObject({ 'separated-nodes': 6, 'status-repeat': 0 });
  });

  it('gives each kind the same time, and each round a new seed', async () => {
    expect(await commandsOf(1, 8)).toEqual(['a 7', 'b 1007', 'b 7', 'c 1007', 'c 7']);
  });
});
