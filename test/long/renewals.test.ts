/** Renews a listener's certificate in the two ways of docs/security.md. Neither certbot nor cert-manager runs. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { it, onTestFinished } from 'vitest';
import { Broker, useBrokers } from '../e2e/broker.js';
import { makeCertificates, removeCertificates } from '../e2e/certificates.js';
import { connect } from '../e2e/client/client.js';
import { eventually } from '../e2e/deadline.js';
import { blocks } from '../markdown.js';
import { lacksProgram } from '../requirements.js';

const brokers = useBrokers();

function runHook(issued: string, folder: string): void {
  const hook = blocks('docs/security.md')
    .find(block => block.includes('RENEWED_LINEAGE'))!
    .replace('/etc/shoalmq', folder)
    .replaceAll('-g shoalmq', `-g ${userInfo().gid}`);
  execFileSync('sh', ['-ec', hook], { env: { ...process.env, RENEWED_LINEAGE: issued } });
}

/** Kubernetes updates a mounted Secret by replacing the link to its folder. */
function replaceLink(issued: string, folder: string): void {
  symlinkSync(issued, join(folder, '..new'));
  renameSync(join(folder, '..new'), join(folder, '..data'));
}

it.skipIf(lacksProgram('sh', 'install')).each([
  ["the manual's hook for certbot", runHook, 'public.pem', 'public.key'],
  ['the update of a mounted Secret', replaceLink, '..data/fullchain.pem', '..data/privkey.pem'],
])('%s renews a certificate, and disconnects nobody', async (_, deploy, certFile, keyFile) => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-renewal-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  /** Returns the authority, which is a new one each time. */
  const renew = () => {
    const [certificates, issued] = [makeCertificates(), mkdtempSync(join(folder, 'issued-'))];
    copyFileSync(certificates.certFile, join(issued, 'fullchain.pem'));
    copyFileSync(certificates.keyFile, join(issued, 'privkey.pem'));
    removeCertificates(certificates);
    deploy(issued, folder);
    return certificates.ca;
  };
  const set = {
    'threads.mqtt': 1,
    'admin.port': 0,
    'listeners.tls.certFile': join(folder, certFile),
    'listeners.tls.keyFile': join(folder, keyFile),
  };
  const broker = new Broker({ transports: ['tls'], set });
  brokers.push(broker);
  broker.prepare = () => (broker.ca = renew());
  await broker.start();
  const early = await connect(broker, { transport: 'tls' });
  broker.ca = renew();
  await eventually(() => connect(broker, { transport: 'tls' }));
  await early.ping();
});
