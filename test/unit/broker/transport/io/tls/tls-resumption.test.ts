import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ConnectionOptions } from 'node:tls';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { listenTls } from '../../../../../../src/broker/transport/io/tls/tls.js';
import type { Resumption, TlsOptions } from '../../../../../../src/broker/transport/io/tls/tls-context.js';
import { checkTlsFiles } from '../../../../../../src/broker/transport/io/tls/tls-files.js';
import { listenWs } from '../../../../../../src/broker/transport/io/ws/ws.js';
import type {
  Accept,
  ClientCertificate,
  Listener,
} from '../../../../../../src/broker/transport/transport.js';
import {
  IS_AUTHORITY,
  IS_CLIENT,
  issue,
  makeCertificates,
  removeCertificates,
  revoke,
} from '../../../../../support/e2e/certificates.js';
import { tcpOptions, wsOptions } from '../../../../../support/unit/broker/transport/io/options.js';
import { UPGRADE, visit } from '../../../../../support/unit/broker/transport/io/tls/tls-visit.js';
import { Recorder } from '../../transport.contract.js';

const certificates = makeCertificates();
const { ca, client, authority } = certificates;
const files = {
  keyFile: certificates.keyFile,
  certificateFile: certificates.certFile,
  authorityFile: certificates.caFile,
};
const secret = (byte: number) => Buffer.alloc(32, byte);
afterAll(() => removeCertificates(certificates));

function write(name: string, text: string): string {
  const file = join(certificates.directory, name);
  writeFileSync(file, text);
  return file;
}

/** Returns a function that sets `Date.now` to some hours from now. OpenSSL keeps the real time. */
function mockHours(): (hours: number) => void {
  const nowMs = Date.now();
  const now = vi.spyOn(Date, 'now');
  return hours => void now.mockReturnValue(nowMs + hours * 3_600_000);
}

const VARIANTS = (['handle', 'net', 'wss'] as const).flatMap(by =>
  (['TLSv1.2', 'TLSv1.3'] as const).map(maxVersion => ({ by, maxVersion })),
);

