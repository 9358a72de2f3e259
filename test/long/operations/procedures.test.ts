/**
 * An operator follows the manual's procedures on equal disks that are more than half full, and one fault strikes in the
 * middle of each. The operator waits only for what the manual names: the exit of a command, and `/readyz`, with which
 * `launch` ends. Only the faults and the checks look at anything else. No acknowledged message may be lost.
 */
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import tls from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { type ClusterHost, LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { Ledger } from '../../support/long/procedures/ledger.js';
import { lacksRoot, Site, type SiteOptions, succeed } from '../../support/long/procedures/site.js';
import { lacksProgram } from '../../support/requirements.js';

const DISK_MIB = 80;
const BACKLOG_MIB = 42;
/** These disks cannot keep a log of this size. */
const MISSED_MIB = 20;
/** This outage is longer than a starting node waits for leaders. */
const OUTAGE_MS = 12_000;

async function filledSite(options: Partial<SiteOptions> = {}) {
  const site = new Site({ diskMib: DISK_MIB, ...options, set: { ...LARGE_QUEUES, ...options.set } });
  const hosts = await site.start();
  const ledger = await Ledger.open('backend', site);
  await ledger.fill(BACKLOG_MIB);
  ledger.startFlow();
  return { site, hosts, ledger };
}

function expectBacklogOn(site: Site, host: ClusterHost): void {
  expect(site.usedShareOf(host), `the disk of ${host.name}`).toBeGreaterThan(BACKLOG_MIB / DISK_MIB);
}

async function crash({ broker }: ClusterHost, outageMs = 0): Promise<void> {
  await broker.kill9();
  await sleep(outageMs);
  await broker.launch();
}

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-procedure-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

describe.skipIf(lacksRoot())("the manual's procedures", () => {
  it('replace all disks, although the sender of the first copy fails', async () => {
    const { site, hosts, ledger } = await filledSite();
    const sender = await site.leader();
    const [first, last] = hosts.filter(host => host !== sender) as [ClusterHost, ClusterHost];
    const refill = async (host: ClusterHost) => {
      await host.broker.launch();
      expectBacklogOn(site, host);
    };
    await site.loseDisk(first);
    await Promise.all([refill(first), site.untilPartlyFilled(first).then(() => crash(sender, OUTAGE_MS))]);
    for (const host of [sender, last]) {
      await site.loseDisk(host);
      await refill(host);
    }
    await ledger.expectAll();
  });

  it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
    'upgrade all nodes, although one stays away until it needs a copy',
    async () => {
      const { site, hosts, ledger } = await filledSite({ cli: commandOf(PREVIOUS_RELEASE) });
      const traffic = await Ledger.open('reader', site);
      for (const host of hosts) {
        await succeed(host, 'node', 'drain', '--notice', '0');
        await host.broker.stop();
        if (host === hosts[0]) await traffic.pass(MISSED_MIB);
        host.broker.cli = resolve('dist/cli.js');
        await host.broker.launch();
      }
      expect(hosts[0].broker.log()).toContain('deleted to make room for its copy');
      await hosts[1].broker.kill9();
      await ledger.expectAll();
    },
  );

  it('add a node and remove another, although the new one fails during its copy', async () => {
    const { site, hosts, ledger } = await filledSite();
    const [a, b, c] = hosts;
    const d = await site.add('d');
    await d.broker.start();
    const remove = async () => {
      await succeed(a, 'node', 'drain', 'c', '--for-good', '--notice', '0');
      expectBacklogOn(site, d);
      await c.broker.stop();
      await site.loseDisk(c);
    };
    await Promise.all([remove(), site.untilPartlyFilled(d).then(() => crash(d, OUTAGE_MS))]);
    await b.broker.kill9();
    await ledger.expectAll();
  });

  it('restore a backup onto equal disks, although the node that takes it fails', async () => {
    const { site, hosts, ledger } = await filledSite();
    const [a] = hosts;
    const file = join(temporaryFolder(), 'site.backup');
    await ledger.stopFlow();
    await succeed(a, 'backup', file);
    for (const host of hosts) await site.loseDisk(host);
    await Promise.all(hosts.map(({ broker }) => broker.launch()));
    const [{ code }] = await Promise.all([
      a.run('restore', file),
      site.untilPartlyFilled(a).then(() => crash(a)),
    ]);
    expect(code, 'the interrupted restore').toBe(1);
    await succeed(a, 'restore', file);
    await site.loseDisk(a);
    await ledger.expectAll();
  });

  it.skipIf(lacksProgram('openssl'))(
    'renew the certificate, although the first attempt leaves half a file',
    async () => {
      const cwd = temporaryFolder();
      const shell = (commands: string) => execFileSync('sh', ['-ec', commands], { cwd, stdio: 'pipe' });
      shell(AUTHORITY_AND_KEY);
      shell(renewalCommand());
      const [certFile, ca] = [join(cwd, 'host.pem'), readFileSync(join(cwd, 'ca.pem'), 'utf8')];
      const set = { 'listeners.tls.certFile': certFile, 'listeners.tls.keyFile': join(cwd, 'host.key') };
      const { hosts, ledger } = await filledSite({ set, transports: ['tcp', 'tls'] });
      const connectDevices = () =>
        Promise.all(
          hosts.map(({ broker: { host, ports } }) => connect({ host, ports, ca }, { transport: 'tls' })),
        );
      const devices = await connectDevices();

      writeFileSync(certFile, readFileSync(certFile).subarray(0, 300));
      for (const { broker } of hosts)
        await eventually(() => expect(broker.log()).toContain('a changed file cannot be used'));
      devices.push(...(await connectDevices()));

      shell(renewalCommand());
      const { serialNumber } = new X509Certificate(readFileSync(certFile));
      for (const host of hosts)
        await eventually(async () => expect(await serialOf(host, ca)).toBe(serialNumber));
      for (const device of [...devices, ...(await connectDevices())]) await device.ping();
      await ledger.expectAll();
    },
  );
});

const AUTHORITY_AND_KEY = `
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.pem -subj /CN=authority
  openssl ecparam -name prime256v1 -genkey -noout -out host.key`;

function renewalCommand(): string {
  const [, command] = /### A certificate for real devices.*?```sh\n(.*?)```/s.exec(
    readFileSync('docs/tutorial.md', 'utf8'),
  )!;
  return command!.replace(/IP:[\d.]+,DNS:[\d.]+/, 'IP:127.0.0.1,DNS:localhost');
}

/** Returns the serial number of the certificate that a node shows. */
async function serialOf({ broker }: ClusterHost, ca: string): Promise<string> {
  const socket = tls.connect({ host: broker.host, port: broker.ports.tls!, ca });
  await once(socket, 'secureConnect');
  const { serialNumber } = socket.getPeerCertificate();
  socket.destroy();
  return serialNumber;
}
