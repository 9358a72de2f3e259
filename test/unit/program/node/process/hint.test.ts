import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { listenerHint } from '../../../../../src/program/node/process/hint.js';
import { makeCertificates } from '../../../../support/e2e/certificates.js';

const { directory, caFile, certFile } = makeCertificates();
afterAll(() => rmSync(directory, { recursive: true }));

it.each([
  ['signed by an authority', certFile, '127.0.0.1', '-h 127.0.0.1 -p 8883 --cafile AUTHORITY'],
  ['for a name', certFile, '127.0.0.9', '-h localhost -p 8883 --cafile AUTHORITY'],
  ['signed by itself', caFile, '127.0.0.1', `-h 127.0.0.1 -p 8883 --cafile ${caFile}`],
  ['without a name', join(directory, 'client.pem'), '0.0.0.0', '-h localhost -p 8883 --cafile AUTHORITY'],
])('the line to try a listener fits a certificate %s', (_, file, host, words) => {
  const config = loadConfig({ set: [`listeners.tls.certFile=${file}`], env: {} });
  expect(listenerHint(config, 'tls', host, 8883)).toBe(`mosquitto_sub ${words} -t 'demo/#' -v`);
});
