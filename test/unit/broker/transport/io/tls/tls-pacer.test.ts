import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import {
  LATE_SUCCESSES,
  STALL_MS,
  TlsPacer,
  WAITING_MAX,
  WINDOW,
} from '../../../../../../src/broker/transport/io/tls/tls-pacer.js';

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

it('starts a few handshakes in a turn, in order, and refuses connections above its bound', async () => {
  const pacer = new TlsPacer();
  const started: number[] = [];
  const steps = Array.from({ length: WAITING_MAX }, (_, index) => () => void started.push(index));
  expect(steps.every(step => pacer.enqueue(step))).toBe(true);
  expect(pacer.enqueue(() => {})).toBe(false);
  pacer.cancel(steps[1]!);
  await turn();
  expect(started).toEqual([0, 2, 3, 4]);
  await turn();
  expect(started.length).toBe(8);
  for (const step of steps) pacer.cancel(step);
});

it('prefers accepting to handshakes, but does not starve them', async () => {
  const now = vi.spyOn(performance, 'now').mockReturnValue(0);
  const pacer = new TlsPacer();
  let started = 0;
  const accept = () => {
    pacer.accepted();
    pacer.enqueue(() => started++);
    return turn();
  };
  for (let i = 0; i < 7; i++) await accept();
  expect(started).toBe(1);
  now.mockReturnValue(5);
  await accept();
  expect(started).toBe(5);
  await turn();
  expect(started).toBe(8);
});

/** Returns a pacer with a long queue, and a function that returns the number of the last handshake that it starts. */
function crowded(clients: number) {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const pacer = new TlsPacer();
  let last = 0;
  const lastStarted = async () => {
    for (let before = -1; before < last; await turn()) before = last;
    return last;
  };
  for (let i = 0; i < clients; i++) pacer.enqueue(number => (last = number));
  return { pacer, lastStarted };
}

it('frees only the place of a handshake that fails', async () => {
  const { pacer, lastStarted } = crowded(2 * WINDOW);
  await lastStarted();
  pacer.failed(WINDOW);
  expect(await lastStarted()).toBe(WINDOW + 1);
});

it('limits handshakes again when a link recovers from a stall', async () => {
  const { pacer, lastStarted } = crowded(3 * WINDOW);
  await lastStarted();
  vi.advanceTimersByTime(STALL_MS);
  expect(await lastStarted()).toBe(2 * WINDOW);
  for (let number = 1; number <= 4 * LATE_SUCCESSES; number++) {
    vi.advanceTimersByTime(STALL_MS / (2 * LATE_SUCCESSES));
    pacer.succeeded(number);
  }
  expect(await lastStarted()).toBe(2 * WINDOW);
  vi.advanceTimersByTime(STALL_MS - 1);
  pacer.succeeded(WINDOW);
  vi.advanceTimersByTime(1);
  expect(await lastStarted()).toBe(3 * WINDOW);
});

it('keeps a window of handshakes in progress, which neither slow nor stalled clients hold up', async () => {
  const { pacer, lastStarted } = crowded(2 * WINDOW + 20);
  expect(await lastStarted()).toBe(WINDOW);
  vi.advanceTimersByTime(STALL_MS - 1);
  pacer.succeeded(10);
  pacer.succeeded(3);
  expect(await lastStarted()).toBe(WINDOW + 10);
  vi.advanceTimersByTime(STALL_MS - 1);
  expect(await lastStarted()).toBe(WINDOW + 10);
  vi.advanceTimersByTime(1);
  expect(await lastStarted()).toBe(2 * WINDOW + 10);
  pacer.succeeded(2 * WINDOW);
  expect(await lastStarted()).toBe(2 * WINDOW + 20);
});
