/** Logins by a certificate or a pre-shared key, from the configuration of a listener to the identity of its client. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { openAuth } from '../../../../../src/broker/auth/io/open-auth.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { authSettingsOf } from '../../../../../src/broker/config/listeners.js';
import { certificateNaming } from '../../../../../src/broker/transport/transport.js';
import { requestOf } from '../../../../support/unit/broker/auth/request.js';

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-names-'));
afterAll(() => rmSync(directory, { recursive: true }));
const EMPTY = join(directory, 'empty');
writeFileSync(EMPTY, '', { mode: 0o600 });

const REQUIRED = `~enabled=true ~certFile=${EMPTY} ~keyFile=${EMPTY} ~caFile=${EMPTY} ~clientCertificate=required`;

/** Opens the logins of a listener that requires certificates. In `settings`, `~` stands for its section. */
async function listenerWith(settings = '') {
  const set = `${REQUIRED} ${settings}`.replaceAll('~', 'listeners.tls.').trim().split(' ');
  const log = { debug() {}, info() {}, error() {}, warn() {} };
  const env = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, random: { u32: () => 0 }, log };
  const auth = await openAuth(authSettingsOf(loadConfig({ set, env: {} })), env);
  onTestFinished(() => auth.close());
  /** Returns the tenant and the user of a client, or "refused". */
  async function logIn(commonName: string | undefined, userName?: string) {
    const certificate = commonName === undefined ? undefined : certificateNaming(commonName);
    const { authenticator } = auth.byListener.get('tls')!;
    const decision = await authenticator.authenticate(requestOf({ certificate, userName }));
    return decision.kind === 'accept' ? [decision.tenant, decision.user] : 'refused';
  }
  return { logIn };
}

it.each([
  ['', 'refused'],
  ['auth.anonymous=true', ['default', '']],
  ['auth.anonymous=true ~tenant=plant', ['plant', '']],
  ['auth.certificateLogin=always', 'refused'],
  ['auth.certificateLogin=never', ['default', 'admin']],
])('judges a client that a proxy passes on without the required certificate, with "%s"', async (set, who) => {
  expect(await (await listenerWith(set)).logIn(undefined, 'admin')).toEqual(who);
});

it.each([
  ['', ['default', '']],
  ['auth.anonymous=true ~clientCertificate=optional', ['default', '']],
  ['~tenant=plant', ['plant', '']],
  ['auth.anonymous=false', 'refused'],
  ['auth.certificateLogin=always', 'refused'],
  [`auth.passwordFile=${EMPTY} auth.certificateLogin=fallback`, 'refused'],
  ['auth.certificateLogin=never', ['default', 'admin']],
])('lets a certificate without a name choose its user only on request, with "%s"', async (set, who) => {
  expect(await (await listenerWith(set)).logIn('', 'admin')).toEqual(who);
});

it.each([
  '',
  'auth.anonymous=false',
  'auth.certificateLogin=always',
  `auth.passwordFile=${EMPTY} auth.certificateLogin=fallback`,
  'auth.login=[{"kind":"certificate"}]',
  'auth.login=[{"kind":"users"}] auth.certificateLogin=always',
])('takes tenant and user from a proved name, with "%s"', async set => {
  const { logIn } = await listenerWith(set);
  expect(await Promise.all(['acme/bob', 'bob', 'default/bob', '/bob'].map(name => logIn(name)))).toEqual([
    ['acme', 'bob'],
    ['default', 'bob'],
    ['default', 'default/bob'],
    ['default', '/bob'],
  ]);
});

it('lets no unproved name choose a tenant', async () => {
  const { logIn } = await listenerWith('~clientCertificate=optional');
  expect(await logIn(undefined, 'acme/bob')).toEqual(['default', 'acme/bob']);
});

it.each([
  ['default', 'site/lamp', 'site/lamp'],
  ['plant', 'site/lamp', 'site/lamp'],
  ['plant', 'plant/lamp', 'lamp'],
  ['plant', 'lamp', 'lamp'],
])('keeps a client in the tenant %s of a listener without logins: %s is %s', async (tenant, name, user) => {
  const { logIn } = await listenerWith(`~tenant=${tenant}`);
  expect(await logIn(name)).toEqual([tenant, user]);
});
