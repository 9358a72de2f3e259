import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { lacksProgram } from '../../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../../support/unit/program/cli/command.js';
import { runInProcess } from '../../../support/unit/program/cli/in-process.js';

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-completion-'));
  const program = `#!/bin/sh\nexec "${process.execPath}" "${COMMAND}" "$@"\n`;
  writeFileSync(join(directory, 'shoalmq'), program, { mode: 0o755 });
});
afterAll(() => rmSync(directory, { recursive: true }));

/** Returns the completions that bash offers at the end of a line. If there are none, bash offers files. */
async function offered(line: string): Promise<string> {
  const script = `source <(shoalmq completion bash)
    COMP_WORDS=(${line}); COMP_CWORD=$((\${#COMP_WORDS[@]} - 1))
    _shoalmq 2>/dev/null; echo "\${COMPREPLY[*]}"`;
  const env = { PATH: `${directory}:${process.env.PATH}` };
  const { stdout } = await new RunningCommand('bash', ['-c', script], directory, env).outcome();
  return stdout.trimEnd().replaceAll('\n', ' ');
}

const CASES = [
  ['shoalmq cl', 'clients cluster'],
  ["shoalmq publish a b --qos ''", '0 1 2'],
  ["shoalmq cluster ''", 'members doctor evict leave help'],
  [
    'shoalmq start --set log.level=warn --set node.',
    'node.name= node.dataDir= node.reconnectGraceMs= node.reconnectGraceMsMax= node.zone= node.memoryBytesMax= node.internalBindings=',
  ],
  ['shoalmq cluster evict b --y', '--yes'],
  ["shoalmq completion ''", 'bash zsh fish'],
  ["shoalmq start --config ''", ''],
] as const;

it.each(CASES)('finds the completions of %s', async (line, words) => {
  const typed = line.replaceAll("''", '').split(' ').slice(1);
  const { stdout } = await runInProcess(['complete', '--', ...typed], directory);
  expect(stdout.trimEnd().replaceAll('\n', ' ')).toBe(words);
});

describe.skipIf(lacksProgram('bash'))('bash', () => {
  for (const [line, words] of CASES) {
    it(`completes ${line}`, async () => expect(await offered(line)).toBe(words));
  }
});
