import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, mkdtempSync, openSync, readFileSync, readSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { until } from '../../../../../support/e2e/deadline.js';
import { lacksProc } from '../../../../../support/requirements.js';

const folder = mkdtempSync(join(tmpdir(), 'shoalmq-log-'));
afterAll(() => rmSync(folder, { recursive: true }));
const moduleUrl = (name: string) => pathToFileURL(resolve(`dist/src/program/node/process/${name}.js`)).href;

/** `logIn(name, count, bytes)` logs numbered lines in a worker thread, and resolves when that thread has ended. */
const PRELUDE = `
  import { once } from 'node:events';
  import { Worker } from 'node:worker_threads';
  import { dieBy, exitAfterLog } from '${moduleUrl('die')}';
  import { createLog, standardError } from '${moduleUrl('log')}';
  const settings = { level: 'info', format: 'json' };
  const log = createLog(settings, 'main');
  const logIn = (name, count, bytes) => once(new Worker(\`
    import('${moduleUrl('log')}').then(({ createLog }) => {
      const log = createLog(\${JSON.stringify(settings)}, '\${name}');
      for (let at = 0; at < \${count}; at++) log.info({ at }, 'é'.repeat(\${bytes} / 2));
    })\`, { eval: true, execArgv: [] }), 'exit');`;

/** Each kind of standard error has the value for `stdio`, and a reader that returns all text so far. */
const OUTPUTS = {
  pipe() {
    const path = join(mkdtempSync(join(folder, 'pipe-')), 'log');
    execFileSync('mkfifo', [path]);
    const reader = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
    const stdio = openSync(path, constants.O_WRONLY);
    onTestFinished(() => void [reader, stdio].map(fd => closeSync(fd)));
    const parts: Buffer[] = [];
    const read = () => {
      try {
        for (let part = Buffer.alloc(65_536); ; part = Buffer.alloc(65_536))
          parts.push(part.subarray(0, readSync(reader, part)));
      } catch (error) {
        if (error.code !== 'EAGAIN') throw error;
        return String(Buffer.concat(parts));
      }
    };
    return { stdio, read };
  },
  socket() {
    const parts: Buffer[] = [];
    const read = child => {
      if (child.stderr.listenerCount('data') === 0) child.stderr.on('data', part => parts.push(part));
      return String(Buffer.concat(parts));
    };
    return { stdio: 'pipe', read };
  },
  file() {
    const path = join(mkdtempSync(join(folder, 'file-')), 'log');
    const stdio = openSync(path, 'a');
    onTestFinished(() => closeSync(stdio));
    return { stdio, read: () => readFileSync(path, 'utf8') };
  },
};

function run(kind: keyof typeof OUTPUTS, script: string) {
  const output = OUTPUTS[kind]();
  const child = spawn(process.execPath, ['--input-type=module', '-e', PRELUDE + script], {
    stdio: ['pipe', 'pipe', output.stdio],
  });
  const exited = once(child, 'exit');
  onTestFinished(() => {
    child.kill('SIGKILL');
    for (const stream of child.stdio) stream?.destroy();
  });
  /** Reads until a line has the message `last`, and returns the lines up to it. A torn line fails to parse. */
  const linesUpTo = async (last: string) => {
    await until(`the log has "${last}"`, () => output.read(child).includes(`"${last}"}\n`));
    const [text] = output.read(child).split(`"${last}"}\n`);
    return `${text}"${last}"}`.split('\n').map(line => JSON.parse(line));
  };
  return { child, exited, linesUpTo };
}

const numbersOf = (lines, thread: string) => lines.filter(line => line.thread === thread).map(({ at }) => at);
const upTo = (count: number) => Array.from({ length: count }, (_, at) => at);
const GAP = 'log lines were dropped here, because standard error was blocked';

describe.skipIf(lacksProc())('standard error', () => {
  it.each(['pipe', 'socket'] as const)(
    'as an unread %s blocks no thread, and reports its gap',
    async kind => {
      const { child, linesUpTo } = run(
        kind,
        `await Promise.all([logIn('a', 300, 6000), logIn('b', 300, 6000)]);
       console.log(standardError().droppedLines);
       await once(process.stdin, 'data');
       log.info({}, 'last');`,
      );
      const dropped = Number(await once(child.stdout, 'data'));
      expect(dropped).toBeGreaterThan(0);
      await linesUpTo(GAP);
      child.stdin.end('go on');
      const lines = await linesUpTo('last');
      expect(lines.at(-2)).toMatchObject({ msg: GAP, omitted: dropped });
      expect(lines).toHaveLength(600 - dropped + 2);
      for (const thread of 'ab')
        expect(numbersOf(lines, thread)).toEqual(upTo(numbersOf(lines, thread).length));
    },
  );

  it('does not keep a process from ending while it is blocked', async () => {
    const { exited } = run('pipe', `await logIn('a', 300, 6000); process.exit(7);`);
    expect(await exited).toEqual([7, null]);
  });

  it('does not keep it from ending if the pipe cannot be opened anew, as one of another user', async () => {
    const { exited } = run(
      'pipe',
      `const { execFileSync } = await import('node:child_process');
       // A second program on the same pipe makes it blocking.
       execFileSync('true', { stdio: 'inherit' });
       Atomics.store(standardError().state, 4, -1);
       await logIn('a', 300, 6000);
       await exitAfterLog();`,
    );
    expect(await exited).toEqual([null, 'SIGKILL']);
  });

  it('as a pipe gets each line once while no descriptor is free', async () => {
    const { linesUpTo } = run(
      'pipe',
      `const { closeSync, openSync } = await import('node:fs');
       const { execFileSync } = await import('node:child_process');
       execFileSync('prlimit', ['--pid', String(process.pid), '--nofile=64:64']);
       const taken = [];
       try { for (;;) taken.push(openSync('/dev/null')); } catch {}
       log.info({ at: 0 }, 'line');
       closeSync(taken.pop());
       log.info({ at: 1 }, 'line');
       await new Promise(done => setTimeout(done, 50));
       log.info({ at: 2 }, 'last');`,
    );
    expect(numbersOf(await linesUpTo('last'), 'main')).toEqual([0, 1, 2]);
  });

  const CRASHES = { exception: 'throw new Error()', 'its own signal': `dieBy('SIGKILL')` };
  describe.each(['pipe', 'socket', 'file'] as const)('as a working %s', kind => {
    it.each(Object.keys(CRASHES))('gets all lines of all threads before a crash by %s', async crash => {
      const { linesUpTo } = run(
        kind,
        `await Promise.all([logIn('a', 40, 6000), logIn('b', 500, 100)]);
         for (let at = 0; at < 50; at++) log.info({ at }, 'line');
         log.info({ thread: 'none' }, 'last');
         ${CRASHES[crash]};`,
      );
      const lines = await linesUpTo('last');
      expect(['a', 'b', 'main'].map(thread => numbersOf(lines, thread))).toEqual([40, 500, 50].map(upTo));
    });
  });

  it.each(['pipe', 'socket'] as const)('as a %s has a line even if SIGKILL follows at once', async kind => {
    const { linesUpTo } = run(
      kind,
      `log.info({}, 'first'); log.info({}, 'last'); process.kill(process.pid, 9);`,
    );
    expect(await linesUpTo('last')).toHaveLength(2);
  });
});
