import { isResolving } from '../../../common/base/io/host-lookup.js';
import type { Closable } from '../../../common/base/scope.js';
import { UnavailableError } from '../../../common/plugin/plugin.js';
import type { ServerLimits } from '../chain/settings.js';
import { Semaphore, type Waiter } from '../semaphore.js';
import { ServerError } from './server-failures.js';

export type RequestLimits = Pick<ServerLimits, 'timeoutMs' | 'connectionsMax' | 'queueMax'>;

export const RESPONSE_BYTES_MAX = 256 * 1024;
/** An unused connection to a server is closed after this time. */
export const IDLE_MS = 30_000;

/** Sends a request. It resolves to undefined if the server had closed the pooled connection, and is then called again. */
type Attempt<Response> = (deadline: AbortSignal) => Promise<Response | undefined>;

/** Limits the requests to one server: those under way, those that wait, and the time of each. */
export class RequestQueue implements Closable {
  private readonly host: string;
  private readonly limits: RequestLimits;
  private readonly reserveMs: number;
  private readonly turns: Semaphore;
  private isClosed = false;

  /**
   * A request stops waiting for a connection `reserveMs` before its time-out. Under a lasting overload, each would otherwise
   * get its turn just too late for a response.
   */
  constructor(host: string, limits: RequestLimits, reserveMs = 0) {
    this.host = host;
    this.reserveMs = reserveMs;
    this.limits = limits;
    this.turns = new Semaphore(limits.connectionsMax, limits.queueMax);
  }

  /**
   * The time-out includes the wait for a free connection. An attempt that outlasts it occupies its connection until it ends.
   *
   * @throws UnavailableError, into which `describe` turns any other error.
   */
  send<Response>(
    attempt: Attempt<Response>,
    describe: (error: unknown) => ServerError,
    timeoutMs = this.limits.timeoutMs,
  ): Promise<Response> {
    const reserveMs = Math.min(this.reserveMs, timeoutMs / 2);
    const waiter: Waiter = { cancel: undefined };
    const deadline = new AbortController();
    return new Promise((resolve, reject) => {
      const expire = () => {
        const silent = isResolving(this.host)
          ? `DNS has not resolved ${this.host}`
          : 'the server has not answered';
        reject(new ServerError('silent', `${silent} within ${timeoutMs} ms`));
        waiter.cancel?.();
        deadline.abort();
      };
      let timer = setTimeout(() => {
        if (waiter.cancel === undefined && reserveMs > 0) timer = setTimeout(expire, reserveMs);
        else expire();
      }, timeoutMs - reserveMs);
      this.run(attempt, waiter, deadline.signal)
        .finally(() => clearTimeout(timer))
        .then(resolve, error => reject(error instanceof UnavailableError ? error : describe(error)));
    });
  }

  close(): void {
    this.isClosed = true;
  }

  private async run<Response>(
    attempt: Attempt<Response>,
    waiter: Waiter,
    deadline: AbortSignal,
  ): Promise<Response> {
    const turn = this.turns.enter(waiter);
    if (turn === undefined)
      throw new ServerError('outage', `${this.limits.queueMax} requests wait for the server already`);
    if (await turn)
      try {
        while (!deadline.aborted && !this.isClosed) {
          const response = await attempt(deadline);
          if (response !== undefined) return response;
        }
      } finally {
        this.turns.leave();
      }
    throw new ServerError('outage', 'the request is given up');
  }
}
