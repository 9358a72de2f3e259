import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../../../src/cluster/rpc/client.js';
import type { RpcResult } from '../../../../src/cluster/rpc/failure.js';
import type { echo, LoadOptions, MethodName, Outcomes, Sample } from './echo-service.js';

const FAILURES_MAX = 5;

class SampleCounter {
  /** The start times of the calls that are still open. */
  readonly open = new Set<{ readonly sinceMs: number }>();
  private answered = 0;
  private failed = 0;
  private longestMs = 0;
  private by: Record<string, number> = {};
  private failures: string[] = [];

  record(result: RpcResult<string>, tookMs: number): void {
    this.longestMs = Math.max(this.longestMs, tookMs);
    if (result.kind === 'ok') {
      this.answered++;
      this.by[result.value] = (this.by[result.value] ?? 0) + 1;
    } else {
      this.failed++;
      if (this.failures.length < FAILURES_MAX) this.failures.push(`${result.kind}: ${result.detail}`);
    }
  }

  take(): Sample {
    const nowMs = performance.now();
    const waiting = [...this.open].map(({ sinceMs }) => nowMs - sinceMs);
    const { answered, failed, by, failures } = this;
    const sample = { answered, failed, by, failures, longestMs: Math.max(this.longestMs, ...waiting) };
    this.answered = 0;
    this.failed = 0;
    this.longestMs = 0;
    this.by = {};
    this.failures = [];
    return sample;
  }
}

/** Workers that call the echo service in a loop and count the results. */
export class Load {
  private readonly client: Client<typeof echo.methods>;
  private readonly counters = new Map<MethodName, SampleCounter>();
  private readonly prefix: string;
  private readonly refused: string[] = [];
  private readonly unknown: string[] = [];
  private issued = 0;
  private isOver = true;
  private workers: Promise<void>[] = [];

  /** `prefix` tells this process's requests of `once` from those of all other processes. */
  constructor(client: Client<typeof echo.methods>, prefix: string) {
    this.client = client;
    this.prefix = prefix;
  }

  begin(options: LoadOptions): void {
    this.isOver = false;
    for (const method of options.methods) {
      const counter = this.counters.get(method) ?? new SampleCounter();
      this.counters.set(method, counter);
      for (let at = 0; at < options.workers; at++) this.workers.push(this.work(method, at, counter, options));
    }
  }

  sample(): Partial<Record<MethodName, Sample>> {
    return Object.fromEntries([...this.counters].map(([method, counter]) => [method, counter.take()]));
  }

  async stopLoad(): Promise<void> {
    this.isOver = true;
    await Promise.all(this.workers);
    this.workers = [];
  }

  outcomes(): Outcomes {
    const { prefix, issued, refused, unknown } = this;
    return { prefix, issued, refused, unknown };
  }

  private async work(
    method: MethodName,
    at: number,
    counter: SampleCounter,
    options: LoadOptions,
  ): Promise<void> {
    const { pauseMs, deadlineMs } = options;
    // The workers start at different times.
    await sleep((pauseMs * at) / options.workers);
    for (let turn = 0; !this.isOver; turn++) {
      const request = method === 'once' ? `${this.prefix}${this.issued++}` : `${at}.${turn}`;
      const open = { sinceMs: performance.now() };
      counter.open.add(open);
      const result = await this.client[method].request(request, { deadlineMs });
      counter.open.delete(open);
      counter.record(result, performance.now() - open.sinceMs);
      if (method === 'once') this.recordOutcome(request, result);
      await sleep(pauseMs);
    }
  }

  private recordOutcome(request: string, { kind }: RpcResult<string>): void {
    if (kind === 'unknown-outcome' || kind === 'deadline') this.unknown.push(request);
    else if (kind !== 'ok') this.refused.push(request);
  }
}
