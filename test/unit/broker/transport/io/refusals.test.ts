import { generateKeyPairSync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { remedyOf } from '../../../../../src/admin/ops/refusals/remedies.js';
import { checkTlsFiles } from '../../../../../src/broker/transport/io/tls/tls-files.js';
import { IS_CLIENT, issue, revoke } from '../../../../support/e2e/certificates.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../transport.contract.js';

const { certificates, files, open } = useListeners();
const revoked = issue('revoked', IS_CLIENT, certificates.authority).identity;
const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 1024 });
const weak = issue('weak', IS_CLIENT, certificates.authority, privateKey).identity;
const revocationFile = join(certificates.directory, 'lists.pem');
writeFileSync(revocationFile, revoke(certificates.authority, revoked));
const tls = { ...files, authorityFile: certificates.caFile, revocationFile };

describe.each(IMPLEMENTATIONS.filter(isSecure).filter(isOnNode))('a refused handshake of %s', name => {
  it.each(['optional', 'required'] as const)('is logged with its reason and address (%s)', async mode => {
    const { refusal } = await open(name, { tls, requestClientCertificate: mode });
    for (const maxVersion of ['TLSv1.2', 'TLSv1.3'])
      expect(await refusal({ tls: { ...revoked, maxVersion } })).toContain(
        "127.0.0.1: the TLS handshake failed: the client's certificate is not accepted (CERT_REVOKED)",
      );
  });

  it.each(['optional', 'required'] as const)(
    'says that a key is too weak, until the level is lowered (%s)',
    async mode => {
      const settings = { tls, requestClientCertificate: mode };
      const client = { tls: { ...weak, ciphers: 'DEFAULT:@SECLEVEL=0' } };
      const cause = await (await open(name, settings)).refusal(client);
      const isClosedByNode = mode === 'required' && name === 'tls net';
      expect(cause).toContain(
        `is not accepted (${isClosedByNode ? 'UNSPECIFIED' : 'EE certificate key too weak'})`,
      );
      expect(remedyOf({ kind: 'connection', cause })).toContain('DEFAULT:@SECLEVEL=1');
      await (await open(name, { ...settings, protocol: { ciphers: 'DEFAULT:@SECLEVEL=1' } })).pair(client);
    },
  );

  it('names a revoked certificate', async () => {
    const { refusal } = await open(name, { tls, requestClientCertificate: 'optional' });
    expect(await refusal({ tls: revoked })).toMatch(/; it is revoked \(serial number [\dA-F]+\)$/);
  });

  it("is logged with the client's address behind a proxy", async () => {
    const { refusal } = await open(name, { tls, requestClientCertificate: 'required', proxyProtocol: true });
    const prologue = Buffer.from('PROXY TCP4 192.0.2.7 127.0.0.1 4711 8883\r\n');
    expect(await refusal({ prologue })).toMatch(/^192.0.2.7: the TLS handshake failed: .*certificate/);
  });
});

it('a revocation list in DER is refused with the command that converts it', async () => {
  const file = join(certificates.directory, 'lists.der');
  writeFileSync(
    file,
    Buffer.from(String(revoke(certificates.authority, revoked)).replace(/-.*-/g, ''), 'base64'),
  );
  await expect(checkTlsFiles({ ...tls, revocationFile: file })).rejects.toMatchObject({
    remedy: expect.stringContaining('openssl crl -inform DER'),
  });
});

describe.each(IMPLEMENTATIONS.filter(isWeb))('the log of %s', name => {
  it('has the reason of a refused upgrade', async () => {
    const { refusal } = await open(name, { origins: ['https://a.example'] });
    expect(await refusal({ headers: { origin: 'https://b.example' } })).toBe(
      "127.0.0.1: the WebSocket handshake failed: The origin https://b.example is not allowed. To allow it, add it to the listener's key origins.",
    );
  });

  it('has the setting that an oversized message exceeds', async () => {
    const { pair, rejected } = await open(name, { messageBytesMax: 1000 });
    (await pair()).client.send(Buffer.alloc(1001));
    await until(() => rejected.length > 0, 'the line');
    expect(rejected).toEqual([expect.stringMatching(/^127.0.0.1: .* 1000 bytes, .* limits.packetBytesMax$/)]);
  });
});
