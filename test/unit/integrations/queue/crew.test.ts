/** Which failures cost a job an attempt: chosen cases, and generated histories of workers with outages and bad jobs. */
import { describe, expect, it } from 'vitest';
import { OUTCOME } from '../../../../src/common/contract/queues.js';
import type { Job, Rules } from '../../../../src/integrations/queue/queue.js';
import { cases, randomFor } from '../../../support/seed.js';
import { Bench, type Sent, TICK_MS } from '../../../support/unit/integrations/queue/bench.js';

const ATTEMPTS_DEFAULT = 5;
const BAD = 'jobs/bad';
type Reaction = 'acknowledge' | 'refuse' | 'throttle' | 'ignore' | 'crash' | 'acknowledge and exit';

/** A queue with the default settings, whose workers do one job after the other and are restarted when they end. */
class Workshop extends Bench {
  readonly runs = new Map<Job, number>();
  react: (job: Job) => Reaction = ({ topic }) => (`${topic}` === BAD ? 'refuse' : 'acknowledge');
  private readonly workers = new Map<number, { jobMs: number; spentMs: number; waiting: Sent[] }>();
  private lastMember = 0;

  constructor(rules: Partial<Rules> = {}) {
    super({
      ageSecondsMax: undefined,
      attemptsMax: ATTEMPTS_DEFAULT,
      ackTimeoutSeconds: 30,
      inflightMax: 10,
      ...rules,
    });
    this.onSent = sent => this.workers.get(sent.member)?.waiting.push(sent);
  }

  addMany(count: number, topic?: string): Job[] {
    return Array.from({ length: count }, () => this.add(topic));
  }

  hire(jobMs = TICK_MS): void {
    this.workers.set(++this.lastMember, { jobMs, spentMs: 0, waiting: [] });
    this.join(this.lastMember);
  }

  work(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.wait(TICK_MS))
      for (const worker of [...this.workers.values()]) {
        if (worker.waiting.length === 0 || (worker.spentMs += TICK_MS) < worker.jobMs) continue;
        worker.spentMs = 0;
        this.run(worker.waiting.shift()!, worker.jobMs);
      }
  }

  private run(sent: Sent, jobMs: number): void {
    const reaction = this.react(sent.job);
    this.runs.set(sent.job, (this.runs.get(sent.job) ?? 0) + 1);
    if (reaction.startsWith('acknowledge')) this.answer(sent);
    if (reaction === 'refuse') this.answer(sent, OUTCOME.REFUSED);
    if (reaction === 'throttle') this.answer(sent, OUTCOME.REFUSED, 0x97);
    if (reaction !== 'crash' && reaction !== 'acknowledge and exit') return;
    this.workers.delete(sent.member);
    this.leave(sent.member);
    this.hire(jobMs);
  }
}

describe('a job that was only sent ahead', () => {
  it('does not time out behind slow jobs', () => {
    const shop = new Workshop();
    shop.addMany(30);
    shop.hire(5_000);
    shop.work(150_000);
    expect(shop.counts).toEqual({ acknowledged: 30, failedAttempts: 0, deadLettered: 0 });
    expect(shop.sent).toHaveLength(30);
  });

  it.each(['hangs', 'dies'])('goes to another worker without losing an attempt if its worker %s', fault => {
    const shop = new Workshop({ attemptsMax: 1 });
    shop.addMany(10);
    shop.join(100);
    shop.hire();
    if (fault === 'dies') shop.leave(100);
    shop.work(35_000);
    expect(shop.counts).toEqual({ acknowledged: 9, failedAttempts: 1, deadLettered: 1 });
  });

  it('loses no attempt to workers that exit after one job', () => {
    const shop = new Workshop({ attemptsMax: 1 });
    shop.react = () => 'acknowledge and exit';
    shop.addMany(50);
    shop.hire();
    shop.work(5_000);
    expect(shop.counts).toEqual({ acknowledged: 50, failedAttempts: 0, deadLettered: 0 });
  });
});

describe('a bad job', () => {
  it('times out although its worker answers the later ones', () => {
    const shop = new Workshop({ attemptsMax: 1 });
    shop.react = ({ topic }) => (`${topic}` === BAD ? 'ignore' : 'acknowledge');
    shop.addMany(2, BAD);
    shop.addMany(50);
    shop.hire(1_000);
    shop.work(31_000);
    expect(shop.counts).toMatchObject({ failedAttempts: 2, deadLettered: 2 });
  });

  it('is given up alone, after growing pauses', () => {
    const shop = new Workshop();
    const job = shop.add(BAD);
    shop.hire();
    shop.work(14_000);
    expect(shop.finished.size).toBe(0);
    shop.work(10_000);
    expect([shop.runs.get(job), shop.counts.deadLettered]).toEqual([ATTEMPTS_DEFAULT, 1]);
  });

  it('in a long run does not block the good ones behind it', () => {
    const shop = new Workshop();
    shop.addMany(500, BAD);
    shop.addMany(5);
    shop.hire();
    shop.work(20_000);
    expect(shop.counts.acknowledged).toBe(5);
  });
});

