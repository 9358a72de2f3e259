import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';

export interface Result {
  readonly path: string;
  readonly hasPassed: boolean;
  readonly seconds: number;
}

export function git(...args: string[]): string {
  return execFileSync('git', args, { encoding: 'utf8', maxBuffer: 1 << 28 }).trim();
}

/** Returns the commit's hash, with a hash of the uncommitted changes if there are any. */
export function versionOfCheckout(): string {
  const commit = git('rev-parse', '--short', 'HEAD');
  const added = git('ls-files', '--others', '--exclude-standard', '-z').split('\0').filter(Boolean);
  const changes = git('diff', 'HEAD') + added.map(path => path + readFileSync(path, 'latin1')).join();
  return changes === ''
    ? commit
    : `${commit}+${createHash('sha256').update(changes).digest('hex').slice(0, 7)}`;
}

/** The latest result of each test file for one version of the source. Each result is appended to a file at once. */
export class Results {
  private readonly file: string;
  private readonly version: string;
  private readonly latest = new Map<string, Result>();

  constructor(file: string, version: string) {
    this.file = file;
    this.version = version;
    const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').filter(Boolean) : [];
    for (const line of lines) {
      const saved = JSON.parse(line) as Result & { readonly version: string };
      if (saved.version === version) this.latest.set(saved.path, saved);
    }
  }

  hasPassed(path: string): boolean {
    return this.latest.get(path)?.hasPassed === true;
  }

  get minutes(): number {
    return Math.round([...this.latest.values()].reduce((sum, { seconds }) => sum + seconds, 0) / 60);
  }

  add(result: Result): void {
    this.latest.set(result.path, result);
    mkdirSync(dirname(this.file), { recursive: true });
    appendFileSync(this.file, `${JSON.stringify({ version: this.version, ...result })}\n`);
  }

  clear(): void {
    this.latest.clear();
    rmSync(this.file, { force: true });
  }
}
