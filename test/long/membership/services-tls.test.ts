/** Nodes call each other with certificates of the cluster's own authority, and one node has those of another authority. */
import { join } from 'node:path';
import { connect } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ServicesReport } from '../../../src/admin/ops/members/services.js';
import type { Settings } from '../../support/e2e/broker.js';
import { type Certificates, makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { ClusterHost, expectWhole, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

let certificates: Certificates;
const all: ClusterHost[] = [];
let a: ClusterHost;
let b: ClusterHost;

function identity(section: 'cluster' | 'rpc', name: 'server' | 'stranger'): Settings {
  return {
    [`${section}.tls.certFile`]: join(certificates.directory, `${name}.pem`),
    [`${section}.tls.keyFile`]: join(certificates.directory, `${name}.key`),
    [`${section}.tls.caFile`]: certificates.caFile,
  };
}

async function started(
  name: string,
  seed: ClusterHost | undefined,
  set: Settings,
  probe = '/readyz',
): Promise<ClusterHost> {
  const host = await ClusterHost.make(name, seed, { ...identity('cluster', 'server'), ...set });
  all.push(host);
  host.broker.probe = probe;
  await host.broker.start();
  return host;
}

beforeAll(async () => {
  certificates = makeCertificates();
  a = await started('a', undefined, {});
  b = await started('b', a, {});
  await expectWhole([a, b]);
});
afterAll(() => removeCertificates(certificates));
stopAfterAll(() => all);

const services = (host: ClusterHost) => host.ask<ServicesReport>('GET', '/services');
const healths = async (host: ClusterHost) =>
  (await host.members()).members.map(({ name, health }) => [name, health]);

describe('nodes with certificates of one authority', () => {
  it('call each other', async () => {
    for (const host of [a, b])
      await eventually(async () => {
        expect(await healths(host)).toEqual([
          ['a', 0],
          ['b', 0],
        ]);
      });
    await eventually(async () => expect((await a.command('doctor')).code).toBe(0));
  });

  it('refuse a caller without a certificate', async () => {
    const { address } = (await services(a)).services[0]!.servers[0]!;
    const port = Number(address.slice(address.lastIndexOf(':') + 1));
    const socket = connect({ host: '127.0.0.1', port, rejectUnauthorized: false, ALPNProtocols: ['h2'] });
    const end = new Promise<string>(resolve => {
      socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
      socket.on('close', () => resolve('closed'));
    });
    // In TLS 1.3 the refusal arrives after the client has finished its handshake.
    socket.on('data', () => undefined);
    expect(await end).toBe('ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED');
    await eventually(async () =>
      expect(await a.broker.metric('shoalmq_rpc_refused_connections_total', /reason="tls"/)).toBe(1),
    );
  });
});

describe('a node with certificates of another authority', () => {
  it('is in the cluster, cannot be called, and the doctor says to look at rpc.tls', async () => {
    // The node cannot reach the ranges, so it may never become ready.
    const stranger = await started('stranger', a, identity('rpc', 'stranger'), '/healthz');
    await expectWhole([a, b, stranger]);
    await eventually(async () => {
      const found = await b.findings();
      expect(found).toContainEqual(
        expect.objectContaining({
          severity: 'wrong',
          what: expect.stringMatching(/^Gossip reaches stranger .* but its RPC port .* does not answer/),
          remedy: expect.stringContaining('compare rpc.tls on both hosts'),
        }),
      );
    });
    await eventually(async () =>
      expect(await healths(a)).toEqual([
        ['a', 0],
        ['b', 0],
        ['stranger', null],
      ]),
    );
    // The node cannot call the others either.
    await eventually(async () => {
      const seen = (await stranger.findings()).map(({ what }) => what);
      for (const { name } of [a, b])
        expect(seen).toContainEqual(expect.stringContaining(`Gossip reaches ${name} `));
    });
  });
});
