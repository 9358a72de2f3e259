import { relative } from 'node:path';
import type { Reporter, TestModule, TestSpecification } from 'vitest/node';
import { LONG_FILES } from './long-files.js';
import type { Results } from './results.js';

/** The time that is assumed for a file outside the table of slow files. */
const OTHER_FILE_SECONDS = 2;

const secondsOf = (path: string): number => LONG_FILES[path]?.seconds ?? OTHER_FILE_SECONDS;

/** Saves the result of each file, and prints how far the run has come. */
export class Progress implements Reporter {
  private readonly results: Results | undefined;
  private readonly startMs = performance.now();
  private readonly begunMs = new Map<string, number>();
  private total = 0;
  private finished = 0;
  private failed = 0;
  private secondsLeft = 0;

  constructor(results: Results | undefined) {
    this.results = results;
  }

  onTestRunStart(files: readonly TestSpecification[]): void {
    this.total = files.length;
    this.secondsLeft = files.reduce((sum, { moduleId }) => sum + secondsOf(relative('.', moduleId)), 0);
  }

  onTestModuleQueued({ moduleId }: TestModule): void {
    const path = relative('.', moduleId);
    this.begunMs.set(path, performance.now());
    if (path in LONG_FILES) console.log(`Starting ${path}, which takes about ${secondsOf(path)} s.`);
  }

  onTestModuleEnd(module: TestModule): void {
    const path = relative('.', module.moduleId);
    const nowMs = performance.now();
    const hasPassed = module.state() === 'passed' || module.state() === 'skipped';
    const seconds = Math.round((nowMs - (this.begunMs.get(path) ?? nowMs)) / 1000);
    this.results?.add({ path, hasPassed, seconds });
    this.finished++;
    this.secondsLeft -= secondsOf(path);
    // Vitest prints errors only at its end, which a stopped run does not reach.
    if (!hasPassed) this.printErrors(module);
    if (!hasPassed) this.failed++;
    const [passed, left] = [(nowMs - this.startMs) / 60_000, this.secondsLeft / 60].map(Math.round);
    console.log(
      `[${this.finished}/${this.total}] ${this.failed} failed after ${passed} min; about ${left} min left`,
    );
  }

  private printErrors(module: TestModule): void {
    const ofSuites = [module, ...module.children.allSuites()].flatMap(suite => suite.errors());
    const ofTests = [...module.children.allTests('failed')].flatMap(test => test.result().errors ?? []);
    for (const { stack, message, diff } of [...ofSuites, ...ofTests])
      console.log(`${stack ?? message}\n${diff ?? ''}`);
  }
}
