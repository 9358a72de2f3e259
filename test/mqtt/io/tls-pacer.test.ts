import { setImmediate as turn } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import { TlsPacer, WAITING_MAX } from '../../../src/mqtt/io/tls-pacer.js';

afterEach(() => void vi.restoreAllMocks());

it('starts a few handshakes in a turn, in order, and refuses connections above its bound', async () => {
  const pacer = new TlsPacer();
  const started: number[] = [];
  const steps = Array.from({ length: WAITING_MAX }, (_, index) => () => void started.push(index));
  expect(steps.every(step => pacer.beforeHandshake(step))).toBe(true);
  expect(pacer.beforeHandshake(() => {})).toBe(false);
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
    pacer.beforeHandshake(() => started++);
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
