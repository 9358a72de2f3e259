/**
 * npm runs this script after an install in a checkout and before it packs one (`npm help scripts`: prepare).
 *
 * An install from a git URL has no `dist`, so the script builds it.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';

const exists = path => existsSync(new URL(`../../../${path}`, import.meta.url));
if (!exists('dist/cli.js') && exists('node_modules/typescript')) {
  const { status } = spawnSync('npm', ['run', '--silent', 'build'], {
    stdio: 'inherit',
    shell: process.platform === 'win32',
  });
  process.exitCode = status ?? 1;
}
