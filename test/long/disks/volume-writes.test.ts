/** Bounds the work of the disk for a fleet's retained states. `npm run perf -- volumes` measures the rates. */
import { describe, expect, it } from 'vitest';
import { AT_FULL_SPEED, States } from '../../../perf/volumes/states.js';
import { VolumeNodes } from '../../../perf/volumes/volume-nodes.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';

const DEVICES = 50_000;
const STATES = 100_000;

describe.skipIf(lacksProc() || lacksProgram('cc'))('retained states in random order', () => {
  it('share the operations and the pages of the disk', { tags: 'smoke' }, async () => {
    const play = async (nodes: VolumeNodes) => {
      const states = new States(DEVICES, 200);
      await nodes.start(0);
      await states.connect(nodes.ports);
      await states.fill();
      nodes.reset('local');
      // Thousands of states are under way, so a busy machine makes the turns no smaller.
      await states.offer(AT_FULL_SPEED, () => states.confirmed + states.refused >= DEVICES + STATES);
      await states.settle();
      states.disconnect();
      // The stop writes what is still buffered.
      await nodes.stopAll();
      return { ...nodes.volumes[0]!.usage(), count: states.confirmed - DEVICES };
    };
    const { count, writes, writtenBytes } = await VolumeNodes.with(1, [], play, process.cwd());
    expect(count).toBeGreaterThanOrEqual(STATES);
    expect.soft(writes / count).toBeLessThan(0.1);
    expect(writtenBytes / count).toBeGreaterThan(200);
    expect(writtenBytes / count).toBeLessThan(2000);
  });
});
