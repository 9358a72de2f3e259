/** Runs the command `docker`. The engine must be on this machine, because tests use its ports and folders. */
import { execFile } from 'node:child_process';

/** The image under test. `SHOALMQ_IMAGE` names an existing one, which is then not built. */
export const IMAGE = process.env.SHOALMQ_IMAGE ?? 'shoalmq-test';

let count = 0;

/** Returns a name for a container, a volume or a Compose project that nothing else on the engine has. */
export const uniqueName = (): string => `shoalmq-test-${process.pid}-${++count}`;

/** Runs a program and returns its standard output. If it fails, the error has all of its output. */
export function run(program: string, ...args: readonly string[]): Promise<string> {
  return new Promise((resolve, reject) =>
    execFile(program, args, { maxBuffer: 2 ** 26 }, (error, stdout) =>
      error === null ? resolve(stdout.trim()) : reject(new Error(`${error.message}${stdout}`)),
    ),
  );
}

export const docker = (...args: readonly string[]): Promise<string> => run('docker', ...args);

/** Runs a shell script in a container of its own. `options` are those of `docker run`. */
export const inImage = (script: string, ...options: readonly string[]): Promise<string> =>
  docker('run', '--rm', '--no-healthcheck', '--entrypoint=sh', ...options, IMAGE, '-ec', script);
