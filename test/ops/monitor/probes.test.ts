import { tmpdir, totalmem } from 'node:os';
import { expect, it } from 'vitest';
import { defaultConfig } from '../../../src/config/config.js';
import { probeCertificates, probeDisk, probeMemory } from '../../../src/ops/monitor/probes.js';
import { makeCertificates, removeCertificates } from '../../e2e/certificates.js';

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

it('reads the disk and the memory in bytes', async () => {
  const [disk, memory] = [await probeDisk(tmpdir()), probeMemory(defaultConfig())];
  expect(disk!.freeBytes).toBeGreaterThan(2 ** 20);
  expect(disk!.freeBytes).toBeLessThanOrEqual(disk!.totalBytes);
  expect(await probeDisk('/no/such/directory')).toBeUndefined();
  expect(memory.usedBytes).toBeGreaterThan(2 ** 23);
  expect(memory.limitBytes).toBeGreaterThan(memory.usedBytes);
  expect(memory.limitBytes).toBeLessThanOrEqual(totalmem());
});
