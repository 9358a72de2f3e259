import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { assertNodeVersion } from '../../../../../src/program/node/process/runtime.js';
import { COMMAND } from '../../../../support/unit/program/cli/command.js';

const EARLY_NODE = `--import=data:text/javascript,Object.defineProperty(process.versions,'node',{value:'26.8.2'})`;
const run = (...args: string[]) => spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 60_000 });

it('admits the releases of Node.js that package.json admits', () => {
  expect(JSON.parse(readFileSync('package.json', 'utf8')).engines.node).toBe('>=26.9');
  for (const version of ['26.9.0', '26.10.1', '27.0.0']) assertNodeVersion(version);
  for (const version of ['26.8.2', '24.24.1']) expect(() => assertNodeVersion(version)).toThrow(version);
});

it.each([
  ['the command', [COMMAND, 'version']],
  [
    'an embedded broker',
    ['--eval', "import('shoalmq').then(({ startBroker }) => startBroker()).then(broker => broker.close())"],
  ],
])('%s refuses an earlier Node.js', { tags: 'slow' }, (_, args) => {
  const { status, stderr } = run(EARLY_NODE, ...args);
  expect([status, stderr]).toEqual([
    1,
    expect.stringMatching(/needs Node.js 26.9 or later, but .* is 26.8.2/),
  ]);
});

it('a start that the permission model stops names the flag', { tags: 'slow' }, () => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-permission-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const rights = ['--permission', '--allow-fs-read=*', '--allow-addons'];
  const { status, stderr } = run(...rights, COMMAND, 'start', '--set', `node.dataDir=${folder}/data`);
  expect([status, stderr]).toEqual([
    1,
    expect.stringMatching(/SHOAL_RUNTIME_UNSUPPORTED.*without --permission/),
  ]);
});
