import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TLSSocket } from 'node:tls';
import { describe, expect, it } from 'vitest';
import { openSslNameOf } from '../../../../../../src/broker/transport/io/tls/tls-ciphers.js';
import { protocolOptions } from '../../../../../../src/broker/transport/io/tls/tls-protocol.js';
import { readPskFile } from '../../../../../../src/broker/transport/io/tls/tls-psk.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  useListeners,
} from '../../../../../support/unit/broker/transport/io/listener-rig.js';

const { certificates, files, open } = useListeners();
const ON_OPENSSL = IMPLEMENTATIONS.filter(isSecure).filter(isOnNode);

function write(name: string, text: string | Buffer): string {
  writeFileSync(join(certificates.directory, name), text);
  return join(certificates.directory, name);
}

const STANDARD = 'TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384';
const TRANSLATED = 'ECDHE-ECDSA-AES256-GCM-SHA384';
const UNLISTED = { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-SHA' };

describe.each(ON_OPENSSL)('the versions and ciphers of %s', name => {
  const OLD = { minVersion: 'TLSv1', maxVersion: 'TLSv1.1', ciphers: 'DEFAULT:@SECLEVEL=0' };
  const CHACHA = 'ECDHE-ECDSA-CHACHA20-POLY1305';

  it.each([
    [{ versionMin: 'TLSv1.3' }, { maxVersion: 'TLSv1.2' }, 'unsupported protocol'],
    [{ versionMax: 'TLSv1.2' }, {}, 'TLSv1.2 '],
    [{ versionMin: 'TLSv1.1', ciphers: OLD.ciphers }, OLD, 'TLSv1.1 '],
    [{ ciphers: OLD.ciphers }, OLD, 'unsupported protocol'],
    [{ ciphers: CHACHA }, { maxVersion: 'TLSv1.2' }, `TLSv1.2 ${CHACHA}`],
    [{ ciphers: CHACHA }, { maxVersion: 'TLSv1.2', ciphers: 'AESGCM' }, 'no shared cipher'],
    [{ ciphers: CHACHA }, {}, 'TLSv1.3 '],
    [{ ciphers: 'TLS_AES_128_GCM_SHA256' }, {}, 'TLSv1.3 TLS_AES_128_GCM_SHA256'],
    [{ ciphers: 'TLS_AES_128_GCM_SHA256' }, { maxVersion: 'TLSv1.2' }, 'TLSv1.2 '],
    [{ ciphers: STANDARD }, {}, 'TLSv1.3 '],
    [{ ciphers: STANDARD }, { maxVersion: 'TLSv1.2' }, `TLSv1.2 ${TRANSLATED}`],
    [{ ciphers: STANDARD }, UNLISTED, 'no shared cipher'],
    [{ ciphers: `TLS_AES_128_GCM_SHA256:${STANDARD}` }, UNLISTED, 'TLSv1.2 '],
    [{ ciphers: STANDARD, versionMax: 'TLSv1.2' }, UNLISTED, 'TLSv1.2 '],
    [
      { ciphers: `TLS_AES_128_GCM_SHA256:${STANDARD}:${CHACHA}` },
      { maxVersion: 'TLSv1.2', ciphers: TRANSLATED },
      `TLSv1.2 ${TRANSLATED}`,
    ],
  ] as const)('%j gives the client %j %j', async (protocol, tls, outcome) => {
    const { pair, refusal } = await open(name, { protocol });
    if (!outcome.startsWith('TLS')) return expect(await refusal({ tls })).toContain(outcome);
    const socket = (await pair({ tls })).client.socket as TLSSocket;
    expect(`${socket.getProtocol()} ${socket.getCipher().name}`).toContain(outcome);
  });

  it('must be known to OpenSSL', async () => {
    await expect(open(name, { protocol: { ciphers: 'NONE' } })).rejects.toThrow(
      'the ciphers "NONE" cannot be used',
    );
  });
});

describe('a list of ciphers', () => {
  it.each([
    [{ ciphers: `HIGH:!aNULL:TLS_AES_128_GCM_SHA256:${TRANSLATED}:@STRENGTH` }, undefined],
    [{ ciphers: STANDARD }, undefined],
    [{ ciphers: 'HIGH:ECDHE-ECDSA-NULL-SHA:@SECLEVEL=0' }, undefined],
    [{ ciphers: 'HIGH:ECDHE-ECDSA-NULL-SHA' }, /"ECDHE-ECDSA-NULL-SHA" .* append :@SECLEVEL=0/],
    [{ ciphers: 'HIGH:AES265-SHA' }, /"AES265-SHA" .* no such cipher/],
    [{ ciphers: 'TLS_AES_128_GCM_SHA256:TLS_AES_265' }, /"TLS_AES_265" .* no such cipher/],
    [{ ciphers: `TLS_AES_128_GCM_SHA256:!${STANDARD}` }, /cannot be excluded/],
    [{ ciphers: 'HIGH:PSK-AES128-GCM-SHA256' }, /set pskFile/],
    [{ ciphers: 'HIGH', versionMin: 'TLSv1.3' }, /lower tlsVersionMin/],
    [{ ciphers: 'TLS_AES_128_GCM_SHA256', versionMax: 'TLSv1.2' }, /raise tlsVersionMax/],
    [{ ciphers: `TLS_AES_128_GCM_SHA256:${STANDARD}` }, new RegExp(`restrict nothing.* as ${TRANSLATED}$`)],
  ] as const)('%j gets the warning %s', async (protocol, warning) => {
    const warnings: string[] = [];
    await open('tls handle', { protocol, onWarning: text => warnings.push(text) });
    expect(warnings).toEqual(warning === undefined ? [] : [expect.stringMatching(warning)]);
  });

  it.each([
    ['TLS_RSA_WITH_AES_128_CBC_SHA', 'AES128-SHA'],
    ['TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256', 'ECDHE-RSA-AES128-SHA256'],
    ['TLS_DHE_RSA_WITH_CHACHA20_POLY1305_SHA256', 'DHE-RSA-CHACHA20-POLY1305'],
    ['TLS_RSA_PSK_WITH_AES_256_CBC_SHA384', 'RSA-PSK-AES256-CBC-SHA384'],
    ['TLS_PSK_WITH_AES_128_CCM_8', 'PSK-AES128-CCM8'],
    ['TLS_RSA_WITH_ROT13', undefined],
  ])('may have %s for %s', (standard, name) => expect(openSslNameOf(standard)).toBe(name));

  it('serves CCM8 where only keys are used, but lowers the security level for no certificate', async () => {
    const protocol = { ciphers: 'PSK-AES128-CCM8:PSK-AES128-CBC-SHA256' };
    const pskFile = write('small', `lamp:${KEY}`);
    const { pair } = await open('tls net', { tls: { pskFile }, protocol });
    const pskCallback = () => ({ identity: 'lamp', psk: Buffer.from(KEY, 'hex') });
    const tls = {
      maxVersion: 'TLSv1.2',
      ciphers: 'PSK-AES128-CCM8:@SECLEVEL=0',
      pskCallback,
      checkServerIdentity() {},
    };
    expect((await pair({ tls })).server.socket.certificate?.commonName).toBe('lamp');
    expect(protocolOptions(protocol, { pskFile }).ciphers).toContain('@SECLEVEL=0');
    expect(protocolOptions(protocol, { ...files, pskFile }).ciphers).not.toContain('@SECLEVEL');
  });
});

describe('a file of pre-shared keys', () => {
  it("has mosquitto's format, and may have colons in identities", async () => {
    const keys = await readPskFile(write('good', '# devices\r\n\r\nlamp:00FF\r\n aa:bb:cc : abc \n'));
    expect([...keys]).toEqual([
      ['lamp', '00FF'],
      ['aa:bb:cc', '0abc'],
    ]);
  });

  it.each([
    ['lamp:00ff # kitchen', { lamp: '00ff' }],
    ['lamp:00ff # added at 10:30', { lamp: '00ff' }],
    ['lamp #2:00ff', { 'lamp #2': '00ff' }],
    ['aa:bb #2:00ff', { 'aa:bb #2': '00ff' }],
    ['"a lamp":01', { '"a lamp"': '01', 'a lamp': '01' }],
    ['"lamp":01\nlamp:02', { '"lamp"': '01', lamp: '02' }],
    ['ku\u0308che:01', { 'ku\u0308che': '01', 'k\u00fcche': '01' }],
  ])('reads comments, quotes and accents as a password file does (%j)', async (text, keys) =>
    expect(Object.fromEntries(await readPskFile(write('written', text)))).toEqual(keys),
  );

  it('warns of identities that are not UTF-8, and serves the others', async () => {
    const pskFile = write('latin', Buffer.from('lamp:01 # caf\xe9\nk\xfcche:02\nk\xf6che:03\n', 'latin1'));
    const warnings: string[] = [];
    await open('tls net', { tls: { pskFile }, onWarning: text => warnings.push(text) });
    expect(warnings).toEqual([expect.stringMatching(/line 2, the first of 2 .* save the file as UTF-8$/)]);
    expect([...(await readPskFile(pskFile)).keys()]).toEqual(['lamp']);
  });

  it.each([
    ['secret', 'has no identity before a colon'],
    ['b:secret', 'has a key that is not hexadecimal'],
    ['b:', 'has a key that is not hexadecimal'],
    ['a:00', 'repeats an identity'],
    [`${'b'.repeat(257)}:00`, 'has an identity of more than 256 bytes'],
    [`b:${'00'.repeat(513)}`, 'has a key of more than 512 bytes'],
  ])('is refused with a faulty line (%#)', async (line, fault) => {
    const file = write('bad', `a:01\n${line}\n`);
    await expect(readPskFile(file)).rejects.toMatchObject({ message: `tls: ${file} line 2 ${fault}` });
  });
});

const KEY = '00112233445566778899aabbccddeeff';
const OTHER_KEY = 'ff'.repeat(16);

describe.each([
  ['tls handle', 'TLSv1.2'],
  ['tls handle', 'TLSv1.3'],
  ['wss ws', 'TLSv1.2'],
  ['wss ws', 'TLSv1.3'],
])('pre-shared keys on %s with %s', (name, maxVersion) => {
  const pskFile = write('keys', `lamp:${KEY}\nlock:${OTHER_KEY}\n`);
  const as = (identity: string, key: string, more = {}) => ({
    tls: {
      maxVersion,
      ciphers: 'TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256:PSK-AES128-GCM-SHA256',
      pskCallback: () => ({ identity, psk: Buffer.from(key, 'hex') }),
      checkServerIdentity: () => undefined,
      ...more,
    },
  });

  it('name the client, and admit nobody else', async () => {
    const { pair, refusal } = await open(name, { tls: { pskFile } });
    expect((await pair(as('lamp', KEY))).server.socket.certificate?.commonName).toBe('lamp');
    expect(await refusal(as('lock', KEY))).toMatch(/^127.0.0.1: .* a wrong key for the identity "lock"$/);
    expect(await refusal(as('fan', KEY))).toMatch(/^127.0.0.1: .* does not have the identity "fan"$/);
    expect(await refusal({ tls: { maxVersion } })).toMatch(/the TLS handshake failed/);
  });

  it('stand in for a required certificate', async () => {
    const tls = { ...files, authorityFile: certificates.caFile, pskFile };
    const { pair, refusal } = await open(name, { tls, requestClientCertificate: 'required' });
    expect((await pair(as('lamp', KEY))).server.socket.certificate?.commonName).toBe('lamp');
    const { server } = await pair({ tls: { maxVersion, ...certificates.client } });
    expect(server.socket.certificate?.commonName).toBe('device-7');
    expect(await refusal({ tls: { maxVersion } })).toMatch(/certificate/);
  });

  it('give no name to a client whose handshake goes on with the certificate', async () => {
    const { pair } = await open(name, { tls: { ...files, pskFile } });
    const ciphers = 'TLS_AES_256_GCM_SHA384:ECDHE-ECDSA-AES128-GCM-SHA256';
    expect((await pair(as('lock', KEY, { ciphers }))).server.socket.certificate).toBeUndefined();
  });

  it('are checked at each connection, against the renewed file', async () => {
    const { listener, pair, refusal } = await open(name, { tls: { pskFile } });
    const { client, server } = await pair(as('lamp', KEY));
    const answered = once(client.socket, 'data');
    server.socket.write(Buffer.of(0xd0, 0));
    await answered;
    const session = (client.socket as TLSSocket).getSession();
    await expect(listener.renewTls!({ pskFile: write('renewed', 'lock\n') })).rejects.toThrow('line 1');
    await pair(as('lamp', KEY));
    await listener.renewTls!({ pskFile: write('renewed', `lock:${OTHER_KEY}`) });
    expect(await refusal(as('lamp', KEY, { session }))).toMatch(/does not have the identity "lamp"/);
    await pair(as('lock', OTHER_KEY));
  });

  it('are revoked when they are removed or replaced, but not by a file that is being written', async () => {
    const { pair, listener } = await open(name, { tls: { pskFile: write('revoked', `lamp:${KEY}\n`) } });
    const { certificate } = (await pair(as('lamp', KEY))).server.socket;
    const isRevokedBy = async (text: string) => {
      await listener.renewTls!({ pskFile: write('revoked', text) });
      return listener.isRevoked!(certificate!);
    };
    await expect(isRevokedBy(`lamp:${KEY.slice(0, 4)}`)).rejects.toThrow('in the middle of a line');
    expect(await isRevokedBy('')).toBe(false);
    expect(await isRevokedBy(`lock:${OTHER_KEY}\nlamp:${KEY.toUpperCase()}`)).toBe(false);
    expect(await isRevokedBy(`lamp:${OTHER_KEY}`)).toBe(true);
    expect(await isRevokedBy('# no keys')).toBe(true);
  });
});
