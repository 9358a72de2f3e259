import { stat } from 'node:fs/promises';
import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { TlsFiles } from '../../transport/io/tls/tls-files.js';
import type { Listener } from '../../transport/transport.js';

const CHECK_MS = 1000;

/**
 * Reloads a listener's certificate when its files change, so that a renewal closes no connection. A key and its
 * certificate are written one after the other, so a change is applied only when two checks in a row see the same files.
 */
export class TlsRenewal implements Closable {
  private readonly name: string;
  private readonly listener: Listener;
  private readonly read: () => Promise<TlsFiles>;
  private readonly paths: readonly string[];
  private readonly log: Log;
  private readonly timer: NodeJS.Timeout;
  private applied: string | undefined;
  private seen: string | undefined;
  private isChecking = false;

  /** `paths` are all files that `read` and the listener read. */
  constructor(
    name: string,
    listener: Listener,
    read: () => Promise<TlsFiles>,
    paths: readonly string[],
    log: Log,
  ) {
    this.name = name;
    this.listener = listener;
    this.read = read;
    this.paths = paths;
    this.log = log;
    this.timer = setInterval(() => void this.check(), CHECK_MS);
    this.timer.unref();
    void this.check();
  }

  private async check(): Promise<void> {
    if (this.isChecking) return;
    this.isChecking = true;
    const now = await fingerprint(this.paths);
    const isStable = now === this.seen;
    this.seen = now;
    this.applied ??= now;
    if (isStable && now !== this.applied) await this.renew(now);
    this.isChecking = false;
  }

  private async renew(now: string): Promise<void> {
    const {
      name,
      listener: { port },
    } = this;
    this.applied = now;
    try {
      await this.listener.renewTls?.(await this.read());
      this.log.info(
        { listener: name, port, files: this.paths },
        'new connections see the changed certificate',
      );
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      this.log.error(
        { listener: name, port, reason },
        'a changed certificate cannot be used; the previous one stays in force',
      );
    }
  }

  close(): void {
    clearInterval(this.timer);
  }
}

async function fingerprint(paths: readonly string[]): Promise<string> {
  const files = paths.map(path =>
    stat(path, { bigint: true }).then(
      ({ mtimeNs, size, ino }) => `${mtimeNs}:${size}:${ino}`,
      () => 'unreadable',
    ),
  );
  return (await Promise.all(files)).join(' ');
}
