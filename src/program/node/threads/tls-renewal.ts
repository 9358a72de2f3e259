import type { Listener } from '../../../broker/transport/transport.js';
import type { Log } from '../../../common/base/env.js';
import { type FileState, fileVersion } from '../../../common/base/io/watched-file.js';
import type { Closable } from '../../../common/base/scope.js';

const CHECK_MS = 1000;

/**
 * Reloads a listener's certificate when its files change, so that a renewal needs no restart. A key and its
 * certificate are written one after the other, so a change is applied only when two checks in a row see the same files.
 */
export class TlsRenewal implements Closable {
  private readonly name: string;
  private readonly listener: Listener;
  private readonly apply: () => Promise<void>;
  private readonly paths: readonly string[];
  private readonly log: Log;
  private readonly timer: NodeJS.Timeout;
  /** The version of each file in force. */
  private applied: readonly string[] | undefined;
  private fault: string | undefined;
  private tried: string | undefined;
  private seen: string | undefined;
  private isChecking = false;

  /** `paths` are all files that `apply` reads. */
  constructor(
    name: string,
    listener: Listener,
    apply: () => Promise<void>,
    paths: readonly string[],
    log: Log,
  ) {
    this.name = name;
    this.listener = listener;
    this.apply = apply;
    this.paths = paths;
    this.log = log;
    this.timer = setInterval(() => void this.check(), CHECK_MS);
    this.timer.unref();
    void this.check();
  }

  get states(): FileState[] {
    const { paths, fault } = this;
    return this.applied?.map((version, at) => ({ file: paths[at]!, version, fault })) ?? [];
  }

  private async check(): Promise<void> {
    if (this.isChecking) return;
    this.isChecking = true;
    const versions = await Promise.all(this.paths.map(path => fileVersion(path).catch(() => 'unreadable')));
    const now = versions.join(' ');
    const isStable = now === this.seen;
    this.seen = now;
    this.applied ??= versions;
    this.tried ??= now;
    if (isStable && now !== this.tried) {
      this.tried = now;
      await this.renew(versions);
    }
    this.isChecking = false;
  }

  private async renew(versions: readonly string[]): Promise<void> {
    const {
      name,
      listener: { port },
    } = this;
    try {
      await this.apply();
      this.applied = versions;
      this.fault = undefined;
      this.log.info(
        { listener: name, port, files: this.paths },
        'new connections see the changed certificate or keys',
      );
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      const fault = `listeners.${name}: ${reason.replace(/^tls: /, '')}`;
      // A file can become readable without a change of its version, for example by chmod.
      if ((error as { cause?: NodeJS.ErrnoException }).cause?.syscall !== undefined) this.tried = '';
      if (fault !== this.fault)
        this.log.error(
          { listener: name, port, reason },
          'a changed file cannot be used; what it said before stays in force',
        );
      this.fault = fault;
    }
  }

  close(): void {
    clearInterval(this.timer);
  }
}
