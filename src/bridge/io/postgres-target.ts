import { isUtf8 } from 'node:buffer';
import pg from 'pg';
import type { Outcome } from '../sink.js';
import type { SinkRecord } from '../sink-record.js';
import { byteaArray, textArray } from './postgres-arrays.js';
import { hostOf, loginRemedy, STORED, type Target, type TargetOptions, tlsOptionsOf } from './target.js';

/** The key includes the time, because TimescaleDB and partitions by time demand that. */
const createTable = (table: string) => `create table if not exists ${table} (
  id uuid not null,
  "timestamp" timestamptz not null,
  tenant text not null,
  topic text not null,
  clientid text,
  username text,
  qos smallint not null,
  retain boolean not null,
  properties jsonb not null,
  payload bytea not null,
  payload_json jsonb,
  primary key (id, "timestamp")
)`;

/** One array for each column makes a batch of any size one statement with few parameters. */
const insertInto = (table: string) => `insert into ${table}
  (id, "timestamp", tenant, topic, clientid, username, qos, retain, properties, payload, payload_json)
select id::uuid, timestamptz 'epoch' + ms * interval '1 millisecond', $1, topic, clientid, username, qos, retain,
  properties::jsonb, payload, case when is_json then convert_from(payload, 'UTF8')::jsonb end
from unnest($2::text[], $3::int8[], $4::text[], $5::text[], $6::text[], $7::int2[], $8::bool[], $9::text[], $10::bytea[],
  $11::bool[]) as batch (id, ms, topic, clientid, username, qos, retain, properties, payload, is_json)
on conflict (id, "timestamp") do nothing`;

/** The SQLSTATEs of a bad value, a violated constraint, an exceeded limit, and an exception that a trigger raises. */
const REJECTION = /^(22|23|54|P0001)/;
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

/** Inserts each record once, by its id. */
export class PostgresTarget implements Target {
  private readonly name: string;
  private readonly client: pg.Client;
  private readonly table: string;
  private opening: Promise<void> | undefined;

  constructor(options: TargetOptions) {
    const { name, settings, url, password, tls } = options;
    const host = hostOf(url);
    const hasTlsKeys = (tls.ca ?? tls.cert ?? settings.serverName) !== undefined;
    const isSecure = hasTlsKeys || (url.searchParams.get('sslmode') ?? 'disable') !== 'disable';
    const user = settings.username ?? decodeURIComponent(url.username);
    this.name = name;
    this.table = settings.table.split('.').map(pg.escapeIdentifier).join('.');
    this.client = new pg.Client({
      host,
      port: Number(url.port) || 5432,
      database: decodeURIComponent(url.pathname.slice(1)),
      user,
      // A function keeps the library from looking for a password in the environment and in ~/.pgpass.
      password: () => {
        if ((password ?? url.password) === '') throw new MissingPassword('the server asks for a password');
        return password ?? decodeURIComponent(url.password);
      },
      ssl: isSecure && tlsOptionsOf(options, host),
      application_name: `shoalmq ${name}`,
      keepAlive: true,
    });
    // The next query fails too, and reports it.
    this.client.on('error', () => undefined);
  }

  prepare(records: readonly SinkRecord[]): () => Promise<Outcome> {
    const parameters = parametersOf(records, true);
    return () => this.write(records, parameters);
  }

  private async write(records: readonly SinkRecord[], parameters: unknown[]): Promise<Outcome> {
    try {
      await (this.opening ??= this.open());
    } catch (error) {
      return this.failure(error);
    }
    const outcome = await this.insert(parameters);
    // `jsonb` refuses some valid JSON, such as 1e999999 and half a surrogate pair. The payload alone can still be stored.
    const mayBeJson = outcome.kind === 'rejected' && records.length === 1 && isJson(records[0]!.payload);
    return mayBeJson && outcome.isAboutValue ? this.insert(parametersOf(records, false)) : outcome;
  }

  close(): void {
    this.client.connection.stream.destroy();
  }

  /** Looks for the table first, because even `if not exists` needs the right to create one. */
  private async open(): Promise<void> {
    const { client, table } = this;
    await client.connect();
    const { rows } = await client.query('select to_regclass($1) is null as missing', [table]);
    if (rows[0].missing) await client.query(createTable(table));
  }

  private async insert(parameters: unknown[]): Promise<Outcome & { readonly isAboutValue?: boolean }> {
    try {
      await this.client.query(insertInto(this.table), parameters);
      return STORED;
    } catch (error) {
      if (!blamesRow(error)) return this.failure(error);
      return { kind: 'rejected', why: describe(error), isAboutValue: /^(22|54)/.test(error.code!) };
    }
  }

  private failure(error: unknown): Outcome {
    if (error instanceof MissingPassword)
      return { kind: 'failed', why: error.message, remedy: loginRemedy(this.name) };
    if (!(error instanceof pg.DatabaseError)) throw error;
    return { kind: 'failed', why: describe(error), remedy: this.remedyOf(error) };
  }

  private remedyOf({ code = '', hint }: pg.DatabaseError): string | undefined {
    const { name, table } = this;
    const kept = 'The messages are kept meanwhile.';
    if (code.startsWith('28')) return loginRemedy(name);
    if (code === '3D000') return `Create the database, or correct bridges.${name}.url. ${kept}`;
    if (code === '25006') return `List the primary server in bridges.${name}.url. ${kept}`;
    if (code === SEQUENCE_EXHAUSTED) return `Change the sequence and its column to bigint. ${kept}`;
    if (!/^(42|23|3F)/.test(code)) return hint && `${hint.replaceAll('\n', ' ')} ${kept}`;
    return `Create the table ${table} as docs/sinks.md shows, and grant INSERT and SELECT on it to the bridge's user. ${kept}`;
  }
}

class MissingPassword extends Error {}

function parametersOf(records: readonly SinkRecord[], withJson: boolean): unknown[] {
  const texts = (of: (record: SinkRecord) => string | null) => textArray(records.map(of));
  const plain = (of: (record: SinkRecord) => number | boolean) => `{${records.map(of).join()}}`;
  return [
    records[0]?.tenant ?? '',
    texts(({ id }) => id),
    plain(({ timestamp }) => timestamp),
    texts(({ topic }) => topic),
    texts(({ clientid }) => clientid),
    texts(({ username }) => username),
    plain(({ qos }) => qos),
    plain(({ retain }) => retain),
    texts(({ properties }) => JSON.stringify(properties)),
    byteaArray(records.map(({ payload }) => payload)),
    plain(({ payload }) => withJson && isJson(payload)),
  ];
}

/**
 * Some errors would reject every row, so they count as failures: a column that the bridge does not fill, a missing partition,
 * an exhausted sequence, and a limit of the server.
 */
function blamesRow(error: unknown): error is pg.DatabaseError {
  if (!(error instanceof pg.DatabaseError) || !REJECTION.test(error.code ?? '')) return false;
  if (error.code === NOT_NULL_VIOLATION)
    return ['clientid', 'username', 'payload_json'].includes(error.column ?? '');
  if (error.code === CHECK_VIOLATION) return error.constraint !== undefined;
  if (error.code === LIMIT_EXCEEDED) return !SERVER_LIMIT_FILES.includes(error.file ?? '');
  return error.code !== SEQUENCE_EXHAUSTED;
}

function describe({ message, code }: pg.DatabaseError): string {
  return `${message} (SQLSTATE ${code})`;
}

function isJson(payload: Buffer): boolean {
  const text = isUtf8(payload) ? payload.toString() : '';
  if (!JSON_START.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
