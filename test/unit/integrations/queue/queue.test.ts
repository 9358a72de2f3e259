/** The core of a queue: chosen cases, and generated schedules of members that answer late, hang and vanish. */
import { describe, expect, it } from 'vitest';
import { noQueueCounts, OUTCOME, type Outcome } from '../../../../src/common/contract/queues.js';
import { matches } from '../../../../src/common/topic/topic.js';
import { type Job, type Rules, SILENCE_MS_MAX } from '../../../../src/integrations/queue/queue.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';
import { Bench, RULES, type Sent, TICK_MS } from '../../../support/unit/integrations/queue/bench.js';

describe('a queue', () => {
  it('hands its jobs to the members in turn, each within its window', () => {
    const bench = new Bench();
    bench.join(1);
    bench.join(2, 'jobs/#', 2);
    const jobs = Array.from({ length: 8 }, () => bench.add());
    expect(bench.sent.map(({ member }) => member)).toEqual([1, 2, 1, 2, 1, 1]);
    bench.answer(bench.sent[1]!);
    expect(bench.takersOf(jobs[6]!)).toEqual([2]);
    expect(bench.queue.oldest).toMatchObject({ isUnwanted: false });
  });

  it.each([0, 1])(
    'blames no job that a leaving member has not received, of which %i had arrived',
    arrived => {
      const bench = new Bench({ attemptsMax: 1 });
      bench.join(1);
      const jobs = [bench.add(), bench.add(), bench.add()];
      bench.leave(1, bench.sent[arrived - 1]?.token ?? 0);
      jobs.push(bench.add());
      bench.sent.length = 0;
      bench.join(2);
      expect([...bench.finished.keys()]).toEqual(jobs.slice(0, arrived));
      expect(bench.sent.map(({ job }) => jobs.indexOf(job))).toEqual([0, 1, 2, 3].slice(arrived));
      expect(bench.counts.failedAttempts).toBe(arrived);
    },
  );

  it('without inflightMax gives a member ten jobs, and more only while it is fast', () => {
    const bench = new Bench({ inflightMax: undefined });
    let answered = 0;
    const heldAfter = (jobsInTick: number) => {
      for (let count = 0; count < jobsInTick; count++) bench.add();
      for (let count = 0; count < jobsInTick; count++) bench.answer(bench.sent[answered++]!);
      bench.wait(TICK_MS);
      bench.join(1, 'jobs/#', 1_000);
      return bench.queue.inflight;
    };
    bench.join(1, 'jobs/#', 1_000);
    for (let count = 0; count < 300; count++) bench.add();
    expect([50, 500, 3_000, 50].map(heldAfter)).toEqual([10, 50, 256, 256]);
    expect(heldAfter(300)).toBe(30);
  });

  it('gives up a job that its only member never acknowledges', () => {
    const bench = new Bench();
    bench.join(1);
    const job = bench.add();
    bench.wait(40_000);
    expect(bench.takersOf(job)).toEqual([1, 1, 1]);
    expect(bench.finished.get(job)).toMatch(/attempt 3 was the last.*within 10 s/);
  });

  it('takes an acknowledgement that comes after its time-out', () => {
    const bench = new Bench();
    bench.join(1);
    const job = bench.add();
    bench.wait(15_000);
    bench.answer(bench.sent[0]!);
    expect(bench.finished.get(job)).toBe('acknowledged');
    expect(bench.queue.inflight).toBe(0);
  });

  it('keeps a job from a hanging member while another one works, however busy that is', () => {
    const bench = new Bench({ attemptsMax: 2 });
    bench.join(1);
    const job = bench.add();
    bench.wait(9_000);
    bench.join(2, 'jobs/#', 1);
    bench.add();
    bench.add();
    bench.wait(5_000);
    expect(bench.takersOf(job)).toEqual([1]);
    bench.answer(bench.sent.find(({ member }) => member === 2)!);
    expect(bench.takersOf(job)).toEqual([1, 2]);
  });

  it('gives up only the job that kills its workers, and not those that were sent with it', () => {
    const bench = new Bench();
    const [poison, ...others] = Array.from({ length: 20 }, () => bench.add());
    for (let member = 1, next = 0; member < 10; member++, next = bench.sent.length) {
      bench.join(member);
      for (; next < bench.sent.length && bench.sent[next]!.job !== poison; next++)
        bench.answer(bench.sent[next]!);
      bench.leave(member);
      bench.wait(3_000);
    }
    expect(bench.finished.get(poison!)).toMatch(/disconnected/);
    expect(others.map(job => bench.finished.get(job))).toEqual(others.map(() => 'acknowledged'));
  });

  it('keeps a job that its members may not read, lets later ones pass, and says so', () => {
    const bench = new Bench({ attemptsMax: 1 });
    bench.join(1);
    bench.join(2, 'jobs/a');
    const secret = bench.add('jobs/secret');
    bench.answer(bench.sent[0]!, OUTCOME.UNFIT);
    expect(bench.takersOf(bench.add('jobs/b'))).toEqual([1]);
    expect(bench.queue.oldest).toMatchObject({ topic: 'jobs/secret', isUnwanted: true });
    bench.join(3);
    expect(bench.takersOf(secret)).toEqual([1, 3]);
  });

  it('offers a job again to a member that was unfit for it, after a while', () => {
    const bench = new Bench();
    bench.join(1);
    const job = bench.add();
    bench.answer(bench.sent[0]!, OUTCOME.UNFIT);
    bench.wait(5_000);
    expect(bench.takersOf(job)).toEqual([1]);
    bench.wait(7_000);
    expect(bench.takersOf(job)).toEqual([1, 1]);
  });

  it('sends a busy member nothing until its next status', () => {
    const bench = new Bench();
    bench.join(1);
    bench.add();
    bench.answer(bench.sent[0]!, OUTCOME.BUSY);
    bench.add();
    expect(bench.queue.inflight).toBe(0);
    bench.join(1);
    expect(bench.queue.inflight).toBe(2);
  });

  it('sends a member one job at a time after a time-out, until it answers', () => {
    const bench = new Bench({ attemptsMax: 1 });
    bench.join(1);
    bench.add();
    bench.wait(11_000);
    for (let count = 0; count < 9; count++) bench.add();
    expect(bench.queue.inflight).toBe(1);
    bench.answer(bench.sent[1]!);
    expect(bench.queue.inflight).toBe(RULES.inflightMax);
  });

  it('takes back the jobs of a member that has fallen silent', () => {
    const bench = new Bench();
    bench.join(1);
    const job = bench.add();
    bench.members.delete(1);
    bench.join(2);
    bench.wait(SILENCE_MS_MAX + 1_500);
    expect(bench.takersOf(job)).toEqual([1, 2]);
  });

  it('gives up a job that is too old, and drops one that has expired', () => {
    const bench = new Bench({ ageSecondsMax: 5 });
    const [old, expiring] = [bench.add(), bench.add('jobs/a', 2_000)];
    bench.wait(7_000);
    expect([bench.finished.get(old), bench.finished.get(expiring)]).toEqual([
      'no member acknowledged it within 5 s of its arrival',
      'expired',
    ]);
    expect(bench.counts).toMatchObject({ deadLettered: 1, acknowledged: 0 });
  });

  it('does not take the answer for a forgotten job as that for a new one', () => {
    const bench = new Bench();
    bench.join(1);
    bench.add();
    bench.queue.clear();
    bench.add();
    bench.answer(bench.sent[0]!);
    expect(bench.finished.size).toBe(0);
  });
});

