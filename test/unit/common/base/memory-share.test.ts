import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { PRESSURE, verdictOf } from '../../../../src/common/base/memory-pressure.js';
import { shareOf } from '../../../../src/common/base/memory-share.js';
import { cases } from '../../../support/seed.js';

const MIB = 2 ** 20;
const { NONE, SLOW_PUBLISHERS, NO_BUFFERING, NO_CONNECTIONS } = PRESSURE;

/** The sizes are in MiB. `resident` includes `buffers`, and `used` includes `resident` and `sockets`. */
const IDLE = {
  max: 1024,
  high: Number.POSITIVE_INFINITY,
  used: 100,
  sockets: 0,
  resident: 100,
  buffers: 0,
  queued: 0,
};

/** Returns the verdict on the node's share of a group, and that on the whole group. */
function verdicts(change: Partial<typeof IDLE>) {
  const { max, high, used, sockets, resident, buffers, queued } = { ...IDLE, ...change };
  const limitBytes = Math.min(max, high) * MIB;
  const group = {
    directory: '',
    limitBytes,
    hardLimitBytes: max * MIB,
    usedBytes: used * MIB,
    socketBytes: sockets * MIB,
  };
  const residentBytes = resident * MIB;
  const usage = {
    residentBytes,
    stateBytes: (resident - buffers) * MIB,
    bufferBytes: buffers * MIB,
    grownBytes: 0,
  };
  const share = shareOf(group, { residentBytes, connections: 10, queuedBytes: queued * MIB });
  return [share, group].map(one => verdictOf(usage, { bytes: limitBytes, isConfigured: false }, one));
}

it.each([
  ['others leave 45 MiB', { used: 979 }, NONE],
  ['others leave 20 MiB of a large group', { max: 32_768, used: 32_748 }, NONE],
  ['their socket buffers leave 20 MiB', { used: 1004, sockets: 60, queued: 0.2 }, NONE],
  ['they exceed memory.high', { high: 512, used: 600 }, NONE],
  ['they leave 5 MiB', { used: 1019 }, NO_CONNECTIONS],
  ['they leave 5 MiB of the limit behind memory.high', { high: 512, used: 1019 }, NO_CONNECTIONS],
  [
    "the node's messages take most of what they leave",
    { used: 949, resident: 225, buffers: 125 },
    SLOW_PUBLISHERS,
  ],
  ["the node's sockets do", { used: 979, sockets: 100, queued: 80 }, NO_BUFFERING],
  ["the node's connections take nearly all of it", { used: 1000, resident: 276 }, NO_CONNECTIONS],
  ['the node itself reaches memory.high', { high: 512, used: 600, resident: 490 }, NO_CONNECTIONS],
])('finds the pressure in a shared group when %s', (_, change, pressure) => {
  expect(verdicts(change)[0]!.pressure).toBe(pressure);
});

it('judges a node that is alone by the whole group, whatever it knows of its sockets', async () => {
  const mib = (max: number) => fc.integer({ min: 0, max });
  const holds = fc.property(mib(600), mib(400), mib(7), mib(600), (buffers, sockets, kernel, state) => {
    const resident = 100 + state + buffers;
    const [ofShare, ofGroup] = verdicts({ resident, buffers, sockets, used: resident + sockets + kernel });
    expect(ofShare).toEqual(ofGroup);
  });
  await fc.assert(holds, { numRuns: cases(200) });
});
