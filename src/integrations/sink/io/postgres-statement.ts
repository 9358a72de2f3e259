/** Joins a statement with the relation `batch`, from which it reads the records. */

/** A table that a sink creates. Its columns are also those of `batch`. */
export interface Table {
  readonly name: string;
  /** The key includes the time, because TimescaleDB and partitions by time demand that. */
  readonly key: string;
  /** The type of each column, and its value in terms of `ARRAYS`. */
  readonly columns: Readonly<Record<string, readonly [type: string, value: string]>>;
  /** Follows `ARRAYS`, to make several rows of a record. */
  readonly join?: string;
}

export const MESSAGES_TABLE: Table = {
  name: 'mqtt_messages',
  key: 'id, "timestamp"',
  columns: {
    id: ['uuid not null', 'id::uuid'],
    '"timestamp"': ['timestamptz not null', "timestamptz 'epoch' + ms * interval '1 millisecond'"],
    tenant: ['text not null', 'tenant'],
    topic: ['text not null', 'topic'],
    clientid: ['text', 'clientid'],
    username: ['text', 'username'],
    qos: ['smallint not null', 'qos'],
    retain: ['boolean not null', 'retain'],
    properties: ['jsonb not null', 'properties::jsonb'],
    payload: ['bytea not null', 'payload'],
    payload_json: ['jsonb', "case when is_json then convert_from(payload, 'UTF8')::jsonb end"],
  },
};

export function createTable(name: string, { columns, key }: Table): string {
  const definitions = Object.entries(columns).map(([column, [type]]) => `${column} ${type}`);
  return `create table if not exists ${name} (${definitions.join(', ')}, primary key (${key}))`;
}

export function insertInto(name: string, { columns, key }: Table): string {
  return `insert into ${name} (${Object.keys(columns).join(', ')}) select * from batch on conflict (${key}) do nothing`;
}

/** One array for each column makes a batch of any size one statement with few parameters. */
const ARRAYS = `unnest($1::text[], $2::text[], $3::int8[], $4::text[], $5::text[], $6::text[], $7::int2[], $8::bool[], $9::text[], $10::bytea[],
  $11::bool[]) as arrays (tenant, id, ms, topic, clientid, username, qos, retain, properties, payload, is_json)`;

/** Defines `batch` for a statement, which may have a WITH clause of its own. The column `without` is left out. */
export function withBatch(statement: string, table = MESSAGES_TABLE, without?: string): string {
  const columns = Object.entries(table.columns).filter(([name]) => name !== without);
  const batch = `batch as (select ${columns.map(([name, [, value]]) => `${value} as ${name}`).join(', ')} from ${ARRAYS}${table.join ?? ''})`;
  const afterWith = endOfKeyword(statement, 0, 'with');
  if (afterWith === undefined) return `with ${batch} ${statement}`;
  const at = endOfKeyword(statement, afterWith, 'recursive') ?? afterWith;
  return `${statement.slice(0, at)} ${batch}, ${statement.slice(at)}`;
}

/** Returns the end of a keyword if it is the next word after white space and comments. */
function endOfKeyword(text: string, from: number, keyword: string): number | undefined {
  const start = endOfSpace(text, from);
  const word = /^[\w$\P{ASCII}]*/u.exec(text.slice(start))![0];
  return word.toLowerCase() === keyword ? start + word.length : undefined;
}

/** PostgreSQL's block comments nest. */
function endOfSpace(text: string, from: number): number {
  let depth = 0;
  for (let at = from; at < text.length;) {
    const pair = text.slice(at, at + 2);
    if (pair === '/*' || (depth > 0 && pair === '*/')) {
      depth += pair === '/*' ? 1 : -1;
      at += 2;
    } else if (depth > 0 || /^\s/.test(pair)) at++;
    else if (pair === '--') at += /^[^\r\n]*/.exec(text.slice(at))![0].length;
    else return at;
  }
  return text.length;
}
