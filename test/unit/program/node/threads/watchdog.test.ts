import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { describe, expect, it } from 'vitest';
import { CounterBlock, KERNEL_THREAD } from '../../../../../src/common/base/metrics.js';
import { kernelThreadId } from '../../../../../src/common/rings/io/pin.js';
import {
  readSchedulerState,
  type SchedulerState,
  Watchdog,
} from '../../../../../src/program/node/threads/watchdog.js';
import { eventually } from '../../../../support/e2e/deadline.js';
import { lacksProc } from '../../../../support/requirements.js';

const CHECKS = 5;

function watched() {
  const thread = { name: 'apply-0', block: new CounterBlock() };
  const states = new Map<number, SchedulerState>();
  const hung: string[] = [];
  const watch = new Watchdog(
    () => [thread],
    name => hung.push(name),
    id => states.get(id),
  );
  /** The thread is known to the kernel by that number, and does this between checks. */
  const check = (times: number, id: number, isAsleep: boolean, wakes: number) => {
    for (let i = 0; i < times; i++) {
      states.set(id, { isAsleep, switches: (states.get(id)?.switches ?? 0) + wakes });
      watch.check();
    }
  };
  thread.block.values[KERNEL_THREAD] = 7;
  return { thread, states, hung, watch, check };
}

describe('the watchdog', () => {
  it('says once that a thread hangs, when it has slept through five checks after the first', () => {
    const { hung, check } = watched();
    check(CHECKS, 7, true, 0);
    expect(hung).toEqual([]);
    check(3, 7, true, 0);
    expect(hung).toEqual(['apply-0']);
  });

  it('considers a thread alive that wakes, is busy or waits for the disk', () => {
    const { hung, check } = watched();
    check(3 * CHECKS, 7, true, 1);
    check(3 * CHECKS, 7, false, 0);
    check(CHECKS - 1, 7, true, 0);
    check(1, 7, true, 1);
    check(CHECKS - 1, 7, true, 0);
    expect(hung).toEqual([]);
  });

  it('does not watch a thread whose task is over', () => {
    const { thread, hung, check } = watched();
    check(CHECKS - 1, 7, true, 0);
    thread.block.values[KERNEL_THREAD] = 0;
    check(3 * CHECKS, 7, true, 0);
    expect(hung).toEqual([]);
  });

  it('watches a crashed thread beside its successor until the kernel has removed it', () => {
    const { thread, states, hung, watch, check } = watched();
    watch.threadDied(thread);
    thread.block.values[KERNEL_THREAD] = 8;
    check(3, 7, true, 0);
    states.delete(7);
    check(3 * CHECKS, 8, true, 1);
    expect(hung).toEqual([]);
    watch.threadDied(thread);
    thread.block.values[KERNEL_THREAD] = 9;
    check(CHECKS + 1, 8, true, 0);
    expect(hung).toEqual(['apply-0']);
  });
});

it.skipIf(lacksProc())('the kernel tells a thread that sleeps from one that lives', async () => {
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
  const switchesInAWhile = async () => {
    const first = readSchedulerState(id)!;
    await new Promise(resolve => setTimeout(resolve, 100));
    return readSchedulerState(id)!.switches - first.switches;
  };
  await eventually(async () => {
    expect(await switchesInAWhile()).toBe(0);
    expect(readSchedulerState(id)?.isAsleep).toBe(true);
  });
  Atomics.store(word, 0, 1);
  Atomics.notify(word, 0);
  await eventually(async () => expect(await switchesInAWhile()).toBeGreaterThan(0));
  await worker.terminate();
});
