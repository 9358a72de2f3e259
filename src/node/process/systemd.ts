import { execFile } from 'node:child_process';
import type { Log } from '../../base/env.js';

/** How often, within the time after which the service manager restarts a silent process. */
const SIGNS_EACH = 2;

/** Without a socket to a service manager nothing is sent. */
export interface Surroundings {
  readonly NOTIFY_SOCKET?: string;
  /** `WatchdogSec=` of the unit. */
  readonly WATCHDOG_USEC?: string;
  /** Whom it is meant for. */
  readonly WATCHDOG_PID?: string;
}

/**
 * Tells systemd, for a unit of `Type=notify`, that this process serves, that it works, and that it stops. Node.js cannot write
 * to datagram sockets in the file system, so `systemd-notify` does, which is there wherever systemd is; the unit has to
 * allow it (`NotifyAccess=all`).
 */
export class SystemdNotifier {
  private readonly env: Surroundings;
  private readonly log: Log;
  private signs: NodeJS.Timeout | undefined;

  constructor(env: Surroundings, log: Log) {
    this.env = env;
    this.log = log;
  }

  /** From now on a process that is not healthy, or whose main thread stands still, is restarted. */
  ready(isHealthy: () => boolean): void {
    this.tell('READY=1');
    const { WATCHDOG_USEC, WATCHDOG_PID } = this.env;
    const patienceMs = Number(WATCHDOG_USEC ?? 0) / 1_000;
    if (!(patienceMs > 0) || (WATCHDOG_PID !== undefined && Number(WATCHDOG_PID) !== process.pid)) return;
    this.signs = setInterval(() => {
      if (isHealthy()) this.tell('WATCHDOG=1');
    }, patienceMs / SIGNS_EACH).unref();
  }

  stopping(): void {
    clearInterval(this.signs);
    this.tell('STOPPING=1');
  }

  private tell(news: string): void {
    if (!this.env.NOTIFY_SOCKET) return;
    execFile('systemd-notify', [news], error => {
      if (error !== null) this.log.warn({ error: error.message }, `the service manager was not told ${news}`);
    });
  }
}