/** Plays members at random, and checks each job that is sent against what the members have been told. */
class Schedule {
  readonly bench: Bench;
  readonly jobs: Job[] = [];
  readonly acknowledged = new Set<Job>();
  /** The attempts that are not answered yet. */
  readonly unanswered: Sent[] = [];
  private readonly random: SeededRandom;
  private readonly rules: Rules;
  /** The number of a job's attempts that its members have not given back unsent. */
  private readonly attempts = new Map<Job, number>();
  /** The attempts of each job that a worker has refused in time and outside an outage, and that must therefore count. */
  private readonly refusals = new Map<Job, number>();
  private readonly sentInOutage = new Set<Sent>();
  /** The time from which a member may have been forgotten. */
  private readonly goneMs = new Map<number, number>();
  private lastMember = 0;

  constructor(random: SeededRandom) {
    this.random = random;
    const [attemptsMax, inflightMax] = [1 + random.below(5), 1 + random.below(5)];
    this.rules = { ...RULES, attemptsMax, inflightMax, ackTimeoutSeconds: random.pick([1, 3, 10]) };
    this.bench = new Bench(this.rules);
    this.bench.onSent = sent => this.check(sent);
  }

  private isOpen({ member, atMs }: Sent): boolean {
    const endMs = Math.min(atMs + this.rules.ackTimeoutSeconds * 1_000, this.goneMs.get(member) ?? Infinity);
    return this.bench.nowMs < endMs;
  }

  private check(sent: Sent): void {
    const open = this.unanswered.filter(one => this.isOpen(one) && !this.bench.finished.has(one.job));
    expect(
      open.filter(({ job }) => job === sent.job),
      'two attempts are open',
    ).toEqual([]);
    const { filter = '#', window = Infinity } = this.bench.members.get(sent.member) ?? {};
    expect(matches(filter, sent.job.topic.toString())).toBe(true);
    const held = open.filter(({ member }) => member === sent.member).length;
    expect(held).toBeLessThan(Math.min(window, this.rules.inflightMax!));
    this.count(sent.job, 1);
    expect(this.refusals.get(sent.job) ?? 0).toBeLessThan(this.rules.attemptsMax);
    if (this.bench.queue.workerProblem === 'failing') this.sentInOutage.add(sent);
    this.unanswered.push(sent);
  }

