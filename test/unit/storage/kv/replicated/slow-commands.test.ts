/** A turn applies many quick commands, but a backlog of slow ones must not stop a store's heartbeats and ticks. */
import { expect, it } from 'vitest';
import { recordSpan } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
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

it('applies megabytes of quick commands in one turn, so that a range with one replica stores no entries', () => {
  const cluster = new Cluster({ stores: 1 });
  cluster.found(RANGE);
  const { store, engine } = cluster.hosts[0]!;
  for (let at = 1; at <= 24; at++)
    store.propose(RANGE, cluster.epochOf(RANGE), 9, at, put(`${at}`, 'x'.repeat(128_000)));
  store.turn();
  expect(entriesIn(engine, recordSpan(RECORD.LOG)).length).toBe(0);
  expect(cluster.hosts[0]!.outcomeOf(9, 24)).toBe(OUTCOME.DONE);
});
