/** Declares the keys under `listeners` (schema.ts). */
import { z } from 'zod';
import { loginSources, rightsSources } from './auth-sources.js';
import { listenerOverrides } from './limit-schema.js';
import { address, choice, file, flag, live, optionalWhole, path, port, text, whole } from './values.js';

const host = address
  .default('auto')
  .describe(
    'address to bind; auto is 0.0.0.0 when authentication is configured, and 127.0.0.1 otherwise. While a TLS listener is enabled, auto is also 127.0.0.1 for a plain listener of which you have set no key',
  );
const enabled = (initial: boolean) => live(flag(initial, 'open this listener'));

const stream = {
  backlog: optionalWhole(
    1,
    65_535,
    'maximum number of connections that wait in the kernel to be accepted; by default 4,096, or 512 for each thread with uWebSockets.js',
  ),
  proxyProtocol: flag(false, 'expect a PROXY protocol header (v1 or v2) at the start of every connection'),
};

const network = {
  ...stream,
  proxyCertificatesFrom: z
    .array(text)
    .max(256)
    .default([])
    .describe(
      "addresses or address ranges of the proxies that are trusted to report a client's certificate in their PROXY v2 header",
    ),
  probeAllClients: live(
    flag(
      false,
      'send keep-alive probes to all idle clients, so that firewalls do not drop their connections. A client counts as idle after limits.idleProbeSeconds',
    ),
  ),
};

const identity = {
  certFile: file("PEM file with the listener's certificate chain"),
  keyFile: file('PEM file with the private key of certFile'),
  passphraseFile: file('file holding the passphrase of the private key'),
};

const clientIdentity = {
  caFile: file(
    'PEM file with the certificate authorities (CAs) that sign client certificates. They also complete the chain of a certFile that has only one certificate',
  ),
  crlFile: file('PEM file with the revocation lists for client certificates'),
  clientCertificate: choice(
    ['off', 'optional', 'required'],
    'off',
    'whether clients are asked for a certificate (mutual TLS)',
  ),
};

const tlsVersion = (meaning: string) =>
  z.enum(['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3']).optional().describe(meaning);

const tlsProtocol = {
  pskFile: file('file with pre-shared keys, one "identity:hex" per line'),
  pskHint: text
    .max(128)
    .optional()
    .describe('identity hint that the server sends to clients with pre-shared keys'),
  tlsVersionMin: tlsVersion('oldest version of TLS that is accepted; by default TLSv1.2'),
  tlsVersionMax: tlsVersion('newest version of TLS that is offered; by default TLSv1.3'),
  ciphers: text
    .optional()
    .describe('allowed ciphers, as an OpenSSL cipher list that may also name TLS 1.3 suites'),
  tlsRecordBytes: optionalWhole(
    512,
    16_384,
    'maximum size of a TLS record that the broker sends; by default the size adapts to the traffic',
  ),
};

const web = {
  library: choice(
    ['auto', 'ws', 'uWebSockets.js'],
    'auto',
    'WebSocket library; auto uses uWebSockets.js only without TLS, and "ws" always uses the ws package, which takes more CPU time and memory',
  ),
  path: z
    .string()
    .regex(/^(\/\S*|\*)$/, 'begins with /, or is * for any path')
    .default('/mqtt')
    .describe('path of the WebSocket endpoint; "*" serves every path'),
  onePacketPerMessage: flag(
    false,
    'send each MQTT packet in a WebSocket message of its own, for clients that require this',
  ),
  pingSeconds: whole(0, 0, 86_400, 'time between WebSocket pings to each client; 0 sends none'),
  trustForwardedFor: flag(false, 'take the client address from X-Forwarded-For (only behind your own proxy)'),
  trustedProxies: z
    .array(text)
    .max(256)
    .default([])
    .describe('addresses or address ranges of the proxies whose entries in X-Forwarded-For are trusted'),
  origins: z
    .array(text)
    .max(1000)
    .default([])
    .describe(
      'allowed values of the Origin header, or "*" for all. An empty list allows all origins, except that a listener on loopback that admits clients without credentials then serves only web pages of its own machine',
    ),
};

export const certificateLogin = z.enum(['fallback', 'always', 'never']);
export const widerSubscriptions = z.enum(['refuse', 'filter']);

const access = {
  connectionsMax: live(z.number().int().min(1).max(100_000_000))
    .optional()
    .describe('maximum number of open connections on this listener'),
  tenant: live(text.max(255))
    .optional()
    .describe('the only tenant that this listener serves (docs/security.md)'),
  auth: live(
    z.strictObject({
      anonymous: z.boolean().optional().describe('overrides auth.anonymous for this listener'),
      passwordFile: file(
        'password file of this listener; it replaces all authentication sources of the section "auth"',
      ),
      login: loginSources
        .optional()
        .describe('authentication sources of this listener; they replace those of the section "auth"'),
      certificateLogin: certificateLogin
        .optional()
        .describe('overrides auth.certificateLogin for this listener'),
      aclFile: file('ACL file of this listener; it replaces all authorization sources of the section "auth"'),
      rights: rightsSources
        .optional()
        .describe('authorization sources of this listener; they replace those of the section "auth"'),
      widerSubscriptions: widerSubscriptions
        .optional()
        .describe('overrides auth.widerSubscriptions for this listener'),
    }),
  ).prefault({}),
  ...listenerOverrides,
};

const socket = {
  socketFile: path.describe('path of the Unix socket'),
  socketMode: z
    .string()
    .regex(/^0?[0-7]{3}$/)
    .default('660')
    .describe('permissions of the socket file, in octal'),
};

const anyPort = z.number().int().min(0).max(65_535).describe('port; 0 takes any free one');
const secure = { ...identity, ...clientIdentity, ...tlsProtocol };

/** Each of the four standard listeners has the name of its kind, and a default port. */
const standard = <const Kind extends string, Shape extends z.ZodRawShape>(kind: Kind, shape: Shape) =>
  z.strictObject({ kind: z.literal(kind).default(kind as never), ...shape, ...access });
const named = <const Kind extends string, Shape extends z.ZodRawShape>(kind: Kind, shape: Shape) =>
  z.strictObject({
    kind: z
      .literal(kind)
      .describe('transport of an additional listener; NAME is a lower-case name of your choice'),
    enabled: enabled(true),
    ...shape,
    ...access,
  });

export const namedListener = z.discriminatedUnion('kind', [
  named('tcp', { host, port: anyPort, ...network }),
  named('tls', { host, port: anyPort, ...network, ...secure }),
  named('ws', { host, port: anyPort, ...network, ...web }),
  named('wss', { host, port: anyPort, ...network, ...web, ...secure }),
  named('unix', { ...socket, ...stream }),
]);

export const listeners = z
  .object({
    tcp: standard('tcp', { enabled: enabled(true), host, port: port(1883), ...network }).prefault({}),
    tls: standard('tls', { enabled: enabled(false), host, port: port(8883), ...network, ...secure }).prefault(
      {},
    ),
    ws: standard('ws', { enabled: enabled(true), host, port: port(8080), ...network, ...web }).prefault({}),
    wss: standard('wss', {
      enabled: enabled(false),
      host,
      port: port(8443),
      ...network,
      ...web,
      ...secure,
    }).prefault({}),
  })
  .catchall(namedListener);
