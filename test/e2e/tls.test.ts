/** TLS settings. protocol/tls-suite.ts covers listeners with the defaults. */
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { makeCertificates, protectKey, removeCertificates } from '../support/e2e/certificates.js';
import { connect, unique } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const SECURE = ['tls', 'wss'] as const;

const directory = mkdtempSync(join(tmpdir(), 'shoalmq-key-'));
afterAll(() => rmSync(directory, { recursive: true }));

for (const required of SECURE) {
  const optional = required === 'tls' ? 'wss' : 'tls';

  describe(`client certificates required on ${required} and optional on ${optional}`, () => {
    const passphraseFile = join(directory, required);
    const broker = useBroker({
      transports: ['tcp', ...SECURE],
      set: {
        [`listeners.${required}.clientCertificate`]: 'required',
        [`listeners.${optional}.clientCertificate`]: 'optional',
        'listeners.tls.passphraseFile': passphraseFile,
        'listeners.wss.passphraseFile': passphraseFile,
      },
    });
    broker.prepare = () => {
      writeFileSync(passphraseFile, 'two words\n');
      protectKey(broker.certificates, passphraseFile);
    };

    it.each(SECURE)('%s serves with a private key that a passphrase protects', async transport => {
      await (await connect(broker, { transport, ...broker.certificates.client })).ping();
    });

    it('required: a certificate from the authority is accepted', async () => {
      const client = await connect(broker, { transport: required, ...broker.certificates.client });
      const topic = unique('t');
      await client.subscribe(topic, { qos: 1 });
      await client.publish(topic, 'x', { qos: 1 });
      await client.receive({ payload: 'x' });
    });

    it('required: a client without a certificate is refused', async () => {
      await expect(connect(broker, { transport: required })).rejects.toThrow();
    });

    it('optional: a client without a certificate is accepted', async () => {
      await (await connect(broker, { transport: optional })).ping();
    });

    it.each(SECURE)('%s refuses a certificate from another authority', async transport => {
      await expect(connect(broker, { transport, ...broker.certificates.stranger })).rejects.toThrow();
    });

    it('certificates renewed on disk are shown to new clients, and connected clients stay', async () => {
      const { client: identity, keyFile, certFile } = broker.certificates;
      const early = await Promise.all(SECURE.map(transport => connect(broker, { transport, ...identity })));
      const next = makeCertificates();
      onTestFinished(() => removeCertificates(next));
      protectKey(next, passphraseFile);
      copyFileSync(next.keyFile, keyFile);
      copyFileSync(next.certFile, certFile);
      const target = { host: broker.host, ports: broker.ports, ca: next.ca };
      for (const transport of SECURE)
        await (await eventually(() => connect(target, { transport, ...identity }))).ping();
      for (const client of early) await client.ping();
      // A poll between the two copies finds a key that does not fit the certificate, and logs an error.
      broker.clearLog();
    });

    it(`${required} does not start with a wrong passphrase`, LONG, async () => {
      await broker.stop();
      const wrong = join(directory, 'wrong');
      writeFileSync(wrong, 'two words more\n');
      broker.changed = { [`listeners.${required}.passphraseFile`]: wrong };
      await expect(broker.launch()).rejects.toThrow(/SHOAL_TLS_CERTIFICATE/);
    });
  });
}
