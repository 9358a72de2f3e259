/** Reads users from CSV, from the JSON that EMQX 5 imports, and from the JSON that EMQX 4.3 and 4.4 export. */

import { list } from '../../../admin/control/finding.js';
import { isObject } from '../../../common/base/json.js';
import { UNREADABLE, UNREADABLE_ERROR } from '../../../common/base/written-text.js';
import { type CsvRow, csvRows } from './csv.js';
import { fileError, RULES_LEFT_OUT, type UserFile, type UserRow } from './rows.js';

/** The headings of each column, in lower case and with letters only. */
const HEADINGS = {
  name: ['userid', 'username', 'user', 'login'],
  secret: ['passwordhash', 'hash', 'password'],
  salt: ['salt'],
  tenant: ['tenant', 'namespace'],
  isSuperuser: ['issuperuser', 'superuser'],
};
type Column = keyof typeof HEADINGS;
const COLUMNS = Object.keys(HEADINGS) as Column[];

const SEPARATORS = [',', ';', '\t', '|'];
/** A title or a line such as `sep=;` may stand above the header. */
const HEADER_LINE_MAX = 50;
/** A spreadsheet turns a long number, such as an IMEI, into `8.67E+14`. */
const ROUNDED = /^\d([.,]\d+)?E\+\d+$/i;
/** The forms in which SQL clients export a missing value. */
const NULL = /^(NULL|\\N|[(<[](null|NULL)[)>\]])$/;
const FALSE = /^(|0|f.*|no?|nein|null)$/i;
const NO_PASSWORD = 'the password is NULL';
const EMQX4_SALT_BYTES = 4;

function columnOf(heading: string): Column | undefined {
  const letters = heading.toLowerCase().replace(/[^a-z\d]/g, '');
  return COLUMNS.find(column => HEADINGS[column].includes(letters));
}

function columnsOf(headings: readonly string[], place: string): (Column | undefined)[] {
  const columns = headings.map(columnOf);
  const twice = columns.find((column, at) => column !== undefined && columns.indexOf(column) < at);
  if (twice === undefined) return columns;
  const both = headings.filter((_, at) => columns[at] === twice);
  throw fileError(`${place}: the columns ${list(both)} mean the same, so remove all but one`);
}

function unusedColumns(headings: Iterable<string>): string[] {
  const unused = [...headings].filter(heading => heading.trim() !== '' && columnOf(heading) === undefined);
  return unused.length === 0 ? [] : [`These columns are ignored: ${list(unused)}.`];
}

function rowOf(place: string, columns: readonly (Column | undefined)[], cells: readonly string[]): UserRow {
  const cell = (column: Column) => cells[columns.indexOf(column)] ?? '';
  const used = COLUMNS.map(column => cell(column).trim());
  let error: string | undefined;
  if (used.some(text => text.includes(UNREADABLE))) error = `the row ${UNREADABLE_ERROR}`;
  if (used.some(text => ROUNDED.test(text)))
    error = 'a spreadsheet has rounded a long number: open the original with its columns as text';
  return {
    place,
    name: cell('name').trim(),
    secret: cell('secret'),
    salt: Buffer.from(cell('salt').trim()),
    tenant: cell('tenant').trim(),
    isSuperuser: !FALSE.test(cell('isSuperuser').trim()),
    fault: error,
  };
}

export function readCsv(text: string): UserFile {
  for (const separator of SEPARATORS) {
    const rows = csvRows(text, separator);
    for (const row of rows) {
      if (row.line > HEADER_LINE_MAX) break;
      const columns = row.cells.map(columnOf);
      if (columns.includes('name') && columns.includes('secret')) return readBelow(row, [...rows]);
    }
  }
  throw fileError(
    'the file has no header with the columns username and password, or user_id and password_hash, and no lines of the form NAME:HASH',
  );
}

