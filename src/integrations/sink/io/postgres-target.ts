import { isUtf8 } from 'node:buffer';
import pg from 'pg';
import { PostgresConnection } from '../../../common/base/io/postgres-connection.js';
import { jsonOf } from '../../../common/base/json.js';
import type { SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../outcome.js';
import { byteaArray, textArray } from './postgres-arrays.js';
import { METRICS_TABLE, METRICS_WITHOUT_EVENTS, REFUSES_EVENTS } from './postgres-metrics.js';
import { createTable, insertInto, MESSAGES_TABLE, type Table, withBatch } from './postgres-statement.js';
import { loginRemedy, MESSAGES_KEPT, STORED, type Target, type TargetOptions } from './target.js';

/** The SQLSTATE classes of connections, transactions, logins, resources, locks, shutdowns and I/O do not judge a row. */
const FAILURE = /^(08|25|28|40|53|55|57|58)/;
/** Within these classes, one row can cause a protocol error, a deadlock, a lack of memory, a locked object, and a crash. */
const ABORT = /^(08P01|40|53200|55|57P02)/;
const QUERY_CANCELED = '57014';
/** The SQLSTATEs of a bad value, a violated constraint, an exceeded limit, and an exception that a trigger raises. */
const DATA_ERROR = /^(22|23|54|P0001)/;
const NOT_NULL_VIOLATION = '23502';
const CHECK_VIOLATION = '23514';
const SEQUENCE_EXHAUSTED = '2200H';
const LIMIT_EXCEEDED = '54000';
/**
 * These source files of PostgreSQL report that the server has no transaction ids left, or that a table has its maximum size.
 * A row that is too large for an index gets the same SQLSTATE, and the message may be translated.
 */
const SERVER_LIMIT_FILES = ['varsup.c', 'multixact.c', 'md.c', 'bufmgr.c'];
const JSON_START = /^\s*[[{"\d\-tfn]/;
/** This is the most frequent JSON that `jsonb` refuses. Finding it here saves the bisection of a batch. */
const ESCAPED_NUL = /(?<!\\)(?:\\\\)*\\u0000/;

/** Inserts each record once, by its id, or runs the user's statement over the batch. */
export class PostgresTarget implements Target {
  private readonly name: string;
  private readonly connection: PostgresConnection;
  /** Undefined with a statement of the user's. */
  private readonly table: string | undefined;
  private readonly layout: Table;
  private statement: string;
  private readonly ownStatement: string | undefined;
  /** Whether a record may be stored without the JSON that `jsonb` refuses. It is undefined until that is first needed. */
  private mayOmitJson: boolean | undefined;
  private opening: Promise<void> | undefined;

  constructor(options: TargetOptions) {
    const { statement, table, sparkplug } = options.settings;
    const metrics = statement === undefined ? METRICS_TABLE : METRICS_WITHOUT_EVENTS;
    const layout = (this.layout = sparkplug === 'rows' ? metrics : MESSAGES_TABLE);
    const quoted = (table === MESSAGES_TABLE.name ? layout.name : table)
      .split('.')
      .map(pg.escapeIdentifier)
      .join('.');
    this.name = options.name;
    this.connection = new PostgresConnection({
      ...options,
      key: `bridges.${this.name}`,
      loginRemedy: loginRemedy(this.name),
    });
    this.table = statement === undefined ? quoted : undefined;
    this.statement = withBatch(statement ?? insertInto(quoted, layout), layout);
    this.ownStatement = statement;
    if (statement === undefined) this.mayOmitJson = true;
  }

  prepare(records: readonly SinkRecord[]): () => Promise<Outcome> {
    const hasJson = this.mayOmitJson ? fitsJsonb : isJson;
    // The rows of metrics are always JSON.
    const parameters = parametersOf(records, this.layout === MESSAGES_TABLE ? hasJson : () => true);
    return () => this.write(records, parameters);
  }

  private async write(records: readonly SinkRecord[], parameters: unknown[]): Promise<Outcome> {
    try {
      await (this.opening ??= this.open());
    } catch (error) {
      return this.failure(error);
    }
    const outcome = await this.insert(parameters);
    const isAboutJson =
      outcome.kind === 'rejected' && records.length === 1 && (await this.exceedsJsonb(records[0]!));
    if (!isAboutJson) return outcome;
    // A statement that takes its values from the JSON alone would store nulls, and nothing of the message would remain.
    this.mayOmitJson ??= (await this.reads('payload')) || !(await this.reads('payload_json'));
    return this.mayOmitJson ? this.insert(parametersOf(records, () => false)) : outcome;
  }

  /** Asks the server whether the user's statement needs a column of the batch. */
  private reads(column: string): Promise<boolean> {
    return this.refuses(
      `explain ${withBatch(this.ownStatement!, this.layout, column)}`,
      parametersOf([], isJson),
    );
  }

  /** `jsonb` refuses some valid JSON, such as 1e999999 and half a surrogate pair. */
  private async exceedsJsonb({ payload }: SinkRecord): Promise<boolean> {
    return isJson(payload) && this.refuses('select $1::jsonb is null', [payload.toString()]);
  }

  private async refuses(text: string, parameters: unknown[]): Promise<boolean> {
    try {
      await this.connection.query(text, parameters);
      return false;
    } catch (error) {
      if (mayBlameRow(error)) return true;
      throw error;
    }
  }

  close(): void {
    this.connection.close();
  }

  /** Runs the statement without rows. The transaction is never committed, so a test leaves no table behind. */
  async test(): Promise<Outcome | string> {
    const { connection, table } = this;
    try {
      await connection.open();
      const { rows } = await connection.query('show server_version');
      await connection.query('begin');
      await this.createTableIfMissing();
      const outcome = await this.insert(parametersOf([], isJson));
      if (outcome.kind !== 'stored') return outcome;
      return `PostgreSQL ${rows[0].server_version} accepted the login and ${table === undefined ? 'the statement' : `an insert into ${table}`}`;
    } catch (error) {
      return this.failure(error);
    }
  }

  private async open(): Promise<void> {
    const { connection, layout, table } = this;
    await connection.open();
    await this.createTableIfMissing();
    if (layout === METRICS_TABLE && (await connection.query(REFUSES_EVENTS, [table])).rows.length > 0)
      this.statement = withBatch(insertInto(table!, layout), METRICS_WITHOUT_EVENTS);
  }

  /** Looks for the table first, because even `if not exists` needs the right to create one. */
  private async createTableIfMissing(): Promise<void> {
    const { connection, table } = this;
    if (table === undefined) return;
    const { rows } = await connection.query('select to_regclass($1) is null as missing', [table]);
    if (rows[0].missing) await connection.query(createTable(table, this.layout));
  }

  private async insert(parameters: unknown[]): Promise<Outcome> {
    try {
      await this.connection.query(this.statement, parameters);
      return STORED;
    } catch (error) {
      if (!mayBlameRow(error)) return this.failure(error);
      const reason = describe(error);
      if (isDataError(error, this.ownStatement !== undefined)) return { kind: 'rejected', reason };
      return { kind: 'rejected', reason, remedy: this.remedyOf(error), isAmbiguous: true };
    }
  }

  private failure(error: unknown): Outcome {
    if (!(error instanceof pg.DatabaseError)) throw error;
    return {
      kind: 'failed',
      reason: describe(error),
      remedy: this.remedyOf(error),
      isTimeout: error.code === QUERY_CANCELED,
      isAborted: ABORT.test(error.code ?? ''),
    };
  }

  private remedyOf({ code = '', hint }: pg.DatabaseError): string | undefined {
    const { name, table } = this;
    if (code === '28000')
      return `Check the user and the server's pg_hba.conf. If that demands TLS, remove sslmode from bridges.${name}.url. ${MESSAGES_KEPT}`;
    if (code.startsWith('28')) return loginRemedy(name);
    if (code === '3D000') return `Create the database, or correct bridges.${name}.url. ${MESSAGES_KEPT}`;
    if (code === '25006') return `List the primary server in bridges.${name}.url. ${MESSAGES_KEPT}`;
    if (!this.connection.isOpen && /^(22|42)/.test(code))
      return `Correct the options in bridges.${name}.url, or let its user connect to the database. ${MESSAGES_KEPT}`;
    if (code === SEQUENCE_EXHAUSTED) return `Change the sequence and its column to bigint. ${MESSAGES_KEPT}`;
    if (code === CHECK_VIOLATION) return `Create the missing partition, or a default one. ${MESSAGES_KEPT}`;
    if (code === NOT_NULL_VIOLATION)
      return `Give the column a default, or allow null in it. ${MESSAGES_KEPT}`;
    if (!/^(42|23|3F)/.test(code)) return hint && `${hint.replaceAll('\n', ' ')} ${MESSAGES_KEPT}`;
    if (table === undefined)
      return `Correct bridges.${name}.statement, or the tables and rights that it needs. ${MESSAGES_KEPT}`;
    return `Create the table ${table} as docs/sinks.md shows, and grant INSERT and SELECT on it to the bridge's user. ${MESSAGES_KEPT}`;
  }
}

function parametersOf(records: readonly SinkRecord[], hasJson: (payload: Buffer) => boolean): unknown[] {
  const texts = (of: (record: SinkRecord) => string | null) => textArray(records.map(of));
  const plain = (of: (record: SinkRecord) => number | boolean) => `{${records.map(of).join()}}`;
  return [
    texts(({ tenant }) => tenant),
    texts(({ id }) => id),
    plain(({ timestamp }) => timestamp),
    texts(({ topic }) => topic),
    texts(({ clientid }) => clientid),
    texts(({ username }) => username),
    plain(({ qos }) => qos),
    plain(({ retain }) => retain),
    texts(({ properties }) => JSON.stringify(properties)),
    byteaArray(records.map(({ payload }) => payload)),
    plain(({ payload }) => hasJson(payload)),
  ];
}

/** An exhausted sequence and a limit of the server look like data errors, but the rows are good. */
function mayBlameRow(error: unknown): error is pg.DatabaseError {
  if (!(error instanceof pg.DatabaseError) || FAILURE.test(error.code ?? '')) return false;
  if (error.code === LIMIT_EXCEEDED) return !SERVER_LIMIT_FILES.includes(error.file ?? '');
  return error.code !== SEQUENCE_EXHAUSTED;
}

/** A missing partition, and a null in a column that the built-in INSERT does not fill, may be faults of the table. */
function isDataError(
  { code = '', column = '', constraint }: pg.DatabaseError,
  hasOwnStatement: boolean,
): boolean {
  if (code === CHECK_VIOLATION) return constraint !== undefined;
  return code === NOT_NULL_VIOLATION
    ? hasOwnStatement || ['clientid', 'username', 'payload_json'].includes(column)
    : DATA_ERROR.test(code);
}

function describe({ message, code }: pg.DatabaseError): string {
  return `${message} (SQLSTATE ${code})`;
}

function fitsJsonb(payload: Buffer): boolean {
  return !(payload.includes('\\u0000') && ESCAPED_NUL.test(payload.toString())) && isJson(payload);
}

function isJson(payload: Buffer): boolean {
  const text = isUtf8(payload) ? payload.toString() : '';
  return JSON_START.test(text) && jsonOf(text) !== undefined;
}
