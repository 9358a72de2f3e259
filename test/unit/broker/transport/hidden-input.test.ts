import { expect, it } from 'vitest';
import { HiddenInput } from '../../../../src/broker/transport/hidden-input.js';

const LIMIT = 25_600;

/** Opens sockets that hold these bytes, the oldest first. */
function socketsOf(held: Record<string, number>) {
  const input = new HiddenInput();
  const closed: string[] = [];
  for (const [name, bytes] of Object.entries(held))
    input.add({ hiddenBytesMax: 5000, hiddenBytes: () => bytes, closeForMemory: () => closed.push(name) });
  const relieve = (unexplainedBytes = LIMIT) => {
    const count = input.relieve(unexplainedBytes, LIMIT, () => () => undefined);
    expect(count).toBe(closed.length);
    return closed.splice(0);
  };
  return { input, relieve };
}

it('closes the sockets that hold most until half of the input is freed, and never an idle one', () => {
  const { input, relieve } = socketsOf({ small: 1000, large: 3000, medium: 2500, idle: 10 });
  expect([relieve(), relieve(), relieve()]).toEqual([['large', 'medium'], ['small'], []]);
  expect(input.bytesMax).toBe(5000);
});

it('closes the newest of equal sockets', () => {
  expect(socketsOf({ a: 5000, b: 5000, c: 5000, d: 5000 }).relieve()).toEqual(['d', 'c']);
});

it('closes nobody if something else has filled the memory', () => {
  expect(socketsOf({ uploading: 3000 }).relieve(LIMIT / 8 - 1)).toEqual([]);
  expect(socketsOf({ idle: 10, other: 80 }).relieve()).toEqual([]);
});
