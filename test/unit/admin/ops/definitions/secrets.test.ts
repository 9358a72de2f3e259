import { describe, expect, it } from 'vitest';
import {
  hiddenKeyError,
  withKeptSecrets,
  withKeptSourceSecrets,
  withoutSecrets,
} from '../../../../../src/admin/ops/definitions/secrets.js';
import { HIDDEN, HIDDEN_NUMBER } from '../../../../../src/broker/config/redaction.js';

const HOOK = {
  url: 'https://a.example/in',
  username: 'ann',
  password: 'sesame',
  headers: { 'X-Key': 'sesame' },
};

describe('the secrets of a definition', () => {
  it.each([
    HOOK,
    { url: ['wss://a.example/mqtt?token=sesame', 'wss://b.example/mqtt?sesame'] },
    { url: ['https://a.example/hooks/sesame', 'https://b.example/sesame?x=1'] },
    { kind: 'http', url: 'https://a.example/sesame/login' },
    { url: 'postgres://ann:sesame@a.example/iot?sslmode=require' },
    { url: 'postgres://ann@corp:sesame@sesame@a.example/iot' },
    { kind: 'http', url: 'https://sesame:sesame@a.example/?key=sesame', body: { deep: { key: 'sesame' } } },
    { kind: 'jwt', secret: 'sesame' },
    { kind: 'jwt', jwksUrl: 'https://a.example/keys?sesame' },
    { keyPem: 'sesame', passphrase: 'sesame', certPem: '-----BEGIN EC PRIVATE KEY-----\nsesame' },
  ])('are hidden, and survive an edit of the shown form: %j', stored => {
    const shown = withoutSecrets(stored);
    expect(JSON.stringify(shown)).not.toContain('sesame');
    expect(withKeptSecrets({ ...shown, timeoutMs: 100 }, stored)).toEqual({ ...stored, timeoutMs: 100 });
  });

  it('are the texts and numbers of a body, and are not guessed in a list that has changed its length', () => {
    const stored = { body: { version: 2, on: true, keys: ['old', 'new'] } };
    expect(withoutSecrets(stored)).toEqual({
      body: { version: HIDDEN_NUMBER, on: true, keys: [HIDDEN, HIDDEN] },
    });
    expect(withKeptSecrets(withoutSecrets(stored), stored)).toEqual(stored);
    expect(withKeptSecrets({ body: { keys: [HIDDEN] } }, stored)).toEqual({ body: { keys: [HIDDEN] } });
  });

  it('are kept if left out, and removed by null', () => {
    const { url, username, headers } = HOOK;
    expect(withKeptSecrets({ url, username }, HOOK)).toEqual(HOOK);
    expect(withKeptSecrets({ url, username, password: null }, HOOK)).toEqual({ url, username, headers });
  });

  it.each([
    { url: 'https://b.example/in' },
    { url: 'http://a.example/in' },
    { url: 'https://a.example/in?to=b' },
    { url: [HOOK.url, 'https://b.example/in'] },
    { username: 'bob' },
    { caPem: 'another authority' },
    { serverName: 'b.example' },
    { saslMechanism: 'PLAIN' },
    { headers: { Host: 'b.example', 'X-Key': HIDDEN } },
  ])('do not follow the change %j', change => {
    const repeated = withKeptSecrets({ ...withoutSecrets(HOOK), ...change }, HOOK);
    const omitted = withKeptSecrets({ url: HOOK.url, username: HOOK.username, ...change }, HOOK);
    expect(JSON.stringify([repeated, omitted])).not.toContain('sesame');
    expect(hiddenKeyError(repeated)).toMatch(/^enter (url|password) again/);
  });

  it('follow their links when those move or change', () => {
    const [one, other] = ['a', 'b'].map(issuer => ({ kind: 'jwt', issuer, secret: `of ${issuer}` }));
    const edits = [{ ...withoutSecrets(other), leewaySeconds: 5 }, { kind: 'users' }, withoutSecrets(one)];
    expect(withKeptSourceSecrets(edits, [one, other])).toEqual([
      { ...other, leewaySeconds: 5 },
      { kind: 'users' },
      one,
    ]);
  });

  it('are not guessed when one of two links that look alike is removed', () => {
    const stored = ['old', 'new'].map(secret => ({ kind: 'jwt', secret }));
    expect(withKeptSourceSecrets(stored.map(withoutSecrets), stored)).toEqual(stored);
    expect(withKeptSourceSecrets([withoutSecrets(stored[1])], stored)).toEqual([
      { kind: 'jwt', secret: HIDDEN },
    ]);
  });
});