describe('workers that fail every job', () => {
  it.each(['refuse', 'crash', 'ignore'] as const)('leave the backlog whole if they %s', reaction => {
    const shop = new Workshop({ inflightMax: 1 });
    shop.react = () => reaction;
    shop.addMany(8);
    shop.hire(5_000);
    shop.work(1_500_000);
    expect([shop.finished.size, shop.queue.workerProblem]).toEqual([0, 'failing']);
    shop.react = () => 'acknowledge';
    shop.work(90_000);
    expect([shop.counts.acknowledged, shop.queue.workerProblem]).toEqual([8, undefined]);
  });

  it.each([10, 11, 12, 13])('leave all %i jobs if they hang after most were sent ahead', count => {
    const shop = new Workshop();
    shop.react = () => 'ignore';
    shop.addMany(count);
    shop.hire();
    shop.work(1_500_000);
    expect([shop.finished.size, shop.queue.workerProblem]).toEqual([0, 'failing']);
  });

  /** A slow worker holds ten jobs, while a fast one fails the eleventh again and again. */
  function beginUneven(): { shop: Workshop; last: Job } {
    const shop = new Workshop();
    shop.react = () => 'refuse';
    const last = shop.addMany(11).at(-1)!;
    shop.hire(25_000);
    shop.hire();
    shop.work(200_000);
    return { shop, last };
  }

  it('give up no job while a slow one of them holds the others', () => {
    const { shop } = beginUneven();
    expect([shop.finished.size, shop.queue.workerProblem]).toEqual([0, 'failing']);
  });

  it('cost a job no attempt that times out after they have recovered', () => {
    const { shop, last } = beginUneven();
    const runs = shop.runs.get(last);
    shop.react = job => (job === last ? 'ignore' : 'refuse');
    for (let left = 500; left > 0 && shop.runs.get(last) === runs; left--) shop.work(1_000);
    shop.react = () => 'acknowledge';
    shop.hire();
    shop.add();
    shop.work(300_000);
    expect(shop.counts).toMatchObject({ acknowledged: 12, deadLettered: 0 });
  });

  it('get a job every eight seconds in the end', () => {
    const shop = new Workshop();
    shop.addMany(100, BAD);
    shop.hire();
    shop.work(20_000);
    const before = shop.sent.length;
    shop.work(80_000);
    expect(shop.sent.length - before).toBe(10);
  });

  it.each([3, 20])('do not use up %i attempts, but the age limit ends the jobs', attemptsMax => {
    const shop = new Workshop({ attemptsMax, ageSecondsMax: 300 });
    shop.addMany(20, BAD);
    shop.hire();
    shop.work(290_000);
    expect([shop.finished.size, shop.queue.workerProblem]).toEqual([0, 'failing']);
    shop.work(20_000);
    expect(shop.counts.deadLettered).toBe(20);
  });

  it('do not blame even a lone job while they are throttled', () => {
    const shop = new Workshop();
    shop.react = () => 'throttle';
    const job = shop.add();
    shop.hire();
    shop.work(60_000);
    expect(shop.runs.get(job)).toBeGreaterThan(ATTEMPTS_DEFAULT);
    expect(shop.finished.size).toBe(0);
  });
});

it('a job waits a year for its worker', () => {
  const shop = new Workshop();
  const job = shop.add();
  shop.nowMs += 365 * 86_400_000;
  shop.work(2_000);
  shop.hire();
  shop.work(1_000);
  expect(shop.finished.get(job)).toBe('acknowledged');
});

it('a queue says when jobs have waited five minutes without a worker', () => {
  const shop = new Workshop();
  shop.work(400_000);
  shop.add();
  shop.work(290_000);
  expect(shop.queue.workerProblem).toBeUndefined();
  shop.work(20_000);
  expect(shop.queue.workerProblem).toBe('absent');
  shop.hire();
  expect(shop.queue.workerProblem).toBeUndefined();
});

it('after any outage and change of the runner, all good jobs are done and all bad ones are given up', {
  tags: 'long',
}, () => {
  for (let round = 0; round < cases(200); round++) {
    const random = randomFor(`crew history ${round}`);
    const shop = new Workshop({ inflightMax: random.pick([1, 3, 10]) });
    const { react } = shop;
    const badShare = random.pick([0, 0.05, 0.5]);
    const jobs: Job[] = [];
    const publish = (count: number) => {
      for (let at = 0; at < count; at++) jobs.push(shop.add(random.chance(badShare) ? BAD : undefined));
    };
    for (let count = 1 + random.below(4); count > 0; count--) shop.hire(random.pick([100, 1_000, 5_000]));
    let backup = new Set<Job>();
    const events = [
      () => undefined,
      () => shop.reconnect(),
      () => shop.restart({ inflightMax: random.pick([1, 3, 10]) }),
      // A restore brings back the jobs that were finished after the backup.
      () => {
        for (const job of jobs) if (!backup.has(job)) shop.finished.delete(job);
        shop.restart();
      },
    ];
    publish(random.below(20));
    shop.work(random.below(10_000));
    backup = new Set(shop.finished.keys());
    random.pick(events)();
    shop.work(random.below(10_000));
    const faults = random.pick<Reaction[]>([
      ['refuse'],
      ['crash'],
      ['ignore'],
      ['refuse', 'throttle', 'crash', 'ignore'],
    ]);
    shop.react = () => random.pick(faults);
    publish(10 + random.below(20));
    for (let phase = 0; phase < 2; phase++) {
      shop.work(random.pick([3_000, 10_000, 200_000]));
      random.pick(events)();
    }
    shop.react = react;
    // Only other jobs that pass show that a job is bad.
    for (let step = 0; step < 300 && !jobs.every(job => shop.finished.has(job)); step++) {
      shop.add();
      shop.work(10_000);
    }
    const fates = jobs.map(job => shop.finished.get(job)?.split(',')[0]);
    expect(fates, `history ${round}`).toEqual(
      jobs.map(({ topic }) => (`${topic}` === BAD ? 'attempt 5 was the last' : 'acknowledged')),
    );
  }
});
