import { once } from 'node:events';
import { resolve } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { Worker } from 'node:worker_threads';
import { expect, it, onTestFinished } from 'vitest';
import { accessFile, releaseDirectories } from '../../../../../src/common/base/io/file-access.js';
import { until } from '../../../../support/e2e/deadline.js';

/** Starts a thread whose operation on `path` hangs. */
async function hangOn(path: string): Promise<Worker> {
  const source = `import('${pathToFileURL(resolve('dist/src/common/base/io/file-access.js'))}').then(({ accessFile }) =>
    accessFile('${path}', () => new Promise(done => {
      const { parentPort } = require('node:worker_threads');
      parentPort.once('message', done).postMessage('hangs');
    })))`;
  const worker = new Worker(source, { eval: true });
  onTestFinished(async () => void (await worker.terminate()));
  await once(worker, 'message');
  return worker;
}

it('an operation that hangs holds back those of all threads in its directory, and no others', async () => {
  const worker = await hangOn('/hung/cert.pem');
  const ran: string[] = [];
  const waiting = accessFile('/hung/key.pem', async () => ran.push('hung'));
  await accessFile('/local/passwords', async () => ran.push('local'));
  expect(ran).toEqual(['local']);
  worker.postMessage('return');
  await waiting;
  expect(ran).toEqual(['local', 'hung']);
});

it('a directory is free again after a failure, and after the death of the thread that held it', async () => {
  await expect(accessFile('/hung/a', () => Promise.reject(new Error('EIO')))).rejects.toThrow('EIO');
  await (await hangOn('/hung/b')).terminate();
  const waiting = accessFile('/hung/c', async () => 'read');
  releaseDirectories();
  expect(await waiting).toBe('read');
});

it('operations that hang in many directories leave a thread of the pool free', async () => {
  const ends: (() => void)[] = [];
  const all = ['a', 'b', 'c', 'd', 'e'].map(name =>
    accessFile(`/mount/${name}/file`, () => new Promise<void>(end => ends.push(end))),
  );
  await nextTurn();
  expect(ends).toHaveLength(3);
  for (const end of ends.splice(0)) end();
  await until('the other operations have begun', () => ends.length === 2);
  for (const end of ends) end();
  await Promise.all(all);
});
