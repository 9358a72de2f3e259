import { stat } from 'node:fs/promises';
import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { Listener } from '../../mqtt/connection/transport.js';
import type { TlsFiles } from '../../mqtt/io/tls-files.js';

const LOOK_MS = 1000;

/**
 * Has a listener show what its files hold now: certificates are renewed every few weeks, and nobody wants to close
 * thousands of connections for it. A key and its certificate are written one after the other, so a change counts when
 * it has lasted from one look to the next.
 */
export class TlsRenewal implements Closable {
  private readonly listener: Listener;
  private readonly read: () => Promise<TlsFiles>;
  private readonly paths: readonly string[];
  private readonly log: Log;
  private readonly timer: NodeJS.Timeout;
  private shown: string | undefined;
  private seen: string | undefined;
  private looking = false;

  /** `paths` are all files that `read` and the listener read. */
  constructor(listener: Listener, read: () => Promise<TlsFiles>, paths: readonly string[], log: Log) {
    this.listener = listener;
    this.read = read;
    this.paths = paths;
    this.log = log;
    this.timer = setInterval(() => void this.look(), LOOK_MS);
    this.timer.unref();
    void this.look();
  }

  private async look(): Promise<void> {
    if (this.looking) return;
    this.looking = true;
    const now = await fingerprint(this.paths);
    const lasts = now === this.seen;
    this.seen = now;
    this.shown ??= now;
    if (lasts && now !== this.shown) await this.renew(now);
    this.looking = false;
  }

  private async renew(now: string): Promise<void> {
    const { transport, port } = this.listener;
    this.shown = now;
    try {
      await this.listener.renewTls?.(await this.read());
      this.log.info(
        { listener: transport, port, files: this.paths },
        'new connections see the changed certificate',
      );
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      this.log.error(
        { listener: transport, port, reason },
        'a changed certificate cannot be used, the one before stays in force',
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