/** A user or a tenant may really be called `null`, and so may a password. */
function isNull(cell: string, column: Column | undefined): boolean {
  return NULL.test(cell) || (column === 'salt' && cell === 'null');
}

function readBelow(header: CsvRow, below: readonly CsvRow[]): UserFile {
  const columns = columnsOf(header.cells, `line ${header.line}`);
  const width = header.cells.findLastIndex(heading => heading.trim() !== '') + 1;
  const headerText = header.cells.join();
  const rows = below
    .filter(({ cells }) => cells.join() !== headerText)
    .map(({ line, cells, hasOpenQuote }) => {
      const values = cells.map((cell, at) => (isNull(cell.trim(), columns[at]) ? '' : cell));
      const hasNoPassword = isNull(cells[columns.indexOf('secret')]?.trim() ?? '', 'secret');
      const row = {
        ...rowOf(`line ${line}`, columns, values),
        leftOut: hasNoPassword ? NO_PASSWORD : undefined,
      };
      if (hasOpenQuote) return { ...row, fault: 'a quote is not closed' };
      if (cells.slice(width).every(cell => cell.trim() === '')) return row;
      return {
        ...row,
        fault: 'the row has more cells than the header: put values with a separator in quotes',
      };
    });
  return { rows, warnings: unusedColumns(header.cells) };
}

export function readJson(text: string): UserFile {
  const json = parseJson(text);
  if (isObject(json) && Array.isArray(json.auth_mnesia))
    return readEmqx4(json.auth_mnesia.map(fieldsOf), json.acl_mnesia);
  if (!Array.isArray(json)) throw fileError('the file is neither a list of users nor an export of EMQX 4');
  const entries = json.map(fieldsOf);
  const rows = entries.map((fields, at) => {
    const place = `entry ${at + 1}`;
    const columns = columnsOf(Object.keys(fields), place);
    const values = Object.values(fields).map(value => value ?? '');
    const hasNoPassword = Object.values(fields)[columns.indexOf('secret')] === null;
    const row = {
      ...rowOf(place, columns, values.map(String)),
      leftOut: hasNoPassword ? NO_PASSWORD : undefined,
    };
    const isText = (column: Column | undefined, index: number) =>
      column === undefined || column === 'isSuperuser' || typeof values[index] === 'string';
    return columns.every(isText) ? row : { ...row, fault: 'a value is not a text in quotes' };
  });
  return { rows, warnings: unusedColumns(new Set(entries.flatMap(Object.keys))) };
}

/** The parser's own message is not shown, because it may quote a secret. */
function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    const [, at] = /position (\d+)/.exec((error as Error).message) ?? [];
    const place = at === undefined ? 'the file' : `line ${text.slice(0, Number(at)).split('\n').length}`;
    throw fileError(`${place} is not valid JSON, which allows no comments and no comma after the last entry`);
  }
}

function fieldsOf(entry: unknown): Record<string, unknown> {
  return isObject(entry) ? entry : {};
}

/** EMQX 4 exports the salt and the hash as one value in Base64. A hash alone has a multiple of eight digits. */
function readEmqx4(entries: readonly Record<string, unknown>[], rules: unknown): UserFile {
  const rows = entries.map(({ login, type, password }, at): UserRow => {
    const stored = Buffer.from(String(password ?? ''), 'base64');
    const saltBytes = /^([\da-f]{8})+$/.test(stored.toString('latin1')) ? 0 : EMQX4_SALT_BYTES;
    return {
      place: `entry ${at + 1} of auth_mnesia`,
      name: String(login ?? ''),
      secret: stored.toString('utf8', saltBytes),
      salt: stored.subarray(0, saltBytes),
      tenant: '',
      isSuperuser: false,
      leftOut: type === 'username' ? undefined : 'stored users log in by user name, and not by client id',
    };
  });
  return {
    rows,
    scheme: { salt: 'prefix' },
    warnings: Array.isArray(rules) && rules.length > 0 ? [RULES_LEFT_OUT] : [],
  };
}
