/** Lets a real HAProxy end TLS, and name the client's certificate in its PROXY header. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { freePort, useBroker } from '../../support/e2e/broker.js';
import { attempt, type ConnectOptions, connackCode, connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const NOT_AUTHORIZED = 0x87;

describe.skipIf(lacksProgram('haproxy'))('behind HAProxy', () => {
  const set: Record<string, string | boolean> = { 'auth.anonymous': false };
  for (const name of ['tcp', 'ws']) {
    set[`listeners.${name}.proxyProtocol`] = true;
    set[`listeners.${name}.proxyCertificatesFrom`] = '127.0.0.1';
  }
  // The tls listener only makes the harness create certificates.
  const broker = useBroker({ transports: ['tcp', 'ws', 'tls'], set });
  broker.prepare = () => {
    const aclFile = join(broker.dataDir, 'acl');
    writeFileSync(aclFile, 'pattern readwrite state/%u\n');
    broker.changed = { 'auth.aclFile': aclFile };
  };
  const ports = { tls: 0, wss: 0, unlisted: 0 };
  let proxy: RunningCommand;

  beforeAll(async () => {
    const { directory, certFile, keyFile } = broker.certificates;
    writeFileSync(
      join(directory, 'proxy.pem'),
      readFileSync(certFile, 'utf8') + readFileSync(keyFile, 'utf8'),
    );
    let text = 'defaults\n  mode tcp\n  timeout connect 2m\n  timeout client 2m\n  timeout server 2m\n';
    for (const [name, port, source] of [
      ['tls', broker.ports.tcp, '127.0.0.1'],
      ['wss', broker.ports.ws, '127.0.0.1'],
      ['unlisted', broker.ports.tcp, '127.0.0.2'],
    ] as const) {
      ports[name] = await freePort();
      // The proxy lets a certificate pass that it cannot verify, so that the broker must look at the verdict.
      text += `listen ${name}
  bind 127.0.0.1:${ports[name]} ssl crt proxy.pem ca-file ca.pem verify optional ca-ignore-err all crt-ignore-err all
  server a 127.0.0.1:${port} source ${source} send-proxy-v2-ssl-cn\n`;
    }
    writeFileSync(join(directory, 'haproxy.cfg'), text);
    proxy = new RunningCommand(findProgram('haproxy')!, ['-db', '-f', 'haproxy.cfg'], directory);
    await eventually(() => codeAt(ports.unlisted, {}));
  });
  afterAll(() => proxy.kill());

  const targetAt = (port: number) => ({ host: broker.host, ca: broker.ca, ports: { tls: port, wss: port } });
  const codeAt = async (port: number, options: ConnectOptions) =>
    connackCode(await attempt(targetAt(port), { version: 5, transport: 'tls', ...options }));

  it.each(['tls', 'wss'] as const)("a client is the user in its certificate's name (%s)", async transport => {
    const client = await connect(targetAt(ports[transport]), {
      version: 5,
      transport,
      ...broker.certificates.client,
    });
    expect(await client.subscribe(['state/device-7', 'state/other'])).toEqual([0, NOT_AUTHORIZED]);
  });

  it.each(['tls', 'wss'] as const)(
    'a client without a verified certificate is refused (%s)',
    async transport => {
      expect(await codeAt(ports[transport], { transport })).toBe(NOT_AUTHORIZED);
      expect(await codeAt(ports[transport], { transport, ...broker.certificates.stranger })).toBe(
        NOT_AUTHORIZED,
      );
    },
  );

  it('the name from an unlisted address does not count', async () => {
    expect(await codeAt(ports.unlisted, broker.certificates.client)).toBe(NOT_AUTHORIZED);
  });
});
