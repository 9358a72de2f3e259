/** Processes that call each other, and the checks of what their callers observe. */
import { expect } from 'vitest';
import { eventually } from '../../e2e/deadline.js';
import type { EchoProcess } from './echo-process.js';
import type { MethodName, Outcomes, Sample } from './echo-service.js';

const METHODS = ['any', 'once'] as const;
const WORKERS = 2;
const ANSWERS_MIN = 10;
/** A call that waits for a dead server is retried elsewhere long before this deadline of the call. */
const CALL_DEADLINE_MS = 45_000;

export type Samples = Partial<Record<MethodName, Sample>>;

/** A summary of what callers have observed during a fault. */
export interface Summary {
  /** The longest that any idempotent call took. */
  readonly longestMs: number;
  /** The number of non-idempotent calls whose outcome is unknown. */
  readonly unknownOutcomes: number;
  readonly text: string;
}

export class EchoFleet {
  readonly all: readonly EchoProcess[];
  private readonly pauseMs: number;
  /** The outcomes of all loads that have ended, including those of stopped processes. */
  private outcomeLists: Outcomes[] = [];

  /** `pauseMs` is a worker's pause after each answer. A process has two workers for each of five methods. */
  constructor(all: readonly EchoProcess[], pauseMs: number) {
    this.all = all;
    this.pauseMs = pauseMs;
  }

  get running(): EchoProcess[] {
    return this.all.filter(({ isRunning }) => isRunning);
  }

  /** Starts and stops processes until all run and see each other, and exactly `servers` serve. */
  async settle(servers: readonly EchoProcess[]): Promise<void> {
    for (const one of this.all) one.signal('SIGCONT');
    const serving = await this.serving();
    await Promise.all(
      this.all.map(async one => {
        if (one.isRunning && serving.has(one.name) && !servers.includes(one)) await this.stop(one);
        const isNew = !one.isRunning;
        if (isNew) await one.start();
        if (servers.includes(one) && (isNew || !serving.has(one.name))) await this.serve(one);
      }),
    );
    await this.agree(this.all, servers);
  }

  /** Returns the names of the processes that serve. */
  private async serving(): Promise<Set<string>> {
    const seen = await Promise.all(this.running.map(one => one.call('servers', {})));
    const own = this.running.filter((_, at) => seen[at]!.some(({ isLocal }) => isLocal));
    return new Set(own.map(({ name }) => name));
  }

  async serve(one: EchoProcess): Promise<void> {
    await one.call('serve', { id: one.serverId });
  }

  /** Stops the load of a process, and then the process in order. */
  async stop(one: EchoProcess): Promise<Samples> {
    const samples = await this.stopLoad(one);
    expect(await one.stop(), `the exit code of ${one.name}`).toBe(0);
    return samples;
  }

  async close(): Promise<void> {
    for (const one of this.all) one.signal('SIGCONT');
    const codes = await Promise.all(this.all.map(one => one.stop()));
    expect(codes).toEqual(this.all.map(() => 0));
  }

  /**
   * Waits until each of `all` sees exactly these hosts and has exactly `servers` in rotation. Returns the milliseconds.
   */
  async agree(all: readonly EchoProcess[], servers: readonly EchoProcess[]): Promise<number> {
    const sinceMs = performance.now();
    const names = all.map(({ name }) => name).sort();
    const ids = servers.map(({ serverId }) => serverId).sort();
    await eventually(async () => {
      for (const one of all) {
        const [hosts, seen] = await Promise.all([one.call('hosts', {}), one.call('servers', {})]);
        const inRotation = seen.filter(({ isBroken }) => !isBroken).map(({ id }) => id);
        expect([one.name, hosts, inRotation]).toEqual([one.name, names, ids]);
      }
    });
    return performance.now() - sinceMs;
  }

  // -- Load --------------------------------------------------------------------------------------------------

  /** Starts the load on `callers`, and waits until it is answered by each of `servers`. Returns the samples so far. */
  async load(callers: readonly EchoProcess[], servers: readonly EchoProcess[]): Promise<Samples[]> {
    const load = { methods: METHODS, workers: WORKERS, pauseMs: this.pauseMs, deadlineMs: CALL_DEADLINE_MS };
    await Promise.all(callers.map(one => one.call('load', load)));
    return this.expectAnswers(callers, servers);
  }

