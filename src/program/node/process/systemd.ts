import { execFile } from 'node:child_process';
import type { Log } from '../../../common/base/env.js';

/** The number of keep-alive pings within systemd's watchdog time-out. */
const PINGS_PER_TIMEOUT = 2;

/** The environment variables that systemd sets. Without NOTIFY_SOCKET nothing is sent. */
export interface SystemdEnv {
  readonly NOTIFY_SOCKET?: string;
  /** `WatchdogSec=` of the unit. */
  readonly WATCHDOG_USEC?: string;
  /** The process for which the watchdog time-out is meant. */
  readonly WATCHDOG_PID?: string;
}

/**
 * Notifies systemd, for a unit of `Type=notify`, that this process is ready, is alive, or is stopping. Node.js cannot
 * write to Unix datagram sockets, so it runs `systemd-notify`, which comes with systemd. The unit must allow this with
 * `NotifyAccess=all`.
 */
export class SystemdNotifier {
  private readonly env: SystemdEnv;
  private readonly log: Log;
  private pingTimer: NodeJS.Timeout | undefined;

  constructor(env: SystemdEnv, log: Log) {
    this.env = env;
    this.log = log;
  }

  /**
   * Reports readiness and starts the pings. systemd restarts the process if it is unhealthy or its main thread hangs.
   */
  ready(isHealthy: () => boolean): void {
    this.notify('READY=1');
    const { WATCHDOG_USEC, WATCHDOG_PID } = this.env;
    const timeoutMs = Number(WATCHDOG_USEC ?? 0) / 1_000;
    if (!(timeoutMs > 0) || (WATCHDOG_PID !== undefined && Number(WATCHDOG_PID) !== process.pid)) return;
    this.pingTimer = setInterval(() => {
      if (isHealthy()) this.notify('WATCHDOG=1');
    }, timeoutMs / PINGS_PER_TIMEOUT).unref();
  }

  stopping(): void {
    clearInterval(this.pingTimer);
    this.notify('STOPPING=1');
  }

  private notify(state: string): void {
    if (!this.env.NOTIFY_SOCKET) return;
    execFile('systemd-notify', [state], error => {
      if (error !== null) this.log.warn({ error: error.message }, `could not notify systemd of ${state}`);
    });
  }
}
