import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { Worker } from 'node:worker_threads';
import { expect, it } from 'vitest';

const PROGRAM = `
const { once } = require('node:events');
const { parentPort } = require('node:worker_threads');

import('shoalmq').then(async ({ startBroker }) => {
  const broker = await startBroker({ port: 0 });
  await broker.close();
  parentPort.postMessage('closed');
  await once(parentPort, 'message');
});`;

it('the exit of a worker that has run a broker closes no other file of the process', async () => {
  const worker = new Worker(PROGRAM, { eval: true, execArgv: [] });
  await once(worker, 'message');
  // These files get the numbers of the broker's descriptors.
  const files = Array.from({ length: 100 }, () => openSync(import.meta.filename, 'r'));
  worker.postMessage('exit');
  await once(worker, 'exit');
  for (const file of files) expect(() => closeSync(file)).not.toThrow();
});