for (const { by, maxVersion } of VARIANTS)
  describe(`${maxVersion} sessions on ${by}`, () => {
    const listeners: Listener[] = [];
    let seen: ClientCertificate | undefined;
    const accept: Accept = socket => {
      seen = socket.certificate;
      const recorder = new Recorder(socket);
      recorder.onBytes = chunk => socket.write(chunk);
      return recorder;
    };
    const open = async (options: Partial<TlsOptions> = {}, shared: Partial<Resumption> = {}) => {
      const resumption = {
        secrets: { all: [secret(1)] },
        listener: 'tls',
        areSecretsExposed: false,
        ...shared,
      };
      const tls = { tls: files, requestClientCertificate: 'required' as const, resumption, ...options };
      const listener = await (by === 'wss'
        ? listenWs({ ...wsOptions(), ...tls }, accept, 'ws')
        : listenTls({ ...tcpOptions(), ...tls }, accept, by));
      listeners.push(listener);
      return listener;
    };
    const dial = ({ port }: Listener, options: ConnectionOptions = {}) =>
      visit(port, by === 'wss' ? UPGRADE : 'x', { ca, maxVersion, ...options });
    const ticketOf = async (listener: Listener) => ({ session: (await dial(listener, client)).session! });
    const resumes = async (listener: Listener, ticket: ConnectionOptions) => {
      const { isResumed, answer } = await dial(listener, { ...client, ...ticket });
      expect(answer).toBeDefined();
      return isResumed;
    };

    afterEach(async () => {
      vi.restoreAllMocks();
      await Promise.all(listeners.splice(0).map(listener => listener.destroy()));
    });

    it('resume on another listener with the same secret, and keep their identity', {
      tags: 'long',
    }, async () => {
      const ticket = await ticketOf(await open());
      const first = seen;
      seen = undefined;
      expect((await dial(await open(), ticket)).isResumed).toBe(true);
      expect(seen).toEqual({ ...first, commonName: 'device-7' });
      expect(await resumes(await open({}, { secrets: { all: [secret(2)] } }), ticket)).toBe(false);
    });

    it('outlive a rotation, get a ticket under the new key, and end with their secret', async () => {
      const secrets = { all: [secret(1)] };
      const listener = await open({ requestClientCertificate: 'off' }, { secrets });
      const old = await ticketOf(listener);
      secrets.all = [secret(2), secret(1)];
      const { isResumed, session } = await dial(listener, old);
      expect(isResumed).toBe(true);
      secrets.all = [secret(2)];
      expect(await resumes(listener, old)).toBe(false);
      // Node's client does not report a ticket that is renewed in TLS 1.2.
      if (maxVersion === 'TLSv1.3') expect(await resumes(listener, { session: session! })).toBe(true);
    });

    it('do not resume under another name or other rules for certificates', async () => {
      const ticket = await ticketOf(await open({ requestClientCertificate: 'optional' }));
      expect(await resumes(await open({ requestClientCertificate: 'optional' }), ticket)).toBe(true);
      expect(
        await resumes(await open({ requestClientCertificate: 'optional' }, { listener: 'b' }), ticket),
      ).toBe(false);
      for (const requestClientCertificate of ['off', 'required'] as const)
        expect(await resumes(await open({ requestClientCertificate }), ticket)).toBe(false);
    });

    it("outlive the server's key, unless the secrets are exposed", async () => {
      const { cert, key } = issue('localhost', IS_AUTHORITY, authority).identity;
      const tls = { ...files, keyFile: write('next.key', key), certificateFile: write('next.pem', cert) };
      for (const areSecretsExposed of [false, true]) {
        const ticket = await ticketOf(await open({}, { areSecretsExposed }));
        expect(await resumes(await open({}, { areSecretsExposed }), ticket)).toBe(true);
        expect(await resumes(await open({ tls }, { areSecretsExposed }), ticket)).toBe(!areSecretsExposed);
      }
    });

    it('are revoked by a current list of their own issuer, also after a resumption', async () => {
      const middle = issue('middle', IS_AUTHORITY, authority);
      const below = issue('below', IS_CLIENT, middle).identity;
      const authorityFile = write('both.pem', ca + middle.identity.cert);
      const withLists = (ofRoot: string, ofMiddle = revoke(middle)) => ({
        ...files,
        authorityFile,
        revocationFile: write('lists.pem', ofRoot + ofMiddle),
      });
      const listener = await open({ tls: withLists(revoke(authority)) });
      const connected: ClientCertificate[] = [];
      for (const identity of [client, below]) {
        const { session } = await dial(listener, identity);
        connected.push(seen!);
        expect((await dial(listener, { session })).isResumed).toBe(true);
        connected.push(seen!);
      }
      const revokedBy = async (...lists: Parameters<typeof withLists>) => {
        await listener.renewTls!(withLists(...lists));
        return connected.map(certificate => Number(listener.isRevoked!(certificate))).join('');
      };
      expect(await revokedBy(revoke(authority, client))).toBe('1100');
      expect(await revokedBy(revoke(authority, middle.identity))).toBe('0011');
      expect(await revokedBy(revoke(authority, below), revoke(middle, client))).toBe('0000');
      await expect(revokedBy(revoke(authority, client).slice(0, -40), '')).rejects.toThrow('no valid PEM');
      const list = revoke(authority, client);
      mockHours()(25);
      expect(await revokedBy(list)).toBe('0000');
    });

    it('end with a change of the authority', async () => {
      const listener = await open();
      const ticket = await ticketOf(listener);
      await listener.renewTls!({ ...files, authorityFile: join(certificates.directory, 'other.pem') });
      expect(await dial(listener, { ...client, ...ticket })).toMatchObject({
        isResumed: false,
        answer: undefined,
      });
    });

    it('end when their certificate is revoked, in whichever list of the file', async () => {
      const foreign = revoke(issue('foreign', IS_AUTHORITY));
      const revocationFile = write('crl.pem', foreign + revoke(authority));
      const listener = await open({ tls: { ...files, revocationFile } });
      const ticket = await ticketOf(listener);
      expect(await resumes(listener, ticket)).toBe(true);
      write('crl.pem', foreign + revoke(authority, client));
      await listener.renewTls!({ ...files, revocationFile });
      expect(await dial(listener, { ...client, ...ticket })).toMatchObject({
        isResumed: false,
        answer: undefined,
      });
      expect((await dial(listener, issue('device-8', IS_CLIENT, authority).identity)).answer).toBeDefined();
    });

    it('end when their certificate expires', async () => {
      const listener = await open();
      const setHours = mockHours();
      setHours(24);
      const ticket = await ticketOf(listener);
      setHours(49);
      expect((await dial(listener, ticket)).answer).toBeUndefined();
    });

    it('with a certificate are not renewed, and end 36 to 72 hours after their full handshake', async () => {
      const secrets = { all: [secret(1)] };
      const listener = await open({}, { secrets });
      const setHours = mockHours();
      setHours(-72);
      const ticket = await ticketOf(listener);
      secrets.all = [secret(2), secret(1)];
      setHours(-37);
      expect(await dial(listener, ticket)).toMatchObject({ isResumed: true, session: undefined });
      setHours(0);
      expect(await resumes(listener, ticket)).toBe(false);
    });

    it('do not begin for a client that is refused for its certificate', async () => {
      for (const requestClientCertificate of ['optional', 'required'] as const) {
        const listener = await open({ requestClientCertificate });
        // The client sends nothing, so the refusal does not depend on input that follows the handshake.
        const { session } = await visit(listener.port, '', { ca, maxVersion, ...certificates.stranger });
        expect(await resumes(listener, { session })).toBe(false);
      }
    });

    it('give no identity to a client that had none or was refused', async () => {
      const listener = await open({ requestClientCertificate: 'optional' });
      const { session } = await dial(listener);
      expect((await dial(listener, { session: session! })).isResumed).toBe(true);
      expect(seen).toBeUndefined();
      const refused = await dial(listener, certificates.stranger);
      const again = await dial(listener, { ...certificates.stranger, session: refused.session });
      expect([refused.answer, again.answer, seen]).toEqual([undefined, undefined, undefined]);
    });
  });

it('refuses a revocation file without a list, or with a broken one', async () => {
  const list = revoke(authority);
  for (const text of [ca, list.slice(0, 80), list.replace(/\n..../, '\nAAAA')])
    await expect(checkTlsFiles({ ...files, revocationFile: write('bad.pem', text) })).rejects.toThrow(
      /bad\.pem holds no valid PEM revocation list/,
    );
});
