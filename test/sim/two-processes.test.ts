import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { ROOT } from '../support/project-files.js';
import { SEED } from '../support/seed.js';
import { bundle } from '../support/sim/bundle.js';

/** Plays the seeds in its arguments, and prints the whole history of the last. */
const MAIN = `
const [name, ...seeds] = process.argv.slice(2);
const { play } = (await import('./suite.mjs')).SUITE.find(one => one.name === name);
for (const seed of seeds) await play({ seed: Number(seed), hosts: 0 }, seed === seeds.at(-1) ? console.log : undefined);
`;

it.for([
  ['programs', 'programs-cluster', / <- /],
  ['traffic', 'traffic-kills', / got "/],
] as const)(
  'a seed of %s gives the same history in two processes, also after another seed',
  async ([suite, scenario, event]) => {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-sim-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'), 'junction');
    writeFileSync(join(folder, 'suite.mjs'), await bundle(`test/support/sim/${suite}/suite`, [], 'esm'));
    writeFileSync(join(folder, 'main.mjs'), MAIN);
    const historyOf = async (...seeds: number[]) => {
      const args = [join(folder, 'main.mjs'), scenario, ...seeds.map(String)];
      return (await promisify(execFile)(process.execPath, args, { maxBuffer: 1 << 26 })).stdout;
    };
    const first = await historyOf(SEED);
    expect(first).toMatch(event);
    expect(await historyOf(SEED + 1, SEED)).toBe(first);
  },
);
