import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { expect, it } from 'vitest';

const PROGRAM = `
const { once } = require('node:events');
const { parentPort, workerData } = require('node:worker_threads');

import('shoalmq').then(async ({ startBroker }) => {
  const broker = await startBroker({ port: 0, ...workerData });
  await broker.close();
  parentPort.postMessage('closed');
  await once(parentPort, 'message');
});`;

const socketFile = join(tmpdir(), `shoalmq-in-worker-${process.pid}.sock`);
const settings = { 'listeners.local.kind': 'unix', 'listeners.local.socketFile': socketFile };

it.each([
  ['a port', {}],
  ['three threads and a Unix socket', { threads: 3, settings }],
])(
  'the exit of a worker that has run a broker with %s closes no other file of the process',
  async (_, workerData) => {
    const worker = new Worker(PROGRAM, { eval: true, execArgv: [], workerData });
    await once(worker, 'message');
    // These files get the numbers of the broker's descriptors.
    const files = Array.from({ length: 100 }, () => openSync(import.meta.filename, 'r'));
    worker.postMessage('exit');
    await once(worker, 'exit');
    for (const file of files) expect(() => closeSync(file)).not.toThrow();
  },
);
