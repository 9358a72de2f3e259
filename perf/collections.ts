/** Counts the full garbage collections in all threads of the Node.js processes that a benchmark starts, of any release. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** Returns a script that appends the time of each full collection of its thread to `file`. */
const observerFor = (file: string): string => `
const { PerformanceObserver, constants } = require('node:perf_hooks');
new PerformanceObserver(list => {
  for (const { detail } of list.getEntries())
    if (detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR)
      require('node:fs').appendFileSync(${JSON.stringify(file)}, Date.now() + '\\n');
}).observe({ type: 'gc' });`;

/** Observes the processes that start between its construction and `close`. They must have ended by then. */
export class FullCollections {
  private readonly directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-collections-'));
  private readonly file = path.join(this.directory, 'times');
  private readonly nodeOptions = process.env.NODE_OPTIONS ?? '';

  constructor() {
    const script = path.join(this.directory, 'observer.cjs');
    writeFileSync(this.file, '');
    writeFileSync(script, observerFor(this.file));
    process.env.NODE_OPTIONS = `${this.nodeOptions} --require ${JSON.stringify(script)}`;
  }

  /** Returns the collections a second during the last `seconds`. */
  rateInLast(seconds: number): number {
    const fromMs = Date.now() - 1000 * seconds;
    const times = readFileSync(this.file, 'utf8').split('\n');
    return times.filter(time => Number(time) >= fromMs).length / seconds;
  }

  close(): void {
    process.env.NODE_OPTIONS = this.nodeOptions;
    rmSync(this.directory, { recursive: true, force: true });
  }
}
