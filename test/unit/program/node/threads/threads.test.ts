import { afterEach, beforeEach, expect, it } from 'vitest';
import { FixedPool } from '../../../../../src/program/node/pool.js';
import { Thread } from '../../../../../src/program/node/threads/threads.js';

const LIMIT_MS = 50;

let pool: FixedPool;
let said: [object, string][];
let thread: Thread;
beforeEach(() => {
  const filename = new URL('../../../../support/unit/program/node/mute-worker.mjs', import.meta.url).href;
  pool = new FixedPool({ filename, minThreads: 1, maxThreads: 1, atomics: 'disabled' });
  said = [];
  const ignore = () => undefined;
  const error = (fields: object, message: string) => void said.push([fields, message]);
  thread = new Thread('apply', 0, 3, pool, { debug: ignore, info: ignore, warn: ignore, error });
});
afterEach(() => pool.destroy());

it('gives up a thread that is not ready in time, and can start it again', async () => {
  await expect(thread.start({ isReady: false }, LIMIT_MS)).rejects.toThrow(
    `thread apply-0 was not ready within ${LIMIT_MS} ms`,
  );
  await expect(thread.ended).rejects.toThrow();
  thread.closePort();
  await thread.start({ isReady: true });
  await thread.stop(LIMIT_MS);
});

it('ends a thread that does not stop in time, and says so', async () => {
  await thread.start({ isReady: true });
  const { ended } = thread;
  await thread.stop(LIMIT_MS);
  expect(said).toEqual([
    [{ thread: 'apply-0', timeoutMs: LIMIT_MS }, 'a thread does not stop in time and is ended'],
  ]);
  await expect(ended).rejects.toThrow();
});

it('does not replace an aborted thread that ends only after its pool', async () => {
  await thread.start({ isReady: true });
  const [worker] = pool.threads;
  const terminate = worker.terminate.bind(worker);
  worker.terminate = async () => 0;
  await thread.stop(LIMIT_MS);
  await pool.destroy();
  await terminate();
  expect(pool.threads).toHaveLength(0);
});
