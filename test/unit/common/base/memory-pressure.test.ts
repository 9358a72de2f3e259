import { expect, it } from 'vitest';
import {
  broadcastBytesOf,
  excessSocketBytesOf,
  limitFor,
  PRESSURE,
  pressureOf,
  socketCapacityOf,
  verdictOf,
} from '../../../../src/common/base/memory-pressure.js';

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

/** Takes MiB. The container has 256, and its process 10 in buffers. */
function inContainer(resident: number, state: number, used: number, sockets: number, configured?: number) {
  const usage = {
    residentBytes: resident * MIB,
    stateBytes: state * MIB,
    bufferBytes: 10 * MIB,
    grownBytes: 0,
  };
  const limit = { bytes: (configured ?? 256) * MIB, isConfigured: configured !== undefined };
  return verdictOf(usage, limit, {
    limitBytes: 256 * MIB,
    usedBytes: used * MIB,
    socketBytes: sockets * MIB,
  });
}

it.each([
  ['it has room', 120, 110, 130, 5, NONE, false],
  ['socket buffers take much', 120, 110, 185, 60, SLOW_PUBLISHERS, false],
  ['socket buffers take the rest', 121, 110, 254, 130, NO_CONNECTIONS, true],
  ['connections take much', 200, 190, 220, 0, NONE, false],
  ['connections reach the reserve', 205, 190, 226, 0, NO_CONNECTIONS, false],
  ["the kernel's memory takes the rest", 120, 110, 245, 0, NO_CONNECTIONS, true],
  ['malloc keeps what the messages took', 230, 110, 235, 0, NONE, false],
])('judges a container when %s', (_, resident, state, used, sockets, pressure, isExhausted) => {
  expect(inContainer(resident, state, used, sockets)).toMatchObject({ pressure, isExhausted });
});

it.each([
  ['are idle', 180],
  ['have taken half of it', 205],
  ['have taken all of it', 230],
])('counts the memory that is promised to secure connections once, if they %s', (_, resident) => {
  const usage = {
    residentBytes: resident * MIB,
    stateBytes: 230 * MIB,
    promisedBytes: 50 * MIB,
    bufferBytes: 0,
    grownBytes: 0,
  };
  const container = { limitBytes: 256 * MIB, usedBytes: resident * MIB, socketBytes: 0 };
  const full = { usedBytes: 230 * MIB, pressure: NO_CONNECTIONS, isExhausted: false };
  expect(verdictOf(usage, { bytes: 256 * MIB, isConfigured: false }, container)).toMatchObject(full);
  expect(verdictOf(usage, { bytes: 250 * MIB, isConfigured: true })).toMatchObject(full);
  expect(verdictOf(usage, { bytes: 230 * MIB, isConfigured: true }).isExhausted).toBe(true);
});

it.each([
  [210, 16, NONE],
  [210, 35, NO_CONNECTIONS],
  [245, 35, NO_CONNECTIONS],
])(
  'refuses clients at %d MiB if a broadcast of %d MiB would not fit, but lets publishers go on',
  (used, more, pressure) => {
    const usage = { residentBytes: used * MIB, stateBytes: used * MIB, bufferBytes: 0, grownBytes: 0 };
    const limit = { bytes: 256 * MIB, isConfigured: false };
    const container = { limitBytes: 256 * MIB, usedBytes: used * MIB, socketBytes: 0 };
    const { freeBytes, isExhausted } = verdictOf(usage, limit, container);
    expect(verdictOf({ ...usage, broadcastBytes: more * MIB }, limit, container)).toMatchObject({
      pressure,
      freeBytes,
      isExhausted,
    });
  },
);

it.each([
  ['admits the 200,000 devices for which the manual plans', 200_000, false],
  ['refuses more devices before they leave no room for a broadcast', 240_000, true],
])('a container of 2 GiB %s', (_, devices, isFull) => {
  // These are the unit costs of docs/sizing.md.
  const usedBytes = 180e6 + devices * (3000 + 2000 + 2200);
  const limitBytes = 2048 * MIB;
  const broadcastBytes = broadcastBytesOf({ tcp: devices, ws: 0, persistent: devices }, limitBytes);
  const usage = {
    residentBytes: usedBytes,
    stateBytes: usedBytes,
    bufferBytes: 0,
    grownBytes: 0,
    broadcastBytes,
  };
  const container = { limitBytes, usedBytes, socketBytes: 0 };
  expect(verdictOf(usage, { bytes: limitBytes, isConfigured: false }, container).isFull).toBe(isFull);
});

it('counts only the process against a setting below the limit of its container, and reports the nearer limit', () => {
  const figuresAt = (used: number) => {
    const { limitBytes, usedBytes, pressure } = inContainer(90, 80, used, 0, 128);
    return [limitBytes / MIB, usedBytes / MIB, pressure];
  };
  expect([figuresAt(150), figuresAt(200)]).toEqual([
    [128, 90, NONE],
    [256, 200, NONE],
  ]);
});

it.each([
  [170, 60, Number.POSITIVE_INFINITY, 0],
  [200, 7, Number.POSITIVE_INFINITY, 0],
  [190, 60, 15, 0],
  [220, 100, 0, 0],
  [230, 20, 0, 0],
  [230, 100, 0, 22],
  [250, 10, 0, 5],
])(
  'with %i of 256 MiB used and %i in sockets, lets those grow by %d and frees %i',
  (used, sockets, room, excess) => {
    const usage = { limitBytes: 256 * MIB, usedBytes: used * MIB, socketBytes: sockets * MIB };
    expect([Math.round(socketCapacityOf(usage) / MIB), excessSocketBytesOf(usage) / MIB]).toEqual([
      room,
      excess,
    ]);
  },
);

it('finds the limit that leaves the reserve', () => {
  expect([112, 224, 968].map(mib => limitFor(mib * MIB) / MIB)).toEqual([128, 256, 1024]);
});
