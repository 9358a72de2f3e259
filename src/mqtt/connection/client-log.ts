import type { Log } from '../../base/env.js';
import type { Connection } from './connection.js';
import type { OnRejected } from './transport.js';

/** The most info lines that a thread writes per second. The next line that is written counts the omitted ones. */
const LINES_A_SECOND_MAX = 50;

/** Identifies a client in the log. */
export interface ClientName {
  readonly clientId: string | undefined;
  readonly user: string | undefined;
}

/**
 * Logs refused and disconnected clients with the reason at level info, and ordinary connects and disconnects at level
 * debug. Info lines are rate-limited, so that thousands of retrying clients cannot fill the disk.
 */
export class ClientLog {
  private readonly log: Log;
  private readonly nowMs: () => number;
  private second = -1;
  private lines = 0;
  private omitted = 0;

  constructor(log: Log, nowMs: () => number) {
    this.log = log;
    this.nowMs = nowMs;
  }

  /** Logs a refused or disconnected client. `fields` holds the MQTT 5 reason code and, for a violation, the clause. */
  rejected(connection: Connection, fields: object, why: string): void {
    this.info({ ...fields, ...nameOf(connection) }, why);
  }

  /** Logs a connection that a listener rejected before any MQTT packet was read. */
  readonly notAdmitted: OnRejected = (remoteAddress, remotePort, why) =>
    this.info({ remoteAddress, remotePort }, why);

  private info(fields: object, why: string): void {
    const second = Math.floor(this.nowMs() / 1_000);
    if (second !== this.second) {
      this.second = second;
      this.lines = 0;
    }
    if (++this.lines > LINES_A_SECOND_MAX) {
      this.omitted++;
      return;
    }
    const { omitted } = this;
    this.omitted = 0;
    this.log.info(omitted === 0 ? fields : { ...fields, omitted }, why);
  }

  lifecycle(connection: Connection, what: string): void {
    this.log.debug(nameOf(connection), what);
  }
}

function nameOf(connection: Connection): object {
  const { remoteAddress, remotePort, transport } = connection.remote;
  const { clientId, user } = connection.client;
  return { clientId, user, remoteAddress, remotePort, transport };
}
