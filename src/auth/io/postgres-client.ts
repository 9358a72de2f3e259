import pg from 'pg';
import { PostgresConnection, type PostgresOptions } from '../../base/io/postgres-connection.js';
import { SetupError, textOf } from '../../base/io/remote-host.js';
import { PROBE_MS_MAX } from '../../base/outside-server.js';
import type { Closable } from '../../base/scope.js';
import { UnavailableError } from '../../plugin/plugin.js';
import { IDLE_MS, RESPONSE_BYTES_MAX, type RequestLimits, RequestQueue } from './request-queue.js';

/** With these SQLSTATEs the server ends the connection. */
const CONNECTION_ENDED = /^(08|57P)/;
/** These SQLSTATEs concern the server, the login or the query's text. The message of any other may quote a row. */
const QUOTABLE = /^(08|0A|25|28|3D|3F|42|53|55|57)/;
/** These SQLSTATEs concern the values of the parameters. */
const ABOUT_VALUES = /^(22|23|P0)/;
/** A query begins only if this share of its time-out is left. */
const QUERY_SHARE = 1 / 5;

/** Runs queries over a pool of connections, which it opens when they are needed. */
export class PostgresClient implements Closable {
  private readonly options: PostgresOptions;
  private readonly timeoutMs: number;
  private readonly queue: RequestQueue;
  /** Each connection with the timer that closes it, if it stays idle or its query does not end. */
  private readonly timers = new Map<PostgresConnection, NodeJS.Timeout>();
  private idle: PostgresConnection[] = [];

  constructor(options: PostgresOptions, limits: RequestLimits) {
    this.options = { ...options, resultBytesMax: RESPONSE_BYTES_MAX };
    this.timeoutMs = limits.timeoutMs;
    this.queue = new RequestQueue(limits, QUERY_SHARE * limits.timeoutMs);
  }

  /** @throws UnavailableError. */
  query(text: string, values: string[]): Promise<pg.QueryResult> {
    return this.queue.send(() => this.attempt(text, values), describe);
  }

  /**
   * Checks a query without running it, and returns its columns unless it takes no NULL. It uses a connection
   * of its own, because those of the pool outlast a change of the password.
   *
   * @throws UnavailableError.
   */
  async columnsOf(text: string, parameterCount: number): Promise<pg.FieldDef[] | undefined> {
    const connection = new PostgresConnection(this.options);
    this.discardAfter(connection, PROBE_MS_MAX);
    try {
      await connection.open();
      return await connection.columnsOf(text, parameterCount);
    } catch (error) {
      if (connection.isOpen && ABOUT_VALUES.test((error as pg.DatabaseError).code ?? '')) return undefined;
      const isLate = !this.timers.has(connection);
      throw new UnavailableError(
        isLate ? `the server has not answered within ${PROBE_MS_MAX} ms` : describe(error),
      );
    } finally {
      this.discard(connection);
    }
  }

  close(): void {
    this.queue.close();
    for (const connection of this.timers.keys()) this.discard(connection);
  }

  /**
   * A query gets the whole time-out, however long it has waited. Otherwise each late query of a long queue would close its
   * connection, and the server would do nothing but start new ones.
   */
  private async attempt(text: string, values: string[]): Promise<pg.QueryResult | undefined> {
    const pooled = this.idle.pop();
    const connection = pooled ?? new PostgresConnection(this.options);
    this.discardAfter(connection, this.timeoutMs);
    try {
      if (pooled === undefined) await connection.open();
      return await connection.query(text, values);
    } catch (error) {
      const isAboutQuery =
        connection.isOpen && error instanceof pg.DatabaseError && !CONNECTION_ENDED.test(error.code ?? '');
      if (isAboutQuery) throw error;
      this.discard(connection);
      if (pooled === undefined || error instanceof SetupError) throw error;
      return undefined;
    } finally {
      if (this.timers.has(connection)) {
        this.idle.push(connection);
        this.discardAfter(connection, IDLE_MS);
      }
    }
  }

  private discardAfter(connection: PostgresConnection, delayMs: number): void {
    clearTimeout(this.timers.get(connection));
    const timer = setTimeout(() => this.discard(connection), delayMs);
    this.timers.set(connection, timer);
  }

  private discard(connection: PostgresConnection): void {
    clearTimeout(this.timers.get(connection));
    this.timers.delete(connection);
    this.idle = this.idle.filter(other => other !== connection);
    connection.close();
  }
}

function describe(error: unknown): string {
  if (error instanceof SetupError) return `${error.message}. ${error.remedy}`;
  // A socket's message has the server's address, which a tenant's key must not learn.
  if (!(error instanceof pg.DatabaseError))
    return `the connection has failed: ${(error as NodeJS.ErrnoException).code ?? textOf(error)}`;
  const { code = '', message } = error;
  return `${QUOTABLE.test(code) ? message : "the query has failed; see PostgreSQL's log"} (SQLSTATE ${code})`;
}
