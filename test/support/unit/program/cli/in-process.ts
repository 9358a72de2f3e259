import { Readable } from 'node:stream';
import { vi } from 'vitest';
import { commandLine } from '../../../../../src/program/cli/command-line.js';
import { report } from '../../../../../src/program/cli/report.js';
import type { Outcome } from './command.js';

/** Thrown in place of `process.exit`. */
class Exit extends Error {}

/**
 * Runs `shoalmq` in the test's own process, as src/program/cli/cli.ts would, which saves a third of a second per command. Use
 * `RunningCommand` for a command that starts a broker, needs a terminal, or is sent a signal.
 */
export async function runInProcess(
  args: readonly string[],
  cwd: string,
  input = '',
  env: NodeJS.ProcessEnv = {},
): Promise<Outcome> {
  const output = { stdout: '', stderr: '' };
  const before = { cwd: process.cwd(), argv: process.argv, env: process.env };
  const collect = (stream: keyof typeof output) =>
    vi.spyOn(process[stream], 'write').mockImplementation(chunk => {
      output[stream] += Buffer.from(chunk).toString();
      return true;
    });
  const spies = [
    collect('stdout'),
    collect('stderr'),
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(Readable.from([Buffer.from(input)]) as never),
    vi.spyOn(process, 'exit').mockImplementation(code => {
      process.exitCode = code ?? 0;
      throw new Exit();
    }),
  ];
  process.chdir(cwd);
  process.argv = [process.execPath, 'shoalmq', ...args];
  process.env = env;
  try {
    await commandLine().parseAsync();
  } catch (error) {
    if (!(error instanceof Exit)) {
      report(error);
      process.exitCode = 1;
    }
  }
  const code = Number(process.exitCode ?? 0);
  process.exitCode = undefined;
  process.chdir(before.cwd);
  process.argv = before.argv;
  process.env = before.env;
  for (const spy of spies) spy.mockRestore();
  return { code, signal: null, ...output };
}
