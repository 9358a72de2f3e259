import pg from 'pg';
import { PostgresConnection, type PostgresOptions } from '../../../common/base/io/postgres-connection.js';
import { SetupError, textOf } from '../../../common/base/io/remote-host.js';
import { PROBE_MS_MAX } from '../../../common/base/outside-server.js';
import type { Closable } from '../../../common/base/scope.js';
import { IDLE_MS, RESPONSE_BYTES_MAX, type RequestLimits, RequestQueue } from './request-queue.js';
import { type FailureKind, ServerError } from './server-failures.js';

/** With these SQLSTATEs the server ends the connection. */
const CONNECTION_ENDED = /^(08|57P)/;
/** These SQLSTATEs concern the server, the login or the query's text. The message of any other may quote a row. */
const QUOTABLE = /^(08|0A|25|28|3D|3F|42|53|55|57)/;
/** With these SQLSTATEs the server takes no connection now. */
const NO_CONNECTION = /^(08|57P|53300)/;
/** These SQLSTATEs concern the values of the parameters. */
const ABOUT_VALUES = /^(22|23|P0)/;
/** A query begins only if this share of its time-out is left. */
const QUERY_SHARE = 1 / 5;

/** Runs queries over a pool of connections, which it opens when they are needed. */
export class PostgresClient implements Closable {
  private readonly options: PostgresOptions;
  private readonly limits: RequestLimits;
  private readonly queue: RequestQueue;
  /** Each connection with the timer that closes it, if it stays idle or its query does not end. */
  private readonly timers = new Map<PostgresConnection, NodeJS.Timeout>();
  private idle: PostgresConnection[] = [];

  constructor(options: PostgresOptions, limits: RequestLimits) {
    this.options = { ...options, resultBytesMax: RESPONSE_BYTES_MAX };
    this.limits = limits;
    this.queue = new RequestQueue(options.url.hostname, limits, QUERY_SHARE * limits.timeoutMs);
  }

  /** @throws UnavailableError. */
  query(text: string, values: string[]): Promise<pg.QueryResult> {
    return this.queue.send(() => this.attempt(text, values), describe);
  }

  /**
   * Checks a query without running it, and returns its columns unless it takes no NULL. It uses a connection
   * of its own, because those of the pool outlast a change of the password. That one counts towards `connectionsMax`.
   *
   * @throws UnavailableError.
   */
  async columnsOf(text: string, parameterCount: number): Promise<pg.FieldDef[] | undefined> {
    const connection = new PostgresConnection(this.options);
    const attempt = async () => {
      if (this.timers.size >= this.limits.connectionsMax && this.idle.length > 0)
        await this.discard(this.idle[0]!);
      this.discardAfter(connection, PROBE_MS_MAX);
      try {
        await open(connection);
        return await connection.columnsOf(text, parameterCount);
      } finally {
        await this.discard(connection);
      }
    };
    try {
      return await this.queue.send(attempt, describe, PROBE_MS_MAX);
    } catch (error) {
      const { kind, message } = error as ServerError;
      if (kind === 'values') return undefined;
      throw kind === 'silent' ? new ServerError('unreachable', message) : error;
    }
  }

  async close(): Promise<void> {
    this.queue.close();
    await Promise.all([...this.timers.keys()].map(connection => this.discard(connection)));
  }

  /**
   * A query gets the whole time-out, however long it has waited. Otherwise each late query of a long queue would close its
   * connection, and the server would do nothing but start new ones.
   */
  private async attempt(text: string, values: string[]): Promise<pg.QueryResult | undefined> {
    const pooled = this.idle.pop();
    const connection = pooled ?? new PostgresConnection(this.options);
    this.discardAfter(connection, this.limits.timeoutMs);
    try {
      if (pooled === undefined) await open(connection);
      return await connection.query(text, values);
    } catch (error) {
      const isAboutQuery =
        connection.isOpen && error instanceof pg.DatabaseError && !CONNECTION_ENDED.test(error.code ?? '');
      if (isAboutQuery) throw error;
      void this.discard(connection);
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

  private discard(connection: PostgresConnection): Promise<void> {
    clearTimeout(this.timers.get(connection));
    this.timers.delete(connection);
    this.idle = this.idle.filter(other => other !== connection);
    return connection.end();
  }
}

/** The broker's own login has no value of a client, so its failure concerns all clients. */
async function open(connection: PostgresConnection): Promise<void> {
  try {
    await connection.open();
  } catch (error) {
    const { kind, message } = describe(error);
    throw new ServerError(kind === 'unreachable' ? kind : 'outage', message);
  }
}

function describe(error: unknown): ServerError {
  if (error instanceof SetupError) return new ServerError('unclear', `${error.message}. ${error.remedy}`);
  // A socket's message has the server's address, which a tenant's key must not learn.
  if (!(error instanceof pg.DatabaseError))
    return new ServerError(
      'unreachable',
      `the connection has failed: ${(error as NodeJS.ErrnoException).code ?? textOf(error)}`,
    );
  const { code = '', message } = error;
  const text = QUOTABLE.test(code) ? message : "the query has failed; see PostgreSQL's log";
  return new ServerError(kindOf(code), `${text} (SQLSTATE ${code})`);
}

function kindOf(code: string): FailureKind {
  if (NO_CONNECTION.test(code)) return 'unreachable';
  if (ABOUT_VALUES.test(code)) return 'values';
  return QUOTABLE.test(code) ? 'outage' : 'unclear';
}