  count(job: Job, change: number): number {
    this.attempts.set(job, (this.attempts.get(job) ?? 0) + change);
    return this.attempts.get(job)!;
  }

  step(): void {
    const { random, bench } = this;
    const kind = random.below(100);
    if (kind < 30) this.jobs.push(bench.add(random.pick(['jobs/a', 'jobs/b', 'jobs/c'])));
    else if (kind < 70) this.answer(random.pick([0, 0, 0, 0, OUTCOME.REFUSED, OUTCOME.BUSY, OUTCOME.UNFIT]));
    else if (kind < 77) this.join(random.pick(['jobs/#', 'jobs/#', 'jobs/a', '+/b']));
    else if (kind < 83) this.vanish();
    else bench.wait(TICK_MS * random.pick([1, 1, 5, 30]));
  }

  join(filter: string): void {
    this.bench.join(++this.lastMember, filter, 1 + this.random.below(6));
  }

  answer(wanted: number): void {
    const [sent] = this.unanswered.splice(this.random.below(this.unanswered.length || 1), 1);
    if (sent === undefined || !this.bench.members.has(sent.member)) return;
    // A member gives a job back at once, so never after a time-out.
    const outcome = (wanted < OUTCOME.BUSY || this.isOpen(sent) ? wanted : OUTCOME.REFUSED) as Outcome;
    if (outcome >= OUTCOME.BUSY) this.count(sent.job, -1);
    if (outcome === OUTCOME.ACKNOWLEDGED) this.acknowledged.add(sent.job);
    this.bench.answer(sent, outcome);
    const isOutage = this.sentInOutage.has(sent) || this.bench.queue.workerProblem === 'failing';
    if (outcome === OUTCOME.REFUSED && this.isOpen(sent) && !isOutage)
      this.refusals.set(sent.job, (this.refusals.get(sent.job) ?? 0) + 1);
    if (outcome === OUTCOME.ACKNOWLEDGED) expect(this.bench.finished.has(sent.job)).toBe(true);
  }

  /** A member leaves, or its node dies. */
  private vanish(): void {
    const { bench, random } = this;
    if (bench.members.size === 0) return;
    const member = random.pick([...bench.members.keys()]);
    this.goneMs.set(member, bench.nowMs);
    if (random.chance(0.5)) bench.leave(member);
    else bench.members.delete(member);
  }

  /** Ends all faults: the members answer everything, and one of them takes every topic. */
  drain(): void {
    this.join('jobs/#');
    for (let second = 0; second < 30; second++) {
      while (this.unanswered.length > 0) this.answer(OUTCOME.ACKNOWLEDGED);
      this.bench.wait(500);
      while (this.unanswered.length > 0) this.answer(OUTCOME.ACKNOWLEDGED);
      this.bench.wait(500);
    }
  }

  expectAllFinished(): void {
    const { bench, jobs } = this;
    for (const job of jobs) {
      const fate = bench.finished.get(job);
      if (fate === 'acknowledged') expect(this.acknowledged.has(job)).toBe(true);
      else {
        expect(fate).toContain(`attempt ${this.rules.attemptsMax} was the last`);
        expect(this.count(job, 0)).toBeGreaterThanOrEqual(this.rules.attemptsMax);
      }
    }
    expect(bench.counts.acknowledged + bench.counts.deadLettered).toBe(jobs.length);
    expect([bench.queue.inflight, bench.queue.oldest]).toEqual([0, undefined]);
    expect(bench.queue.memberCount).toBe(bench.members.size);
  }
}

it('finishes every job once, by an acknowledgement or after all its attempts, under any schedule', {
  tags: 'long',
}, () => {
  const total = noQueueCounts();
  for (let round = 0; round < cases(60); round++) {
    const schedule = new Schedule(randomFor(`queue schedule ${round}`));
    for (let step = 0; step < 300; step++) schedule.step();
    schedule.drain();
    schedule.expectAllFinished();
    total.acknowledged += schedule.bench.counts.acknowledged;
    total.deadLettered += schedule.bench.counts.deadLettered;
  }
  expect(Math.min(total.acknowledged, total.deadLettered)).toBeGreaterThan(0);
});

describe('a queue with many fresh jobs', () => {
  function stocked(): Bench {
    const bench = new Bench();
    bench.join(1, 'jobs/a');
    for (let count = 0; count < 300; count++) bench.add();
    expect(bench.queue.isStocked, 'no job has passed yet').toBe(false);
    bench.answer(bench.sent[0]!);
    expect(bench.queue.isStocked).toBe(true);
    return bench;
  }

  it('wants more for a member that can take none of them', () => {
    const bench = stocked();
    bench.join(2, 'jobs/b');
    expect(bench.queue.isStocked).toBe(false);
  });

  it('wants more after a failure, because a later job may show that the workers are well', () => {
    const bench = stocked();
    bench.answer(bench.sent[1]!, OUTCOME.REFUSED);
    expect(bench.queue.isStocked).toBe(false);
  });
});
