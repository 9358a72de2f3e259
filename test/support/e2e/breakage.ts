import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll } from 'vitest';

/** A publish to this topic breaks the mqtt thread that the publisher is connected to, under {@link breakingPlugin}. */
export const BREAKING_TOPIC = 'break/thread';

/** When it authorizes a publish to BREAKING_TOPIC, this plugin throws an uncaught error from a timer. */
const PLUGIN = `
export const hooks = {
  authorizer: {
    version: 1,
    mayPublish(identity, topic) {
      if (topic === '${BREAKING_TOPIC}') setTimeout(() => { throw new Error('a bug in a plugin'); }, 0);
      return true;
    },
    maySubscribe: () => true,
  },
};
`;

/** Writes a temporary file that is removed after the surrounding suite. */
function writtenFile(name: string, content: (folder: string) => string): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoal-breakage-'));
  afterAll(() => rmSync(folder, { recursive: true }));
  const file = join(folder, name);
  writeFileSync(file, content(folder));
  return file;
}

/** Returns the path of a plugin with a bug, for `auth.plugin`. */
export function breakingPlugin(): string {
  return writtenFile('broken.mjs', () => PLUGIN);
}

const LMDB = createRequire(import.meta.url).resolve('lmdb');

/** Breaks threads of a broker that is started with `env`, by their number within the process. */
export interface ThreadBreaker {
  readonly env: Readonly<Record<string, string>>;
  break(thread: number): void;
  /** Terminates the thread, as running out of memory would, while it has an LMDB transaction open. It then never exits. */
  hang(thread: number): void;
}

/**
 * Preloads a script into every thread of the broker. The script polls a file for an order: to throw an uncaught error, or to
 * open a transaction and have the main thread terminate it.
 */
export function threadBreaker(): ThreadBreaker {
  let order = '';
  const hook = writtenFile('break.cjs', folder => {
    order = join(folder, 'order');
    return `
const { isMainThread, threadId } = require('node:worker_threads');
const { existsSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const order = ${JSON.stringify(order)};
const read = () => {
  try {
    return existsSync(order) ? readFileSync(order, 'utf8') : '';
  } catch {
    return ''; // another thread has just taken it
  }
};
const given = words => {
  if (read() !== words) return false;
  rmSync(order);
  return true;
};
const poll = () => {
  if (given(threadId + ' breaks')) throw new Error('a bug');
  if (!given(threadId + ' hangs')) return;
  const database = require(${JSON.stringify(LMDB)}).open({ path: ${JSON.stringify(join(folder, 'database'))} });
  database.transactionSync(() => ({ then() {} }));
  writeFileSync(order, threadId + ' is terminated');
};
if (!isMainThread) setInterval(poll, 20).unref();
else process.on('worker', worker => {
  const { threadId } = worker;
  setInterval(() => given(threadId + ' is terminated') && worker.terminate(), 20).unref();
});
`;
  });
  return {
    env: { NODE_OPTIONS: `--require ${hook}` },
    break: thread => writeFileSync(order, `${thread} breaks`),
    hang: thread => writeFileSync(order, `${thread} hangs`),
  };
}

/** Kills a broker that is started with `env`, at a moment that can be repeated. */
export interface WriteBreaker {
  readonly env: Readonly<Record<string, string>>;
  /** Kills the broker after this many commits, renames and removals in one thread. Infinity means never. */
  dieAfter(writes: number): void;
}

/** With `countsFiles` false, only commits count. */
export function writeBreaker({ countsFiles = true } = {}): WriteBreaker {
  let order = '';
  // A small node runs its store in the main thread, whose bundle has its own copy of the engine.
  const engineOf = (folder: string) =>
    JSON.stringify(
      pathToFileURL(
        resolve(dirname(process.env.SHOALMQ_CLI ?? 'dist/cli.js'), `bundle/${folder}/lmdb-engine.js`),
      ),
    );
  const hook = writtenFile('die.mjs', folder => {
    order = join(folder, 'order');
    return `
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { isMainThread } from 'node:worker_threads';
let left = Number(fs.readFileSync(${JSON.stringify(order)}, 'utf8'));
const counted = (owner, name) => {
  const write = owner[name];
  owner[name] = function (...args) {
    const result = write.apply(this, args);
    if (--left === 0) process.kill(process.pid, 'SIGKILL');
    return result;
  };
};
if (${countsFiles}) for (const name of ['renameSync', 'rmSync']) counted(fs, name);
syncBuiltinESMExports();
// The workers' files read the functions of fs once, when they are loaded.
const { LmdbEngine } = await import(isMainThread ? ${engineOf('src/program/cli')} : ${engineOf('workers')});
counted(LmdbEngine.prototype, 'write');
`;
  });
  return {
    env: { NODE_OPTIONS: `--import ${hook}` },
    dieAfter: writes => writeFileSync(order, `${writes}`),
  };
}
