import { execFileSync } from 'node:child_process';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';

/** Compiles what tests start as processes of their own (test/tsconfig.json), once before the tests that do. */
export function setup(): void {
  const compiler = dirname(createRequire(import.meta.url).resolve('typescript/package.json'));
  execFileSync(process.execPath, [join(compiler, 'bin/tsc'), '-p', dirname(import.meta.dirname)], {
    stdio: 'inherit',
  });
}
