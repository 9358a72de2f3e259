import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { gunzipSync, gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { importRoute } from '../../../../../src/admin/ops/access/import-route.js';
import { isPasswordOfSync } from '../../../../../src/broker/auth/io/password-hash.js';
import { RECORDS_MAX } from '../../../../../src/broker/records/budgets.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { type ImportOptions, readUsers } from '../../../../../src/program/cli/user-files/user-files.js';
import { call, SILENT } from '../../../../support/unit/admin/api/calls.js';
import { fileWith } from '../../../../support/unit/broker/auth/chain/rig.js';

/** The digests of "abc" in FIPS 180 and RFC 1321. */
const SHA256 = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad';
const MD5 = '900150983cd24fb0d6963f7d28e17f72';
const HEADER = 'user_id,password_hash,salt\n';
const SUFFIX = { hash: 'sha256', salt: 'suffix' };
const ARCHIVE = 'test/data/emqx/export.tar.gz';

const read = (content: string | Buffer, options: ImportOptions = SUFFIX) =>
  readUsers(fileWith(content), options);
const admits = (hash: string, password: string) => isPasswordOfSync(hash, Buffer.from(password));

describe('a file of users', () => {
  it.each([
    [SUFFIX, `${SHA256},c`, 'ab'],
    [{ hash: 'sha256', salt: 'prefix' }, `${SHA256.toUpperCase()},a`, 'bc'],
    [{ hash: 'md5', salt: 'disable' }, `${MD5},unused`, 'abc'],
    // These two are from RFC 6070 and from Openwall's crypt_blowfish.
    [{ hash: 'pbkdf2-sha', iterations: 2 }, 'ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957,salt', 'password'],
    [{}, '$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW', 'U*U'],
    [{ hash: 'plain', salt: 'suffix' }, '"a,""b""salt",salt', 'a,"b"'],
  ])('keeps the password with %j', async (options, cells, password) => {
    const [{ hash }] = (await read(`${HEADER}ann,${cells}`, options)).users;
    expect([admits(hash, password), admits(hash, `${password}x`)]).toEqual([true, false]);
  });

  it.each([
    [
      'semicolons',
      `\ufeffsep=;\r\nDevices, May;;\r\n;;\r\nUser ID;Salt;Password Hash;\r\n jörg ;="c";${SHA256};\r\n;;`,
    ],
    ['UTF-16', Buffer.from(`\ufeffusername\tpassword\tsalt\r\n"jörg"\t"${SHA256}"\t"c"\r\n`, 'utf16le')],
    ['two joined copies', `${HEADER}jörg,${SHA256},c\n`.repeat(2)],
    ['JSON', JSON.stringify([{ user_id: 'jörg', password_hash: SHA256, salt: 'c', is_superuser: false }])],
  ])('may be saved as %s', async (_, content) => {
    const user = { tenant: 'default', name: 'jörg', hash: `$sha256$suffix$63$${SHA256}` };
    expect(await read(content)).toEqual({ users: [user], warnings: [] });
  });

  it.each([
    [`bob,${SHA256.slice(2)},c`, 'no sha256 hash'],
    ['bob', 'missing'],
    [`,${SHA256},c`, 'name is empty'],
    [`8.67E+14,${SHA256},c`, 'rounded'],
    [`j\xf6rg,${SHA256},c`, 'not UTF-8'],
    [`"bob,${SHA256},c`, 'quote'],
    [`bob,${SHA256},c,d`, 'more cells'],
    [`ann,${SHA256},d`, 'line 2 gives this user another password'],
    [`${'b'.repeat(401)},${SHA256},c`, '400 characters'],
  ])('is refused for its bad row %#, without showing a hash', async (row, words) => {
    const content = Buffer.from(`${HEADER}ann,${SHA256},c\n\n${row}\n`, 'latin1');
    const { message } = await read(content).catch(error => error);
    expect(message).toMatch(new RegExp(`^line 4: .*${words}`));
    expect(message).not.toContain(SHA256.slice(2));
  });

  it.each([`${HEADER}ann,${SHA256},c`, '[]'])(
    'is refused inside a code fence of Markdown: %#',
    async text => {
      await expect(read(`\`\`\`\n${text}\n\`\`\`\n`)).rejects.toThrow('code fence of Markdown');
    },
  );

  it.each([
    [{}, '--hash'],
    [{ hash: 'sha256' }, '--salt'],
    [{ hash: 'pbkdf2-sha256' }, '--iterations'],
    [{ ...SUFFIX, tenant: 'other' }, 'another tenant'],
  ])('is not guessed at with %j', async (options, words) => {
    await expect(read(`tenant,${HEADER}acme,ann,${SHA256},c`, options)).rejects.toThrow(words);
  });

  it.each(['NULL', '"NULL"', '\\N', '(null)', '[NULL]'])(
    'has no value where an SQL export has %s',
    async text => {
      const content = `user_id,password,salt,tenant,is_superuser\nnull,abc,${text},${text},${text}\nbob,${text},,,`;
      const { users, warnings } = await read(content, { hash: 'plain' });
      expect(users).toMatchObject([{ tenant: 'default', name: 'null' }]);
      expect([admits(users[0].hash, 'abc'), warnings]).toEqual([
        true,
        ['Left out, because the password is NULL: bob.'],
      ]);
      const [{ hash }] = (await read(`${HEADER}ann,${SHA256},${text}`)).users;
      expect(admits(hash, 'abc')).toBe(true);
    },
  );

  it('is told the usual names of the columns if it has no header', async () => {
    await expect(read('ann,secret', { hash: 'plain' })).rejects.toThrow('the columns username and password');
  });

  it('may have names that no password file can hold', async () => {
    const { users } = await read(`${HEADER}02:00:00:12:34:56,${SHA256},c\n#7,${SHA256},c`);
    expect(users.map(({ name }) => name)).toEqual(['02:00:00:12:34:56', '#7']);
  });

  it('may be a password file, of which SCRAM keys are left out and a bad line is named', async () => {
    const hash = `$6$${btoa('salt')}$${createHash('sha512').update('abcsalt').digest('base64')}`;
    const content = `# users\r\n[ann]:${hash} # first\r\n\r\nacme/bob:${hash}\r\ncy:SCRAM-SHA-256$1:YQ==$YQ==:YQ==\r\n`;
    const { users, warnings } = await read(content, {});
    expect(users).toEqual([
      { tenant: 'default', name: '[ann]', hash },
      { tenant: 'acme', name: 'bob', hash },
    ]);
    expect([admits(hash, 'abc'), warnings[0]]).toEqual([true, expect.stringMatching(/SCRAM.*: cy\.$/)]);
    await expect(read(`${content}dan:secret`, {})).rejects.toThrow(/^line 6: .*NAME:HASH$/);
  });

  it('names the logins by client id and the rules of an export of EMQX 4, and has the other users', async () => {
    const entry = (login: string, type: string) => ({ login, type, password: btoa(MD5) });
    const exportOf = (...auth_mnesia: object[]) => JSON.stringify({ auth_mnesia, acl_mnesia: [{}] });
    expect(
      await read(exportOf(entry('ann', 'username'), entry('c7', 'clientid')), { hash: 'md5' }),
    ).toMatchObject({
      users: [{ name: 'ann' }],
      warnings: [
        expect.stringContaining('rules are not imported'),
        expect.stringMatching(/client id: c7\.$/),
      ],
    });
    await expect(read(exportOf(entry('c7', 'clientid')))).rejects.toThrow(/no users.*client id/);
  });

  it('warns that a slash puts a user into another tenant', async () => {
    expect(await read(`${HEADER}site/pump,${SHA256},c`)).toMatchObject({
      users: [{ tenant: 'site', name: 'pump' }],
      warnings: [expect.stringMatching(/tenant.*site\/pump/)],
    });
  });

  it('may be an export of EMQX 4, whose salt is binary', async () => {
    const password = Buffer.from('\xff\x00\x80\x0109db884341116ce121f61fff2b62a20c', 'latin1').toString(
      'base64',
    );
    const content = JSON.stringify({ auth_mnesia: [{ login: 'ann', type: 'username', password }] });
    expect(admits((await read(content, { hash: 'md5' })).users[0].hash, 'abc')).toBe(true);
  });

  it('may be an archive of EMQX 5, which names its algorithm', async () => {
    const { users, warnings } = await readUsers(ARCHIVE, {});
    const admitted = users.filter(({ hash }) => admits(hash, 'wonderland'));
    expect(admitted.map(({ tenant, name }) => `${tenant} ${name}`).sort()).toEqual([
      'acme bob',
      'default alice',
      'default jürgen',
    ]);
    expect(warnings).toEqual([
      expect.stringContaining('stomp:global'),
      expect.stringMatching(/superusers.*: alice\./),
    ]);
    await expect(read(readFileSync(ARCHIVE).subarray(0, -20))).rejects.toThrow('cannot be imported');
  });

  it('is refused if its archive ends within a table, or is no tar archive', async () => {
    const tar = gunzipSync(readFileSync(ARCHIVE));
    await expect(read(gzipSync(tar.subarray(0, tar.indexOf('alice'))), {})).rejects.toThrow(
      'no whole tar archive',
    );
    await expect(read(gzipSync(`${HEADER}ann,${SHA256},c\n`.repeat(50)))).rejects.toThrow(
      'no whole tar archive',
    );
  });

  it('may have blanks around quotes, but not around an unquoted password', async () => {
    const { users } = await read('username,password\nann, "a,b" \n', { hash: 'plain' });
    expect(users.map(({ password }) => password)).toEqual(['a,b']);
    await expect(read('username,password\nann, ab', { hash: 'plain' })).rejects.toThrow('a blank at one end');
  });
});

describe('the route', () => {
  const user = (name: string, salt = '') => ({ tenant: 'default', name, hash: `$md5$prefix$${salt}$${MD5}` });

  /** Returns the outcome, or the status of a refusal. */
  async function send(records: Records, users: object[]): Promise<unknown> {
    const sources = { records, env: { clock: { wallMs: () => 0 } }, unusedSource: () => undefined };
    const answer = await call([importRoute(sources)], 'POST /api/v1/users/import', {
      body: { users },
    });
    return answer.status === 200 ? (await answer.items.next()).value : answer.status;
  }

  it('stores nobody if one user is bad', async () => {
    const records = new Records(undefined, SILENT);
    for (const bad of [user('a'), user('b\n'), user('€'.repeat(300)), user('b', 'x')])
      expect(await send(records, [user('a'), bad])).toBe(400);
    expect(records.stored.size).toBe(0);
  });

  it('keeps the record of a user whose plain-text password is the present one', async () => {
    const records = new Records(undefined, SILENT);
    const load = async (rows: string) =>
      send(records, (await read(`username,password\n${rows}`, { hash: 'plain' })).users);
    await send(records, [
      {
        ...user('foreign'),
        hash: '$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW',
      },
    ]);
    await load('same,one\nother,two');
    const textOf = (name: string) => records.stored.get(`$records/user/default/${name}`)!.text;
    const before = [textOf('same'), textOf('foreign')];
    const outcome = await load('same,one\nforeign,U*U\nother,changed\nnew,secret');
    expect(outcome).toMatchObject({ added: 1, replaced: 1, unchanged: 2 });
    expect([textOf('same'), textOf('foreign')]).toEqual(before);
    expect(textOf('new')).not.toContain('secret');
  });

  it('stores nobody unless all fit', { tags: 'long' }, async () => {
    const records = new Records(undefined, SILENT);
    for (let at = 1; at < RECORDS_MAX; at++) records.cache(`$records/user/other/${at}`, '{}');
    expect(await send(records, [user('a'), user('b')])).toBe(409);
    expect(await send(records, [user('a')])).toMatchObject({ added: 1 });
  });

  it('reports a failed disk, and a repetition adds the rest', async () => {
    let room = 2;
    const save = () => (room-- > 0 ? Promise.resolve() : Promise.reject(new Error('ENOSPC')));
    const records = new Records({ initial: new Map(), save }, SILENT);
    expect(await send(records, [user('a'), user('b'), user('c')])).toMatchObject({
      added: 2,
      failure: expect.stringContaining('ENOSPC'),
    });
    room = 2;
    expect(await send(records, [user('a'), user('b', '00'), user('c')])).toEqual({
      added: 1,
      replaced: 1,
      unchanged: 1,
    });
  });
});
