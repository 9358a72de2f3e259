import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { lacks } from '../../../support/requirements.js';

/** The flatc version that `generate.sh` expects. Other versions lay out the code differently. */
const FLATC = 'flatc version 2.0.8';
const found = spawnSync('flatc', ['--version'], { encoding: 'utf8' }).stdout?.trim() ?? 'no flatc';
const schemaFolder = fileURLToPath(new URL('../../../../src/common/schema/', import.meta.url));

const missing = found === FLATC ? undefined : `the schema tests need ${FLATC}, but found ${found}`;

describe.skipIf(lacks(missing))('the schema', () => {
  let folder: string;

  beforeAll(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoalmq-schema-'));
  });

  afterAll(() => {
    rmSync(folder, { recursive: true, force: true });
  });

  it('is what the committed code was generated from', () => {
    execFileSync(join(schemaFolder, 'generate.sh'), [folder]);
    const code = (from: string) =>
      readdirSync(from)
        .sort()
        .map(name => [name, readFileSync(join(from, name), 'utf8')]);
    expect(code(join(schemaFolder, 'gen'))).toEqual(code(folder));
  });

  it.each([
    ['underlay.fbs', 'next.fbs'],
    ['rpc.fbs', 'next-rpc.fbs'],
    ['kv.fbs', 'next-kv.fbs'],
  ])('%s may become test/support/unit/common/schema/%s, which a test of evolution speaks', (now, later) => {
    const next = fileURLToPath(new URL(`../../../support/unit/common/schema/${later}`, import.meta.url));
    const run = spawnSync('flatc', ['--conform', join(schemaFolder, now), next], { encoding: 'utf8' });
    expect([run.status, run.stdout, run.stderr]).toEqual([0, '', '']);
  });
});
