import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { runCli, useBroker } from '../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../support/e2e/certificates.js';
import { eventually } from '../support/e2e/deadline.js';

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-watched-'));
const [admin, next] = [makeCertificates(), makeCertificates()];
const [pskFile, aclFile, passwordFile] = ['keys', 'acl', 'passwords'].map(name => join(directory, name)) as [
  string,
  string,
  string,
];
afterAll(() => {
  rmSync(directory, { recursive: true });
  for (const certificates of [admin, next]) removeCertificates(certificates);
});

const broker = useBroker({
  transports: ['tcp', 'tls', 'wss'],
  logsErrors: true,
  set: {
    'listeners.tls.pskFile': pskFile,
    'listeners.tls.auth.aclFile': aclFile,
    'listeners.tls.auth.passwordFile': passwordFile,
    'listeners.tls.auth.certificateLogin': 'fallback',
    'admin.enabled': true,
    'admin.port': 0,
    'admin.tls.certFile': admin.certFile,
    'admin.tls.keyFile': admin.keyFile,
  },
});
broker.prepare = () => {
  for (const file of [pskFile, aclFile, passwordFile]) writeFileSync(file, '');
};

it('a changed file that cannot be used is an alarm until it is in force', { tags: 'long' }, async () => {
  const { certFile, keyFile } = broker.certificates;
  const isRaised = () => broker.metric('shoalmq_alarms', /name="files"/);
  const status = () => runCli(['status', ...broker.startArguments().slice(1)]);
  expect(await isRaised()).toBe(0);

  writeFileSync(aclFile, 'nonsense\n');
  rmSync(passwordFile);
  copyFileSync(next.certFile, certFile);
  await eventually(async () => expect(await isRaised()).toBe(1));
  await eventually(async () => {
    const { code, stdout } = await status();
    for (const part of [`${aclFile} line 1`, passwordFile, 'listeners.tls:', 'listeners.wss:'])
      expect(stdout).toContain(part);
    expect(code).toBe(0);
  });

  writeFileSync(aclFile, '');
  writeFileSync(passwordFile, '');
  copyFileSync(next.keyFile, keyFile);
  writeFileSync(pskFile, 'lamp:01\nlamp:02\n');
  copyFileSync(next.certFile, admin.certFile);
  await eventually(async () => {
    const { stdout } = await status();
    for (const part of [`${pskFile} line 2`, admin.certFile]) expect(stdout).toContain(part);
    for (const part of [aclFile, passwordFile, 'listeners.wss:']) expect(stdout).not.toContain(part);
  });

  writeFileSync(pskFile, 'lamp:01\n');
  copyFileSync(next.keyFile, admin.keyFile);
  await eventually(async () => expect(await isRaised()).toBe(0));
});
