import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

const MIB = 2 ** 20;
const GARBAGE = new URL('../../../../../dist/src/program/node/process/garbage.js', import.meta.url);

/**
 * Returns the median size of the young generation of a process whose new objects all survive. The flags are those of a whole
 * process. A single reading would not do, because even a small generation has several times its size for moments.
 */
function youngBytesWith(memoryMib: number): number {
  const script = `
    import { getHeapSpaceStatistics } from 'node:v8';
    import { fitHeapsInto } from '${GARBAGE}';
    fitHeapsInto(${memoryMib * MIB});
    const kept = [];
    const sizes = [];
    for (let count = 0; count < 500_000; count++) {
      kept.push({ count, list: [count] });
      if (count >= 200_000 && count % 10_000 === 0)
        sizes.push(getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space').space_size);
    }
    console.log(sizes.sort((a, b) => a - b)[sizes.length >> 1]);`;
  return Number(execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' }));
}

it('only a node with little memory keeps its young generations small', { tags: 'slow' }, () => {
  expect(youngBytesWith(256)).toBeLessThan(youngBytesWith(512) / 2);
});
