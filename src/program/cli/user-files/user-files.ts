/** Reads a file for `shoalmq users import`. The content decides the format, and one bad row refuses the whole file. */
import { readFile } from 'node:fs/promises';
import { clean, list } from '../../../admin/control/finding.js';
import type { Scheme } from '../../../broker/auth/foreign-hashes.js';
import { secretOfRow } from '../../../broker/auth/table-secrets.js';
import { newUserError, type User, userId } from '../../../broker/records/access.js';
import { ShoalError } from '../../../common/base/errors.js';
import { writtenText } from '../../../common/base/written-text.js';
import { splitLogin } from '../../../common/plugin/login-name.js';
import { readEmqxArchive } from './emqx-archive.js';
import { readPasswordFile } from './password-file.js';
import { fileError, type UserFile, type UserRow } from './rows.js';
import { readCsv, readJson } from './tables.js';

export type ImportOptions = Scheme & { readonly tenant?: string | undefined };
type UserName = Pick<User, 'tenant' | 'name'>;

export interface ImportedUsers {
  /** A plain-text password comes with its hash, so that the node can tell whether it is the present one. */
  readonly users: (Pick<User, 'tenant' | 'name' | 'hash'> & { readonly password?: string })[];
  readonly warnings: readonly string[];
}

const GZIP = '1f8b';
const WORKBOOKS = ['504b0304', 'd0cf11e0'];
/** A comment in front of JSON is reported as a fault of JSON, and not of CSV. */
const JSON_START = /^\s*(\/\/.*\n\s*)?[[{]/;
const ERRORS_SHOWN_MAX = 10;

/** @throws ShoalError SHOAL_AUTH_FILE, which names the bad rows. */
export async function readUsers(path: string, options: ImportOptions): Promise<ImportedUsers> {
  const file = await readFile(path)
    .then(parse)
    .catch((error: Error) => {
      throw error instanceof ShoalError ? error : fileError(`${path} cannot be imported: ${error.message}`);
    });
  const rows = file.rows.filter(({ leftOut, fault }) => leftOut === undefined || fault !== undefined);
  const leftOut = leftOutOf(file.rows);
  if (rows.length === 0) throw fileError([`${path} has no users`, ...leftOut].join('. '));
  const checked = check(rows, { ...file.scheme, ...options });
  const { secretOf } = await import('../../../broker/auth/io/password-edit.js');
  const users = await Promise.all(
    checked.map(async ({ tenant, name, secret: { kind, text } }) => ({
      tenant,
      name,
      ...(kind === 'hash' ? { hash: text } : { hash: await secretOf(text, 'argon2'), password: text }),
    })),
  );
  return { users, warnings: [...file.warnings, ...leftOut, ...warningsOf(rows, options)] };
}

function leftOutOf(rows: readonly UserRow[]): string[] {
  return [...new Set(rows.flatMap(({ leftOut }) => leftOut ?? []))].map(reason => {
    const names = rows.filter(({ leftOut }) => leftOut === reason).map(({ name }) => name);
    return clean(`Left out, because ${reason}: ${list(names)}.`);
  });
}

function* warningsOf(rows: readonly UserRow[], options: ImportOptions): Generator<string> {
  const namesOf = (isMeant: (row: UserRow) => boolean) => list(rows.filter(isMeant).map(({ name }) => name));
  const superusers = namesOf(row => row.isSuperuser);
  if (superusers !== '')
    yield `These superusers have only the rights that rules give them: ${superusers}. To allow everything, run: shoalmq acl set --user NAME 'allow all #'`;
  const split = namesOf(({ name, tenant }) => !tenant && !options.tenant && name.includes('/'));
  if (split !== '')
    yield `The part before the slash is a tenant, whose topics are separate from all others: ${split}.`;
}

function parse(bytes: Buffer): UserFile {
  const magic = bytes.toString('hex', 0, 4);
  if (magic.startsWith(GZIP)) return readEmqxArchive(bytes);
  if (WORKBOOKS.includes(magic)) throw fileError('the file is a workbook: save it as "CSV UTF-8"');
  const text = writtenText(bytes);
  if (text.trimStart().startsWith('```'))
    throw fileError(
      'the file begins with a code fence of Markdown: remove that line, and the fence at the end',
    );
  return readPasswordFile(text) ?? (JSON_START.test(text) ? readJson(text) : readCsv(text));
}

function check(rows: readonly UserRow[], options: ImportOptions) {
  const placesByError = new Map<string, string[]>();
  const firstRows = new Map<string, UserRow>();
  const refuse = ({ place }: UserRow, reason: string): [] => {
    if (!placesByError.has(reason)) placesByError.set(reason, []);
    placesByError.get(reason)!.push(place);
    return [];
  };
  const users = rows.flatMap(row => {
    const user = userOf(row, options.tenant);
    const error = row.fault ?? newUserError(user);
    if (error !== undefined) return refuse(row, error);
    if (user.tenant !== (options.tenant ?? user.tenant))
      return refuse(row, 'the row names another tenant than --tenant');
    const first = firstRows.get(userId(user));
    if (first?.secret === row.secret && first.salt.equals(row.salt)) return [];
    if (first !== undefined) return refuse(row, `${first.place} gives this user another password`);
    firstRows.set(userId(user), row);
    const secret = secretOfRow(row, options, '--');
    return secret.kind === 'fault' ? refuse(row, secret.why) : [{ ...user, secret }];
  });
  if (placesByError.size === 0) return users;
  const errors = Array.from(placesByError, ([reason, places]) => clean(`${list(places)}: ${reason}`));
  const more = errors.length > ERRORS_SHOWN_MAX ? ['further rows are bad'] : [];
  throw fileError([...errors.slice(0, ERRORS_SHOWN_MAX), ...more].join('; '));
}

/** As in `users set`, `acme/bob` is the user bob of the tenant acme, unless another tenant is named. */
function userOf({ name, tenant }: UserRow, ofOption: string | undefined): UserName {
  const login = splitLogin(name);
  const named = tenant || ofOption || login.tenant;
  return { tenant: named, name: named === login.tenant ? login.user : name };
}
