import { appendFileSync, mkdirSync, rmSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import type { SerializedError, UserConsoleLog } from 'vitest';
import type { Reporter, TestCase, TestModule, TestSpecification, Vitest } from 'vitest/node';
import { SKIP_NOTICE } from '../requirements.js';
import type { Result } from './results.js';

export const pathOf = ({ moduleId }: { readonly moduleId: string }): string => relative('.', moduleId);

function format({ name, message, diff, stack, stacks, cause }: SerializedError): string {
  const frames = stacks?.map(({ method, file, line }) => `    at ${method} (${file}:${line})`) ?? [stack];
  const causes = cause === undefined ? [] : [`Caused by ${format(cause)}`];
  return [`${name}: ${message}`, diff, ...frames, ...causes].filter(Boolean).join('\n');
}

/** Prints a line for each test file, reports its result, and writes its output and its errors to a log as they occur. */
export class Progress implements Reporter {
  private readonly folder: string;
  private readonly onResult: (result: Result) => void;
  private readonly startMs = performance.now();
  private readonly begunMs = new Map<string, number>();
  private readonly failed = new Set<string>();
  private vitest!: Vitest;
  private total = 0;
  private finished = 0;

  constructor(folder: string, onResult: (result: Result) => void) {
    this.folder = folder;
    this.onResult = onResult;
  }

  logOf(path: string): string {
    return join(this.folder, relative('test', path).replace(/\.test\.ts$/, '.log'));
  }

  onInit(vitest: Vitest): void {
    this.vitest = vitest;
  }

  onTestRunStart(files: readonly TestSpecification[]): void {
    this.total = files.length;
  }

  onTestModuleQueued(module: TestModule): void {
    const path = pathOf(module);
    this.begunMs.set(path, performance.now());
    rmSync(this.logOf(path), { force: true });
    // A file whose process dies never ends, and must not keep an earlier pass.
    this.onResult({ path, hasPassed: false, seconds: 0 });
  }

  onUserConsoleLog({ taskId, content }: UserConsoleLog): void {
    const file = this.vitest.state.idMap.get(taskId ?? '')?.file;
    if (file !== undefined) this.write(relative('.', file.filepath), content);
    if (file === undefined || content.includes(SKIP_NOTICE)) console.log(content.trimEnd());
  }

  onTestCaseResult(test: TestCase): void {
    const { state, errors } = test.result();
    if (state === 'failed') this.fail(pathOf(test.module), test.fullName, errors);
  }

  /** Fails the file from which an exception or a rejection has escaped. Vitest itself fails only the run. */
  onUnhandledError(error: SerializedError): void {
    const file = error.VITEST_TEST_PATH;
    if (typeof file === 'string') this.fail(relative('.', file), 'an unhandled error', [error]);
    else console.log(`FAILED outside the tests: ${format(error)}`);
  }

  onTestModuleEnd(module: TestModule): void {
    const path = pathOf(module);
    const errors = [module, ...module.children.allSuites()].flatMap(suite => suite.errors());
    if (errors.length > 0) this.fail(path, 'an import or a hook', errors);
    const hasPassed = ['passed', 'skipped'].includes(module.state()) && !this.failed.has(path);
    const nowMs = performance.now();
    const seconds = Math.round((nowMs - (this.begunMs.get(path) ?? nowMs)) / 1000);
    this.onResult({ path, hasPassed, seconds });
    const minutes = ((nowMs - this.startMs) / 60_000).toFixed(1);
    const run = `${++this.finished}/${this.total}, ${this.failed.size} failed, ${minutes} min`;
    console.log(`[${run}] ${hasPassed ? module.state() : 'FAILED'} ${path} in ${seconds} s`);
  }

  private fail(path: string, what: string, errors: readonly SerializedError[]): void {
    this.failed.add(path);
    this.onResult({ path, hasPassed: false, seconds: 0 });
    this.write(path, `FAILED ${what}\n${errors.map(format).join('\n')}\n\n`);
    const reason = String(errors[0]?.message).split('\n', 1)[0];
    console.log(`FAILED ${path}: ${what}\n  ${reason}\n  The output is in ${this.logOf(path)}.`);
  }

  private write(path: string, text: string): void {
    mkdirSync(dirname(this.logOf(path)), { recursive: true });
    appendFileSync(this.logOf(path), stripVTControlCharacters(text));
  }
}
