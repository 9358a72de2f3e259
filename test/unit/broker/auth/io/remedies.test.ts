import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parseAcl } from '../../../../../src/broker/auth/acl-file.js';
import { parsePasswords } from '../../../../../src/broker/auth/credentials.js';
import { type AuthSettings, openAuth } from '../../../../../src/broker/auth/io/open-auth.js';
import { deletePassword, setPassword } from '../../../../../src/broker/auth/io/password-edit.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { ShoalError } from '../../../../../src/common/base/errors.js';

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-remedies-'));
afterAll(() => rmSync(directory, { recursive: true }));

async function remedyOf(run: () => unknown): Promise<string> {
  try {
    await run();
  } catch (error) {
    if (error instanceof ShoalError) return error.remedy;
    throw error;
  }
  throw new Error('expected a ShoalError');
}

const nothing = () => undefined;
const env = {
  clock: { wallMs: () => 0, monotonicMs: () => 0 },
  random: { u32: () => 0 },
  log: { debug: nothing, info: nothing, warn: nothing, error: nothing },
};
const limits = { authVerificationsMax: 2, authQueueMax: 9, authCacheEntriesMax: 9, authCacheSeconds: 60 };
const open = (auth: AuthSettings['auth']) => openAuth({ auth, limits }, env);

/** A module that exports the hook and does nothing with it. */
function plugin(name: 'authenticator' | 'authorizer'): string {
  const file = join(directory, `${name}.mjs`);
  const yes = '() => true';
  const hooks = {
    authenticator: `authenticate: ${yes}, continue: ${yes}`,
    authorizer: `mayPublish: ${yes}, maySubscribe: ${yes}`,
  };
  writeFileSync(file, `export const hooks = { ${name}: { ${hooks[name]} } };`);
  return file;
}

describe('a remedy fits its error', () => {
  const missing = join(directory, 'none');
  it.each([
    ['a misspelt rule', () => parseAcl('topic rw a', 'f'), /^Correct the line.*topic read/],
    [
      'a password that is no hash',
      () => parsePasswords('a:b', 'f'),
      /set the password anew by "shoalmq passwd/,
    ],
    ['rules that are not there', () => open({ aclFile: missing }), /^Check that the file exists/],
    ['passwords that are not there', () => open({ passwordFile: missing }), /^Check that the file exists/],
    ['a user who is to be deleted there', () => deletePassword(missing, 'a'), /^Check that the file exists/],
    ['a name that is none', () => setPassword(missing, 'a:b', 'x', 'scram'), /^Choose another name/],
    [
      'a folder that is not there',
      () => setPassword(join(missing, 'f'), 'a', 'x', 'scram'),
      /^Check that the folder/,
    ],
    ['a plugin that is not there', () => open({ plugin: missing }), /^Check auth.plugin/],
    ['a plugin for half', () => open({ plugin: plugin('authorizer') }), /^Set auth.passwordFile/],
    [
      'two sources',
      () => open({ plugin: plugin('authenticator'), passwordFile: missing }),
      /^Take that key out/,
    ],
    [
      'no configuration',
      () => loadConfig({ file: missing, set: [], env: {} }),
      /^Check that the file exists/,
    ],
    ['a wrong value', () => loadConfig({ set: ['log.level=x'], env: {} }), /^Correct the named key/],
  ])('%s', async (_, run, remedy) => {
    expect(await remedyOf(run)).toMatch(remedy);
  });
});
