/** Renews a listener's certificate in the ways of the manual. Neither certbot nor cert-manager runs. */

import { execFileSync, spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import {
  copyFileSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { expect, it, onTestFinished } from 'vitest';
import { Broker, freePort, useBrokers } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { blocks } from '../../support/markdown.js';
import { findProgram, lacks, lacksProgram } from '../../support/requirements.js';

const brokers = useBrokers();

/** Stands in for systemd, and knows only the nginx of the test's folder. */
const SYSTEMCTL = `systemctl() {
  case "$*" in
    'is-active --quiet nginx') test -e nginx.pid ;;
    'reload nginx') kill -HUP "$(cat nginx.pid)" ;;
    *) exit 1 ;;
  esac
}
`;

function newFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-renewal-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

function expectServed(port: number, certFile: string): Promise<void> {
  return eventually(async () => {
    const socket = connectTls({ host: '127.0.0.1', port, rejectUnauthorized: false });
    await once(socket, 'secureConnect');
    const { fingerprint256 } = socket.getPeerCertificate();
    socket.destroy();
    expect(fingerprint256).toBe(new X509Certificate(readFileSync(certFile)).fingerprint256);
  });
}

function brokerWith(certFile: string, keyFile: string): Broker {
  const set = {
    'threads.mqtt': 1,
    'admin.port': 0,
    'listeners.tls.certFile': certFile,
    'listeners.tls.keyFile': keyFile,
  };
  brokers.push(new Broker({ transports: ['tls'], set }));
  return brokers.at(-1)!;
}

/** Returns the authority, which is a new one each time. */
function renew(deploy: typeof runHook, folder: string): string {
  const [certificates, issued] = [makeCertificates(), mkdtempSync(join(folder, 'issued-'))];
  copyFileSync(certificates.certFile, join(issued, 'fullchain.pem'));
  copyFileSync(certificates.keyFile, join(issued, 'privkey.pem'));
  removeCertificates(certificates);
  deploy(issued, folder);
  return certificates.ca;
}

function runHook(issued: string, folder: string): void {
  const hook = blocks('docs/security.md')
    .find(block => block.includes('RENEWED_LINEAGE'))!
    .replace('/etc/shoalmq', folder)
    .replaceAll('-g shoalmq', `-g ${userInfo().gid}`);
  execFileSync('sh', ['-ec', SYSTEMCTL + hook], { env: { ...process.env, RENEWED_LINEAGE: issued } });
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
  const folder = newFolder();
  const broker = brokerWith(join(folder, certFile), join(folder, keyFile));
  broker.prepare = () => (broker.ca = renew(deploy, folder));
  await broker.start();
  const early = await connect(broker, { transport: 'tls' });
  broker.ca = renew(deploy, folder);
  await eventually(() => connect(broker, { transport: 'tls' }));
  await early.ping();
});

it.skipIf(lacksProgram('sh', 'install', 'nginx'))(
  "the manual's hook renews the certificate of nginx too",
  async () => {
    const [folder, port] = [newFolder(), await freePort()];
    const server = `listen 127.0.0.1:${port} ssl; ssl_certificate public.pem; ssl_certificate_key public.key;`;
    writeFileSync(
      join(folder, 'nginx.conf'),
      `daemon off; pid nginx.pid; events {} http { access_log off; server { ${server} } }`,
    );
    renew(runHook, folder);
    const nginx = spawn(findProgram('nginx')!, ['-e', 'stderr', '-p', folder, '-c', 'nginx.conf'], {
      stdio: 'ignore',
    });
    onTestFinished(async () => void (nginx.kill() && (await once(nginx, 'exit'))));
    await expectServed(port, join(folder, 'public.pem'));
    renew(runHook, folder);
    await expectServed(port, join(folder, 'public.pem'));
  },
);

const lacksMbedTls =
  lacksProgram('cc', 'openssl') ||
  lacks(existsSync('/usr/include/mbedtls') ? undefined : 'install libmbedtls-dev to run it');

it.skipIf(lacksMbedTls)(
  "Mbed TLS accepts the first steps' certificate by address, also after renewals and the commands for a cluster",
  { tags: ['smoke'] },
  async () => {
    const folder = newFolder();
    const shell = (lines: string) => execFileSync('sh', ['-ec', lines], { cwd: folder, stdio: 'pipe' });
    const sources = join(import.meta.dirname, '../../support/long/small-tls');
    shell(`cc -o device "${sources}/device.c" "${sources}/mbedtls.c" -lmbedtls -lmbedx509 -lmbedcrypto`);
    const ofCard = blocks('docs/tutorial.md')
      .find(block => block.includes('ca.key'))!
      .replaceAll('192.168.1.20', '127.0.0.1');
    const ofCluster = blocks('docs/cluster.md').find(block => block.includes('openssl'))!;
    shell(`${ofCard}\ncp ca.pem firmware.pem`);
    const broker = brokerWith(join(folder, 'host.pem'), join(folder, 'host.key'));
    broker.prepare = () => (broker.ca = readFileSync(join(folder, 'ca.pem'), 'utf8'));
    await broker.start();
    const visit = (trusted: string) => shell(`TRUSTED=${trusted} ./device ${broker.ports.tls} 0 lamp - 0`);
    visit('firmware.pem');
    for (const renewal of [ofCard, ofCluster + ofCard]) {
      shell(`cp host.pem old.pem\n${renewal}\n! cmp host.pem old.pem`);
      await expectServed(broker.ports.tls!, join(folder, 'host.pem'));
      visit('firmware.pem');
    }
    shell(
      'openssl verify -x509_strict -purpose sslserver -verify_ip 127.0.0.1 -CAfile firmware.pem host.pem',
    );
    expect(() => visit('cluster-ca.pem')).toThrow('the handshake has failed');
  },
);
