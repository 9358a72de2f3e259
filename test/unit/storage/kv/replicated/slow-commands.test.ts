/** A backlog of slow commands must not stop a store's heartbeats and ticks. */
import { expect, it } from 'vitest';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { Cluster, put, Registers, SERVICE } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const RANGE = 5;
const COMMAND_MS = 10;

it('applies a backlog of slow commands in short turns', () => {
  class SlowRegisters extends Registers {
    override mutate(...parts: Parameters<Registers['mutate']>): void {
      cluster.nowMs += COMMAND_MS;
      super.mutate(...parts);
    }
  }
  const cluster = new Cluster({
    stores: 1,
    service: { id: SERVICE, coprocessor: range => new SlowRegisters(range) },
  });
  cluster.found(RANGE);
  cluster.put(RANGE, 'first', 'x');
  const { store, told } = cluster.hosts[0]!;
  told.length = 0;
  for (let at = 1; at <= 100; at++)
    store.propose(RANGE, cluster.epochOf(RANGE), 9, at, put(`${at}`, 'x'.repeat(8000)));
  let longestMs = 0;
  while (store.pending) {
    const beganMs = cluster.nowMs;
    store.turn();
    longestMs = Math.max(longestMs, cluster.nowMs - beganMs);
  }
  expect(told.filter(({ outcome }) => outcome === OUTCOME.DONE)).toHaveLength(100);
  expect(longestMs).toBeLessThanOrEqual(10 * COMMAND_MS);
});
