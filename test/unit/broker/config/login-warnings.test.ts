import { expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { loginWarnings } from '../../../../src/broker/config/login-warnings.js';

const USERS = { links: [{ kind: 'users' }] };
const querying = (columns: string) => ({
  links: [
    { kind: 'postgres', query: `SELECT ${columns} FROM t WHERE lower(username) = lower(\${username})` },
  ],
});

it.each([
  [['auth.anonymous=true'], undefined, /^$/],
  [['auth.requireLogins=true'], USERS, /^$/],
  [['auth.anonymous=true'], { ...USERS, anonymous: true }, /^$/],
  [['listeners.tcp.auth.anonymous=true'], USERS, /^$/],
  [[], querying('username, password_hash'), /^$/],
  [['auth.anonymous=true'], USERS, /stored chain requires.*tcp, ws.*Remove auth.anonymous/],
  [['auth.anonymous=true', 'auth.requireLogins=true'], undefined, /auth.requireLogins is set.*tcp, ws/],
  [['listeners.tcp.auth.anonymous=true', 'listeners.tcp.host=0.0.0.0'], USERS, /Remove listeners.tcp.auth/],
  [['auth.requireLogins=true'], { ...USERS, anonymous: true }, /auth.requireLogins refuses them/],
  [[], querying('password_hash'), /escape its ban/],
])('with %j and the chain %j warns of %s', (set, chain, text) => {
  expect(
    loginWarnings(loadConfig({ set, env: {} }), chain as never)
      .flatMap(Object.values)
      .join(),
  ).toMatch(text);
});
