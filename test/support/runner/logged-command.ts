import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';

/** Runs a line of the shell, and returns whether it has succeeded. Its output stays in the file `log` only if it has not. */
export async function runLogged(line: string, log: string): Promise<boolean> {
  mkdirSync(dirname(log), { recursive: true });
  const output = openSync(log, 'w');
  const env = { ...process.env, NO_COLOR: '1' };
  const child = spawn(line, { shell: true, stdio: ['ignore', output, output], env });
  closeSync(output);
  const [code] = await once(child, 'exit');
  if (code === 0) rmSync(log);
  return code === 0;
}
