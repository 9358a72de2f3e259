/** Ordered queues. `Pool` checks at each step that one worker holds a key, and that its jobs are finished in order. */
import { describe, expect, it } from 'vitest';
import { LISTEN_MS } from '../../../../src/integrations/queue/takeover.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';
import { Pool, type Reaction, type Worker } from '../../../support/unit/integrations/queue/pool.js';

const NEVER_MS = 1e9;
const newPool = (...rest: [rules?: Partial<Pool['rules']>, jobsMax?: number]) =>
  new Pool(randomFor('ordered queue'), ...rest);
const seqsOf = ({ waiting }: Worker) => waiting.map(({ job }) => job.seq);

describe('an ordered queue', () => {
  it.each([
    [4, [1, 2, 3]],
    [5, [1]],
  ] as const)(
    'gives a worker of protocol level %i the jobs %j of a key, and another worker none',
    (version, seqs) => {
      const pool = newPool();
      const first = pool.hire(version, NEVER_MS);
      pool.publish('a', 3);
      pool.run(100);
      const second = pool.hire(version, NEVER_MS);
      pool.publish('b');
      pool.run(100);
      expect([seqsOf(first).filter(seq => seq < 4), seqsOf(second).filter(seq => seq < 4)]).toEqual([
        seqs,
        [],
      ]);
    },
  );

  it('holds back the later jobs of a failed one until that is a dead letter, and goes on with other keys', () => {
    const pool = newPool();
    pool.react = ({ seq }) => (seq === 1 ? 'refuse' : 'acknowledge');
    pool.hire(5);
    pool.publish('a', 3);
    pool.publish('b', 3);
    pool.run(1_000);
    expect([...pool.fates.keys()]).toEqual([4, 5, 6]);
    expect([...pool.runner.queue.keys()]).toMatchObject([{ first: { key: 'a' }, hasFailed: true, jobs: 3 }]);
    pool.run(10_000);
    expect([...pool.fates].slice(3).join(' ')).toBe('1,deadLettered 2,acknowledged 3,acknowledged');
  });

  it('gives up only the first job of a key when its worker crashes', () => {
    const pool = newPool({ attemptsMax: 1 });
    pool.react = ({ seq }) => (seq === 1 ? 'crash' : 'acknowledge');
    pool.hire(4, 100);
    pool.publish('a', 3);
    pool.run(500);
    pool.hire(4);
    pool.run(500);
    expect([...pool.fates.values()]).toEqual(['deadLettered', 'acknowledged', 'acknowledged']);
    expect(pool.counts.failedAttempts).toBe(1);
  });

  it('repeats the jobs that a worker has acknowledged behind one that it has skipped', () => {
    const pool = newPool();
    const first = pool.hire(4);
    pool.react = ({ seq }, worker) => (seq === 2 && worker === first ? 'skip' : 'acknowledge');
    pool.publish('a', 4);
    pool.run(1_000);
    const second = pool.hire(4);
    pool.run(7_000);
    expect([first.done, second.done, pool.dismissals, pool.stored.size]).toEqual([3, 3, 1, 0]);
  });

  it('reaches the keys behind a blocked one whose backlog exceeds its memory', () => {
    const pool = newPool({ attemptsMax: 1_000 }, 400);
    pool.react = ({ seq }) => (seq === 1 && pool.nowMs < 2_000 ? 'refuse' : 'acknowledge');
    pool.hire(5);
    pool.publish('a', 1_000);
    for (let at = 0; at < 30; at++) pool.publish(`b${at % 3}`);
    pool.run(1_900);
    expect(pool.fates.size).toBe(30);
    expect(pool.runner.memory.jobs + pool.runner.backlogs.size).toBe(1_000);
    expect(pool.runner.memory.jobs).toBeLessThan(30);
    pool.run(60_000);
    expect([pool.stored.size, pool.runner.memory.jobs, pool.runner.backlogs.size]).toEqual([0, 0, 0]);
  });

  it('defers no job while its workers are busy', () => {
    const pool = newPool();
    pool.hire(4);
    pool.run(100);
    pool.publish('a', 2_000);
    pool.run(3_000);
    expect(pool.runner.backlogs.size).toBe(0);
  });

  it('waits after a move until the workers have answered the jobs that they hold', () => {
    const pool = newPool({ ackTimeoutSeconds: 30 });
    const slow = pool.hire(5, 3 * LISTEN_MS);
    pool.publish('a', 2);
    pool.run(100);
    const fast = pool.hire(5);
    pool.move();
    pool.run(2 * LISTEN_MS);
    expect([pool.runner.queue.inflight, fast.done]).toEqual([1, 0]);
    pool.disconnect(slow);
    pool.run(1_000);
    expect(fast.done).toBe(2);
  });
});

