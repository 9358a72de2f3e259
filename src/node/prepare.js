/**
 * npm runs this script after an install in a checkout and before it packs one (`npm help scripts`: prepare).
 *
 * uWebSockets.js ships a binary for each platform and Node.js version: 257 MB, of which a process loads 7. This script
 * removes all binaries except those for Linux servers and for this machine. The package bundles the rest
 * (`bundleDependencies`), so users install no more than that and run no install script. Platforms without a binary use
 * the package `ws`.
 *
 * An install from a git URL has no `dist`, so the script builds it.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, rmSync } from 'node:fs';

const BINARIES = new URL('../../node_modules/uWebSockets.js/', import.meta.url);
/** ABI versions of Node.js 20, 22 and 24. */
const VERSIONS = ['115', '127', '137'];
const SYSTEMS = ['linux_x64', 'linux_arm64', `${process.platform}_${process.arch}`];

for (const name of existsSync(BINARIES) ? readdirSync(BINARIES) : []) {
  const [, system, version] = /^uws_(\w+)_(\d+)\.node$/.exec(name) ?? [];
  if (system === undefined || (SYSTEMS.includes(system) && VERSIONS.includes(version))) continue;
  rmSync(new URL(name, BINARIES));
}

const exists = path => existsSync(new URL(`../../${path}`, import.meta.url));
if (!exists('dist/cli.js') && exists('node_modules/typescript')) {
  const { status } = spawnSync('npm', ['run', '--silent', 'build'], {
    stdio: 'inherit',
    shell: process.platform === 'win32',
  });
  process.exitCode = status ?? 1;
}
