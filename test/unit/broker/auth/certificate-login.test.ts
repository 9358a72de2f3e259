import { expect, it } from 'vitest';
import { withCertificateLogin } from '../../../../src/broker/auth/certificate-login.js';
import { type AuthRequest, acceptAll } from '../../../../src/common/plugin/plugin.js';

const request = (commonName: string | undefined, more: object = {}) =>
  ({
    userName: 'ann',
    certificate: commonName === undefined ? undefined : { commonName },
    ...more,
  }) as AuthRequest;

it('lets a certificate name the user always or never', () => {
  const [always, never] = (['always', 'never'] as const).map(mode => withCertificateLogin(acceptAll, mode));
  expect(always!.authenticate(request('lamp'))).toMatchObject({ user: 'lamp' });
  expect(always!.authenticate(request(undefined))).toMatchObject({ user: 'ann' });
  expect(always!.authenticate(request(''))).toMatchObject({ kind: 'refuse' });
  expect(always!.authenticate(request('lamp', { authMethod: 'SCRAM-SHA-256' }))).toMatchObject({
    kind: 'refuse',
  });
  expect(never!.authenticate(request('lamp'))).toMatchObject({ user: 'ann' });
});

it('passes on that a user has been removed', () => {
  const inner = { ...acceptAll, version: 1, isKnown: () => false };
  const outer = withCertificateLogin(inner, 'never');
  inner.version = 2;
  expect([
    outer.version,
    outer.isKnown!({ tenant: 'default', user: 'ann', clientId: 'c', attributes: {} }),
  ]).toEqual([2, false]);
});
