/** Which changes of a password file end the logins of connected clients. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { expect, it, onTestFinished, vi } from 'vitest';
import { openAuth } from '../../../../../src/broker/auth/io/open-auth.js';
import { deletePassword, setPassword } from '../../../../../src/broker/auth/io/password-edit.js';
import { Rehashes } from '../../../../../src/broker/auth/io/rehashes.js';
import { WatchedFile } from '../../../../../src/common/base/io/watched-file.js';
import { eventually } from '../../../../support/e2e/deadline.js';
import { SILENT } from '../../../../support/unit/admin/api/calls.js';
import { fileWith } from '../../../../support/unit/broker/auth/chain/rig.js';
import { requestOf } from '../../../../support/unit/broker/auth/request.js';

const env = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, random: { u32: () => 0 }, log: SILENT };
const limits = { authVerificationsMax: 2, authQueueMax: 9, authCacheEntriesMax: 9, authCacheSeconds: 60 };

/** Logs ann and bob in. `connected` rereads the file, and names those whose logins still hold. */
async function logIn(isChain = false) {
  const file = fileWith('');
  for (const user of ['ann', 'bob']) await setPassword(file, user, 'secret', 'argon2');
  const settings = isChain ? { login: [{ kind: 'passwordFile', file } as const] } : { passwordFile: file };
  const auth = await openAuth({ auth: settings, limits }, env);
  onTestFinished(() => auth.close());
  const attempt = (userName: string) =>
    auth.authenticator.authenticate(requestOf({ userName, password: Buffer.from('secret') }));
  const identities = [await attempt('ann'), await attempt('bob')].flatMap(decision =>
    decision.kind === 'accept' ? { attributes: {}, ...decision, clientId: 'c' } : [],
  );
  const connected = async () => {
    await auth.reload();
    return identities.filter(identity => auth.authenticator.isKnown!(identity)).map(({ user }) => user);
  };
  return { file, attempt, connected, version: () => auth.authenticator.version };
}

it.each([false, true])('ends only the login whose password has changed (in a chain: %s)', async isChain => {
  const { file, connected } = await logIn(isChain);
  await setPassword(file, 'bob', 'secret', 'argon2');
  await setPassword(file, 'bob', 'secret', 'scram');
  expect(await connected()).toEqual(['ann', 'bob']);
  await setPassword(file, 'ann', 'fresh', 'argon2');
  await eventually(async () => expect(await connected()).toEqual(['bob']));
});

it.each([false, true])(
  'ends no login whose password is only hashed again (in a chain: %s)',
  async isChain => {
    const { file, connected, version } = await logIn(isChain);
    // Logins are verified in order, so the end of the second shows that the first has passed.
    for (const password of ['secret', 'fresh']) {
      const next = fileWith('');
      await setPassword(next, 'ann', 'secret', 'argon2');
      await setPassword(next, 'bob', password, 'argon2');
      writeFileSync(file, readFileSync(next));
      expect(await connected()).toEqual(['ann', 'bob']);
    }
    const before = version();
    await eventually(async () => expect(await connected()).toEqual(['ann']));
    expect(version(), 'the thread checks its clients again').not.toBe(before);
  },
);

it('verifies a shared password once, and ends the logins that have waited for a minute', async () => {
  let nowMs = 0;
  const checked: string[] = [];
  const check = (hash: string) => checked.push(hash) > 0 && (nowMs += 40_000) > 0;
  const { promise: failed, resolve } = Promise.withResolvers<void>();
  const rehashes = new Rehashes(check, { monotonicMs: () => nowMs }, resolve);
  const ask = (login: string) => rehashes.mayMatch({ login, oldHash: 'old', hash: `${login}'s` }, 'secret');
  const logins = ['fleet', 'fleet', 'ann', 'bob'];
  expect(logins.map(ask)).toEqual([true, true, true, true]);
  await failed;
  expect([logins.map(ask), checked]).toEqual([
    [true, true, true, false],
    ["fleet's", "ann's"],
  ]);
});

it('ends no login while the file is empty, cut short or missing', async () => {
  const { file, attempt, connected } = await logIn();
  const whole = readFileSync(file, 'utf8');
  writeFileSync(file, whole.slice(0, whole.indexOf('\n') - 4));
  expect(await connected()).toEqual(['ann', 'bob']);
  writeFileSync(file, '');
  expect(await connected()).toEqual(['ann', 'bob']);
  expect(await attempt('ann')).toMatchObject({ kind: 'refuse' });
  rmSync(file);
  expect(await connected()).toEqual(['ann', 'bob']);
  writeFileSync(file, whole.trimEnd());
  expect(await connected()).toEqual(['ann', 'bob']);
});

it('ends the login of the last user that is deleted', async () => {
  const { file, connected } = await logIn();
  for (const user of ['ann', 'bob']) await deletePassword(file, user);
  expect(await connected()).toEqual([]);
});

it('leaves an old password in no line of its user', async () => {
  const file = fileWith('');
  for (const kind of ['argon2', 'scram'] as const) await setPassword(file, 'ann', 'leaked', kind);
  const before = readFileSync(file, 'utf8').trimEnd().split('\n');
  await setPassword(file, 'ann', 'fresh', 'argon2');
  const after = readFileSync(file, 'utf8').trimEnd().split('\n');
  expect(after.map(line => before.includes(line))).toEqual([false, false]);
});

it('applies a file that is rewritten in place only when it has stopped changing', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'setTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const file = fileWith('one\ntwo\n');
  const applied: string[] = [];
  const watched = await WatchedFile.open(file, text => void applied.push(text), SILENT, 2000);
  onTestFinished(() => watched.close());
  const untilTrue = async (holds: () => boolean) => {
    while (!holds()) await new Promise(resolve => setImmediate(resolve));
  };
  writeFileSync(file, 'one\n');
  vi.advanceTimersByTime(2000);
  await untilTrue(() => vi.getTimerCount() === 2 || applied.length > 1);
  writeFileSync(file, 'one\nthree\n');
  await untilTrue(() => vi.advanceTimersByTime(1000) && applied.length > 1);
  expect(applied).toEqual(['one\ntwo\n', 'one\nthree\n']);
});
