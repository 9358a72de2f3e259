import type { Log } from '../../base/env.js';
import type { Connection } from './connection.js';
import type { OnRejected } from './transport.js';

/** Lines at level info that a thread writes a second; what comes beyond is counted in the next one. */
const LINES_A_SECOND_MAX = 50;

/** Who that is, for people who read the log. */
export interface ClientName {
  readonly clientId: string | undefined;
  readonly user: string | undefined;
}

/**
 * What the log tells of clients: at level info who is turned away or thrown out and why, at debug who comes and goes.
 * Thousands that try again and again do not fill the disk.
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

  /** `fields`: a reason code of MQTT 5, and the clause where a rule was broken. */
  turnedAway(connection: Connection, fields: object, why: string): void {
    this.info({ ...fields, ...nameOf(connection) }, why);
  }

  /** Before anything of MQTT was said. */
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

  comesOrGoes(connection: Connection, what: string): void {
    this.log.debug(nameOf(connection), what);
  }
}

function nameOf(connection: Connection): object {
  const { remoteAddress, remotePort, transport } = connection.remote;
  const { clientId, user } = connection.client;
  return { clientId, user, remoteAddress, remotePort, transport };
}
