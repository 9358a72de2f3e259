import { appendFileSync, existsSync, mkdirSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path';

export interface Result {
  readonly path: string;
  readonly hasPassed: boolean;
  readonly seconds: number;
}

/** A file is `outdated` if it has passed with another fingerprint, and `open` if it has failed or has not run to its end. */
export type Status = 'passed' | 'outdated' | 'open';

type SavedResult = Result & { readonly fingerprint: string | undefined };

/** The latest result of each test file. Each result is appended to a file at once, so a stopped run loses none. */
export class Results {
  private readonly file: string;
  private readonly fingerprints: ReadonlyMap<string, string>;
  private readonly latest = new Map<string, SavedResult>();

  constructor(file: string, fingerprints: ReadonlyMap<string, string>) {
    this.file = file;
    this.fingerprints = fingerprints;
    const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').filter(Boolean) : [];
    for (const line of lines) {
      const saved = JSON.parse(line) as SavedResult;
      this.latest.set(saved.path, saved);
    }
  }

  statusOf(path: string): Status {
    const saved = this.latest.get(path);
    if (saved?.hasPassed !== true) return 'open';
    return saved.fingerprint === this.fingerprints.get(path) ? 'passed' : 'outdated';
  }

  add(result: Result): void {
    const saved = { ...result, fingerprint: this.fingerprints.get(result.path) };
    this.latest.set(result.path, saved);
    mkdirSync(dirname(this.file), { recursive: true });
    appendFileSync(this.file, `${JSON.stringify(saved)}\n`);
  }
}
