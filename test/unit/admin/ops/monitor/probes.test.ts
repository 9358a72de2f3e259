import { rmSync, writeFileSync } from 'node:fs';
import { tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { probeCertificates, probeDisk, probeMemory } from '../../../../../src/admin/ops/monitor/probes.js';
import { defaultConfig, loadConfig } from '../../../../../src/broker/config/config.js';
import { authoritiesWithoutList } from '../../../../../src/broker/transport/io/tls/tls-lifetimes.js';
import { fileVersion } from '../../../../../src/common/base/io/watched-file.js';
import {
  IS_AUTHORITY,
  IS_CLIENT,
  issue,
  makeCertificates,
  removeCertificates,
  revoke,
} from '../../../../support/e2e/certificates.js';

it('reads the lifetime of the certificates in use, and skips unreadable ones', async ({ onTestFinished }) => {
  const certificates = makeCertificates();
  onTestFinished(() => removeCertificates(certificates));
  const { certFile, keyFile } = certificates;
  const config = defaultConfig();
  Object.assign(config.listeners.tls, { enabled: true, certFile });
  Object.assign(config.listeners.wss, { enabled: false, certFile });
  Object.assign(config.admin.tls, { certFile: keyFile });
  const readings = await probeCertificates(config);
  expect(readings).toMatchObject([{ key: 'listeners.tls.certFile', file: certFile }]);
  expect((readings[0].validToMs - readings[0].validFromMs) / 86_400_000).toBeCloseTo(3);
});

it('reads chains, authorities and revocation lists, and reads them again when they change', async ({
  onTestFinished,
}) => {
  const certificates = makeCertificates();
  onTestFinished(() => removeCertificates(certificates));
  const { authority: root, directory, caFile } = certificates;
  const write = (name: string, ...parts: string[]) => {
    writeFileSync(join(directory, name), parts.join(''));
    return join(directory, name);
  };
  const issuer = issue('issuer', IS_AUTHORITY, root);
  const host = issue('host', IS_CLIENT, issuer).identity;
  const [ofRoot, ofIssuer] = [root.identity.cert, issuer.identity.cert];
  const longList = revoke(issuer, ...Array(400).fill(host));
  const config = defaultConfig();
  Object.assign(config.listeners.tls, {
    enabled: true,
    clientCertificate: 'required',
    certFile: write('chain', host.cert, ofIssuer),
    caFile: write(
      'authorities',
      ofRoot,
      ofIssuer,
      issue('issuer', IS_AUTHORITY, root, issuer.privateKey).identity.cert,
    ),
    crlFile: write('lists', longList),
  });
  Object.assign(config.cluster.tls, { caFile });
  Object.assign(config.bridges, { own: { caFile }, cloud: { caFile: write('bundle', ofRoot.repeat(10)) } });
  const read = async () =>
    (await probeCertificates(config)).map(({ key, part, name, validToMs }) =>
      [key, part, name, Math.round((validToMs - Date.now()) / 86_400_000)].join(' '),
    );
  expect(await read()).toEqual([
    'listeners.tls.certFile own CN=host 2',
    'listeners.tls.certFile authority CN=issuer 2',
    'listeners.tls.crlFile list  1',
    'listeners.tls.caFile authority CN=ca 2',
    'listeners.tls.caFile authority CN=issuer 2',
    'cluster.tls.caFile authority CN=ca 2',
    'bridges.own.caFile authority CN=ca 2',
  ]);
  write('lists', longList, revoke(root));
  expect((await read()).filter(line => line.includes(' list '))).toHaveLength(2);
  expect(authoritiesWithoutList(ofRoot + ofIssuer, longList)).toEqual(['CN=ca']);
  expect(authoritiesWithoutList(ofRoot + ofIssuer, longList + revoke(root))).toEqual([]);
});

it('watches both keys of an authority that has a new key under its old name', async ({ onTestFinished }) => {
  const certificates = makeCertificates();
  onTestFinished(() => removeCertificates(certificates));
  const { authority: old, caFile, directory } = certificates;
  const next = issue(old.name, IS_AUTHORITY);
  const [both, crlFile] = [old.identity.cert + next.identity.cert, join(directory, 'lists')];
  writeFileSync(caFile, both);
  writeFileSync(crlFile, revoke(old) + revoke(next) + revoke(next));
  const config = defaultConfig();
  Object.assign(config.listeners.tls, { enabled: true, clientCertificate: 'required', caFile, crlFile });
  const parts = (await probeCertificates(config)).map(({ part }) => part);
  expect(parts).toEqual(['list', 'list', 'authority', 'authority']);
  expect(authoritiesWithoutList(both, revoke(next))).toEqual(['CN=ca']);
  expect(authoritiesWithoutList(both, revoke(next) + revoke(old))).toEqual([]);
});

it('judges a watched certificate by the version that every thread serves', async ({ onTestFinished }) => {
  const certificates = makeCertificates();
  onTestFinished(() => removeCertificates(certificates));
  const { certFile: file } = certificates;
  const config = defaultConfig();
  Object.assign(config.listeners.tls, { enabled: true, certFile: file });
  const nameWith = async (...versions: string[]) => {
    const states = versions.map(version => ({ file, version, fault: undefined }));
    return (await probeCertificates(config, states))[0]?.name;
  };
  const install = (name: string) => {
    writeFileSync(file, issue(name, IS_CLIENT).identity.cert);
    return fileVersion(file);
  };
  const old = await install('old');
  expect(await nameWith(old)).toBe('CN=old');
  const renewed = await install('renewed');
  expect(await nameWith(old)).toBe('CN=old');
  expect(await nameWith(renewed, old)).toBe('CN=old');
  expect(await nameWith(renewed, renewed)).toBe('CN=renewed');
  rmSync(file);
  expect(await nameWith(renewed)).toBe('CN=renewed');
});

it('reads the disk and the memory in bytes', async () => {
  const [disk, memory] = [await probeDisk(tmpdir()), probeMemory(defaultConfig())];
  expect(disk!.freeBytes).toBeGreaterThan(2 ** 20);
  expect(disk!.freeBytes).toBeLessThanOrEqual(disk!.totalBytes);
  expect(await probeDisk('/no/such/directory')).toBeUndefined();
  expect(memory.usedBytes).toBeGreaterThan(2 ** 23);
  expect(memory.limitBytes).toBeGreaterThan(memory.usedBytes);
  expect(memory.limitBytes).toBeLessThanOrEqual(totalmem());
});

it('reads the lifetime of the certificates that are pasted into a bridge', async () => {
  const { cert } = issue('pasted', IS_AUTHORITY).identity;
  const config = loadConfig({
    env: {},
    set: ['bridges.a.url=mqtts://a.example', 'bridges.a.topics=[{filter: x}]', `bridges.a.caPem=${cert}`],
  });
  expect(await probeCertificates(config)).toMatchObject([{ key: 'bridges.a.caPem', part: 'authority' }]);
});
