import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { describe, expect, it } from 'vitest';
import { CounterBlock, KERNEL_THREAD } from '../../../src/base/metrics.js';
import { readSchedulerState, type SchedulerState, Watchdog } from '../../../src/node/threads/watchdog.js';
import { kernelThreadId } from '../../../src/shard/io/pin.js';

const LOOKS = 5;

function watched() {
  const thread = { name: 'apply-0', block: new CounterBlock() };
  const signs = new Map<number, SchedulerState>();
  const hung: string[] = [];
  const watch = new Watchdog(
    () => [thread],
    name => hung.push(name),
    id => signs.get(id),
  );
  /** The thread is known to the kernel by that number, and does this between looks. */
  const look = (times: number, id: number, isAsleep: boolean, wakes: number) => {
    for (let i = 0; i < times; i++) {
      signs.set(id, { isAsleep, switches: (signs.get(id)?.switches ?? 0) + wakes });
      watch.check();
    }
  };
  thread.block.values[KERNEL_THREAD] = 7;
  return { thread, signs, hung, watch, look };
}

describe('ThreadWatch', () => {
  it('says once that a thread hangs, when it has slept through five looks after the first', () => {
    const { hung, look } = watched();
    look(LOOKS, 7, true, 0);
    expect(hung).toEqual([]);
    look(3, 7, true, 0);
    expect(hung).toEqual(['apply-0']);
  });

  it('takes one that wakes in between, is busy, or waits for the disk, for alive', () => {
    const { hung, look } = watched();
    look(3 * LOOKS, 7, true, 1);
    look(3 * LOOKS, 7, false, 0);
    look(LOOKS - 1, 7, true, 0);
    look(1, 7, true, 1);
    look(LOOKS - 1, 7, true, 0);
    expect(hung).toEqual([]);
  });

  it('does not watch a thread whose task is over', () => {
    const { thread, hung, look } = watched();
    look(LOOKS - 1, 7, true, 0);
    thread.block.values[KERNEL_THREAD] = 0;
    look(3 * LOOKS, 7, true, 0);
    expect(hung).toEqual([]);
  });

  it('watches one that has died until the kernel knows it no more, beside its successor', () => {
    const { thread, signs, hung, watch, look } = watched();
    watch.threadDied(thread);
    thread.block.values[KERNEL_THREAD] = 8;
    look(3, 7, true, 0);
    signs.delete(7);
    look(3 * LOOKS, 8, true, 1);
    expect(hung).toEqual([]);
    watch.threadDied(thread);
    thread.block.values[KERNEL_THREAD] = 9;
    look(LOOKS + 1, 8, true, 0);
    expect(hung).toEqual(['apply-0']);
  });
});

it('the kernel tells a thread that sleeps from one that lives', async () => {
  expect(readSchedulerState(kernelThreadId())?.isAsleep).toBe(false);
  expect(readSchedulerState(2 ** 30)).toBeUndefined();
  const source = `const { parentPort } = require('node:worker_threads');
    const { readlinkSync } = require('node:fs');
    const word = new Int32Array(new SharedArrayBuffer(4));
    parentPort.postMessage({ word, id: Number(readlinkSync('/proc/thread-self').split('/').at(-1)) });
    Atomics.wait(word, 0, 0);
    setInterval(() => {}, 5);`;
  const worker = new Worker(source, { eval: true });
  const [{ word, id }] = (await once(worker, 'message')) as [{ word: Int32Array; id: number }];
  const twice = async () => {
    const first = readSchedulerState(id)!;
    await new Promise(resolve => setTimeout(resolve, 100));
    return readSchedulerState(id)!.switches - first.switches;
  };
  await twice();
  expect(readSchedulerState(id)?.isAsleep).toBe(true);
  expect(await twice()).toBe(0);
  Atomics.store(word, 0, 1);
  Atomics.notify(word, 0);
  expect(await twice()).toBeGreaterThan(0);
  await worker.terminate();
});
