import { expect, it } from 'vitest';
import { PRESSURE, pressureOf } from '../../src/base/memory-pressure.js';

const MIB = 2 ** 20;
const { NONE, NO_READ_AHEAD, SLOW_PUBLISHERS, NO_BUFFERING, NO_CONNECTIONS } = PRESSURE;

it.each([
  ['messages take half', 550, 100, 450, NONE, NONE],
  ['messages take more', 650, 100, 550, NO_READ_AHEAD, NO_READ_AHEAD],
  ['messages take still more', 750, 100, 650, SLOW_PUBLISHERS, SLOW_PUBLISHERS],
  ['malloc keeps as much as the messages take', 850, 100, 375, NO_BUFFERING, NO_BUFFERING],
  ['messages take nearly all', 950, 100, 850, NO_CONNECTIONS, NO_CONNECTIONS],
  ['malloc keeps what the messages took', 950, 100, 130, NONE, NONE],
  ['connections take much', 850, 830, 20, NONE, NONE],
  ['connections take nearly all', 950, 930, 20, NO_CONNECTIONS, NONE],
])('finds the pressure on a setting and on a container when %s', (_, resident, state, buffers, ...levels) => {
  const usage = {
    residentBytes: resident * MIB,
    stateBytes: state * MIB,
    bufferBytes: buffers * MIB,
    grownBytes: 0,
  };
  expect([true, false].map(isConfigured => pressureOf(usage, { bytes: 1000 * MIB, isConfigured }))).toEqual(
    levels,
  );
});

it('counts all resident memory while buffers grow quickly, but then only slows down', () => {
  const at = (residentBytes: number, grownBytes: number) =>
    pressureOf(
      { residentBytes, stateBytes: 100, bufferBytes: 100, grownBytes },
      { bytes: 1000, isConfigured: true },
    );
  expect([at(650, 50), at(650, 100), at(950, 20), at(950, 50)]).toEqual([
    NONE,
    NO_READ_AHEAD,
    NONE,
    SLOW_PUBLISHERS,
  ]);
});
