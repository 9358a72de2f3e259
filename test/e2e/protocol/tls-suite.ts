import tls from 'node:tls';
import { expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, open } from '../../support/e2e/client/client.js';

const SECURE = ['tls', 'wss'] as const;

export function tlsSuite(broker: Broker): void {
  it.each(SECURE)('%s presents a certificate signed by the authority', async transport => {
    const client = await connect(broker, { transport });
    await client.ping();
    await expect(
      open({ host: broker.host, ports: broker.ports, ca: broker.certificates.stranger.cert }, { transport }),
    ).rejects.toThrow();
  });

  it.each(SECURE)('plain MQTT on the %s port disturbs nobody', async transport => {
    const port = broker.ports[transport]!;
    const plain = await open({ host: broker.host, ports: { tcp: port } }, { transport: 'tcp' });
    plain.sendConnect();
    await plain.ended();
    await (await connect(broker, { transport })).ping();
  });

  it('TLS 1.1 is refused', async () => {
    const outcome = await new Promise<string>(done => {
      const socket = tls.connect({
        host: broker.host,
        port: broker.ports.tls!,
        ca: broker.ca,
        maxVersion: 'TLSv1.1',
        minVersion: 'TLSv1',
        ciphers: 'ALL:@SECLEVEL=0',
        servername: 'localhost',
      });
      socket.once('secureConnect', () => done('connected'));
      socket.once('error', error => done(error.message));
    });
    expect(outcome).not.toBe('connected');
  });
}