describe('the drain of an ordered queue with slow workers', () => {
  it.each([
    [4, 8, 'in turn'],
    [4, 30, 'one after the other'],
    [5, 8, 'one after the other'],
    [5, 200, 'in turn'],
  ] as const)('nearly doubles its rate with their number: level %i, %i keys %s', (version, keys, layout) => {
    const pool = newPool({}, 2_000);
    const jobs = 3_000;
    for (let at = 0; at < jobs; at++)
      pool.publish(`${layout === 'in turn' ? at % keys : Math.floor((at * keys) / jobs)}`);
    const finishedWithTwoMore = () => {
      const before = pool.fates.size;
      const added = [pool.hire(version, 200), pool.hire(version, 200)];
      pool.run(10_000);
      expect(Math.min(...added.map(({ done }) => done))).toBeGreaterThan(35);
      return pool.fates.size - before;
    };
    const first = finishedWithTwoMore();
    expect(finishedWithTwoMore() / first).toBeGreaterThan(1.8);
  });
});

function disturb(pool: Pool, random: SeededRandom): void {
  const kind = random.below(100);
  const workers = [...pool.workers.values()];
  const expiryMs = random.chance(0.05) ? 500 : undefined;
  if (kind < 40) pool.publish(`${random.below(8)}`, random.pick([1, 1, 3, 20]), expiryMs);
  else if (kind < 55 && workers.length < 6)
    pool.hire(random.pick([4, 5] as const), random.pick([10, 50, 400]));
  else if (kind >= 90 && kind < 95 && workers.length > 0) pool.disconnect(random.pick(workers));
  else if (kind === 95) pool.killNode();
  else if (kind > 97) pool.move({ inflightMax: random.pick([undefined, 1, 3]) });
  pool.run(random.pick([10, 50, 500]));
}

it('keeps the order of each key while workers join, leave, crash, hang and fail, and the queue moves', {
  tags: 'slow',
}, () => {
  const total = { acknowledged: 0, deadLettered: 0, dismissals: 0 };
  for (let round = 0; round < cases(12); round++) {
    const random = randomFor(`ordered history ${round}`);
    const rules = { attemptsMax: random.pick([1, 2, 5]), ageSecondsMax: random.pick([undefined, 20]) };
    const pool = new Pool(random, rules, random.pick([20, 200, 10_000]));
    pool.busyShare = random.pick([0, 0.03]);
    const faults: Reaction[] = [
      'refuse',
      'refuse',
      'refuse',
      'crash',
      'hang',
      ...(round % 2 ? ['skip' as const] : []),
    ];
    pool.react = (_, { version }) => {
      const fault = random.chance(0.05) ? random.pick(faults) : 'acknowledge';
      return fault === 'refuse' && version < 5 ? 'crash' : fault;
    };
    for (let step = 0; step < 300; step++) disturb(pool, random);
    pool.react = () => 'acknowledge';
    pool.hire(4);
    for (let second = 0; second < 300 && pool.stored.size > 0; second++) pool.run(1_000);
    const { queue, backlogs, memory } = pool.runner;
    expect([pool.stored.size, pool.fates.size]).toEqual([0, pool.jobs.length]);
    expect([[...queue.keys()], backlogs.size, memory.jobs]).toEqual([[], 0, 0]);
    total.acknowledged += pool.counts.acknowledged;
    total.deadLettered += pool.counts.deadLettered;
    total.dismissals += pool.dismissals;
  }
  expect(Math.min(...Object.values(total))).toBeGreaterThan(0);
});
