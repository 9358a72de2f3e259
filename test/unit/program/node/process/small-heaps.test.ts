import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

const MIB = 2 ** 20;
const GARBAGE = new URL('../../../../../dist/src/program/node/process/garbage.js', import.meta.url);

/** Returns the size of the young generation of a process whose new objects all survive. The flags are those of a whole process. */
function youngBytesWith(memoryMib: number): number {
  const script = `
    import { getHeapSpaceStatistics } from 'node:v8';
    import { fitHeapsInto } from '${GARBAGE}';
    fitHeapsInto(${memoryMib * MIB});
    const kept = [];
    for (let count = 0; count < 500_000; count++) kept.push({ count, list: [count] });
    console.log(getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space').space_size);`;
  return Number(execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' }));
}

it('only a node with little memory keeps its young generations small', { tags: 'slow' }, () => {
  expect(youngBytesWith(256)).toBeLessThan(youngBytesWith(512) / 2);
});
