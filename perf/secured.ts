import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { SignJWT } from 'jose';
import { storeQuotas } from './quotas.js';

/**
 * The settings of `--secured`: each client logs in with a token, an HTTP server decides on its rights, and its tenant
 * has all quotas.
 */
export interface Security {
  /** Assignments for `shoalmq start --set`. */
  readonly settings: readonly string[];
  /** The arguments with which the load generator logs in. */
  readonly loadArguments: readonly string[];
  close(): void;
}

/** Starts a server that allows every action. Its answers are cached for the default time. */
export async function openSecurity(directory: string): Promise<Security> {
  await storeQuotas(path.join(directory, 'data'), ['default']);
  const secret = randomBytes(32).toString('base64');
  const secretFile = path.join(directory, 'jwt.key');
  writeFileSync(secretFile, secret);
  const token = await new SignJWT({ sub: 'load' })
    .setProtectedHeader({ alg: 'HS256' })
    .setExpirationTime('1h')
    .sign(Buffer.from(secret));
  const server = createServer((request, response) =>
    request.resume().on('end', () => response.writeHead(204).end()),
  );
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/acl`;
  const body = Object.fromEntries(['username', 'topic', 'action'].map(name => [name, `\${${name}}`]));
  return {
    settings: [
      'listeners.tcp.host=127.0.0.1',
      'listeners.tls.host=127.0.0.1',
      'listeners.ws.host=127.0.0.1',
      `auth.login=${JSON.stringify([{ kind: 'jwt', secretFile }])}`,
      `auth.rights=${JSON.stringify([{ kind: 'http', url, body }])}`,
    ],
    loadArguments: ['--user', 'load', '--password', token],
    close: () => server.close().closeAllConnections(),
  };
}