  /** Waits until every method of every caller has further answers, and each of `servers` has given some. Returns the samples. */
  async expectAnswers(callers: readonly EchoProcess[], servers: readonly EchoProcess[]): Promise<Samples[]> {
    const taken = (await this.samples(callers)).map(first => [first]);
    await eventually(async () => {
      for (const [at, samples] of (await this.samples(callers)).entries()) taken[at]!.push(samples);
      const fresh = taken.map(list => list.slice(1));
      for (const list of fresh)
        for (const method of METHODS) {
          const answered = list.reduce((sum, samples) => sum + samples[method]!.answered, 0);
          expect(answered, `answers of ${method}`).toBeGreaterThanOrEqual(ANSWERS_MIN);
        }
      expect(serversOf(fresh.flat())).toEqual(
        expect.arrayContaining(servers.map(({ serverId }) => serverId)),
      );
    });
    return taken.flat();
  }

  samples(callers: readonly EchoProcess[]): Promise<Samples[]> {
    return Promise.all(callers.map(one => one.call('sample', {})));
  }

  stopLoads(callers: readonly EchoProcess[]): Promise<Samples[]> {
    return Promise.all(callers.map(one => this.stopLoad(one)));
  }

  async stopLoad(one: EchoProcess): Promise<Samples> {
    const samples = await one.call('stopLoad', {});
    const outcomes = await one.call('outcomes', {});
    this.outcomeLists = [...this.outcomeLists.filter(({ prefix }) => prefix !== outcomes.prefix), outcomes];
    return samples;
  }

  /**
   * Stops all loads, and compares the outcomes that callers of `once` got with the servers' journals. Returns each
   * mismatch.
   */
  async wrongOutcomes(): Promise<string[]> {
    await this.stopLoads(this.running);
    const times = new Map<string, number>();
    for (const one of this.all)
      for (const request of one.executed()) times.set(request, (times.get(request) ?? 0) + 1);
    const found: string[] = [];
    for (const [request, count] of times) if (count > 1) found.push(`${request} was executed ${count} times`);
    for (const { prefix, issued, refused, unknown } of this.outcomeLists) {
      const unanswered = new Set([...refused, ...unknown]);
      for (const request of refused)
        if (times.has(request)) found.push(`${request} was refused and executed`);
      for (let at = 0; at < issued; at++) {
        const request = `${prefix}${at}`;
        if (!unanswered.has(request) && !times.has(request))
          found.push(`${request} was answered but never executed`);
      }
    }
    return found;
  }
}

/**
 * Checks that every method was answered, that no idempotent call failed, and that other calls failed only with an
 * unknown outcome.
 */
export function expectNoFailures(samples: readonly Samples[]): Summary {
  let longestMs = 0;
  const answered = { any: 0, once: 0 };
  let unknownOutcomes = 0;
  for (const sample of samples) {
    for (const method of METHODS) {
      const seen = sample[method]!;
      answered[method] += seen.answered;
      if (method === 'once') {
        expect(seen.failures.filter(text => !text.startsWith('unknown-outcome: '))).toEqual([]);
        unknownOutcomes += seen.failed;
      } else {
        expect([method, seen.failed, seen.failures]).toEqual([method, 0, []]);
        longestMs = Math.max(longestMs, seen.longestMs);
      }
    }
  }
  expect(Math.min(...Object.values(answered)), 'answers of each method').toBeGreaterThan(0);
  const { once, ...idempotent } = answered;
  const sum = Object.values(idempotent).reduce((left, right) => left + right);
  const others = `of ${once + unknownOutcomes} others ${unknownOutcomes} with an unknown outcome`;
  const text = `longest wait ${Math.round(longestMs)} ms, 0 of ${sum} idempotent calls failed, ${others}`;
  return { longestMs, unknownOutcomes, text };
}

/** Checks that each failure says either that the call was not executed, or that its outcome is unknown. */
export function expectClearFailures(samples: readonly Samples[]): void {
  const all = samples.flatMap(sample => Object.values(sample).flatMap(({ failures }) => failures));
  const others = all.filter(text => !/^(server-not-found|unavailable|unknown-outcome): /.test(text));
  expect(others).toEqual([]);
}

/** Returns the ids of the servers that have answered in `samples`. */
function serversOf(samples: readonly Samples[]): string[] {
  const ids = samples.flatMap(sample => Object.values(sample).flatMap(({ by }) => Object.keys(by)));
  return [...new Set(ids)].sort();
}
