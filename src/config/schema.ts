import { z } from 'zod';
import { DEFAULT_GRACE } from '../base/reconnect-grace.js';
import { TIMINGS } from '../base/timings.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../topic/topic.js';
import { loginSources, rightsSources } from './auth-sources.js';
import { bridges } from './bridges.js';
import { FEATURES, GIB, KIB, LIMITS, MIB, type Setting } from './limits.js';
import { oidc } from './oidc.js';
import { queues } from './queues.js';
import {
  address,
  choice,
  file,
  flag,
  live,
  optionalWhole,
  path,
  secret,
  text,
  whole,
  withFacts,
} from './values.js';

/**
 * Declares every configuration key with its type, default, meaning and `KeyFacts`. The `Config` type, the validation, the entries of
 * docs/configuration.md and `shoalmq config-keys` are all derived from it. A key's unit comes at the end of its name.
 * `config.ts` resolves `auto` values at load time, except under `threads`, which the node resolves for its machine.
 *
 * The schema holds only plain data, so that structured clone can pass a whole `Config` to a worker thread.
 */

const threadCount = (meaning: string) =>
  z
    .union([z.literal('auto'), z.number().int().min(1).max(256)])
    .default('auto')
    .describe(meaning);

const groupNames = z
  .array(z.string().regex(/^[a-z0-9_-]{1,32}$/))
  .max(16)
  .default([]);

const host = address
  .default('auto')
  .describe('address to bind; auto is 0.0.0.0 when authentication is configured, 127.0.0.1 otherwise');
const port = (initial: number) => whole(initial, 0, 65_535, 'port; 0 takes any free one');
const enabled = (initial: boolean) => live(flag(initial, 'open this listener'));

const stream = {
  backlog: whole(4096, 1, 65_535, 'connections that may wait in the kernel until they are accepted'),
  proxyProtocol: flag(false, 'every connection begins with a PROXY protocol header (v1 or v2)'),
};

const network = {
  ...stream,
  proxyCertificatesFrom: z
    .array(text)
    .max(256)
    .default([])
    .describe("addresses or ranges of proxies whose PROXY v2 header may name a client's certificate"),
  probeAllClients: live(
    flag(
      false,
      'also probe clients that have a keep-alive after limits.idleProbeSeconds, so that firewalls keep their connections',
    ),
  ),
};

const identity = {
  certFile: file("PEM file with the listener's certificate chain"),
  keyFile: file('PEM file with the private key of certFile'),
  passphraseFile: file('file holding the passphrase of the private key'),
};

const clientIdentity = {
  caFile: file('PEM file with the authorities that sign client certificates'),
  crlFile: file('PEM file with the revocation lists for client certificates'),
  clientCertificate: choice(['off', 'optional', 'required'], 'off', 'ask clients for a certificate'),
};

const tlsVersion = (meaning: string) =>
  z.enum(['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3']).optional().describe(meaning);

const tlsProtocol = {
  pskFile: file('pre-shared keys, as lines identity:hex'),
  pskHint: text
    .max(128)
    .optional()
    .describe('identity hint that the server sends to clients with pre-shared keys'),
  tlsVersionMin: tlsVersion('oldest version of TLS that is accepted; by default TLSv1.2'),
  tlsVersionMax: tlsVersion('newest version of TLS that is offered; by default TLSv1.3'),
  ciphers: text.optional().describe('OpenSSL cipher list, and TLS 1.3 suites'),
  tlsRecordBytes: optionalWhole(512, 16_384, 'largest TLS record; by default it adapts'),
};

const web = {
  library: choice(
    ['auto', 'ws'],
    'auto',
    'library for WebSockets; auto uses uWebSockets.js where it can; ws never loads it, and takes more CPU',
  ),
  path: z
    .string()
    .regex(/^(\/\S*|\*)$/, 'begins with /, or is * for any path')
    .default('/mqtt')
    .describe('path of the WebSocket endpoint; * serves every path'),
  onePacketPerMessage: flag(false, 'for clients that need one packet in each WebSocket message'),
  pingSeconds: whole(0, 0, 86_400, 'time between WebSocket pings to each client; 0 sends none'),
  trustForwardedFor: flag(false, 'take the client address from X-Forwarded-For (only behind your own proxy)'),
  trustedProxies: z
    .array(text)
    .max(256)
    .default([])
    .describe('addresses or ranges of proxies whose entries in X-Forwarded-For are trusted'),
  origins: z
    .array(text)
    .max(1000)
    .default([])
    .describe('Origin headers that are let in; an empty list lets all in'),
};

const certificateLogin = z.enum(['fallback', 'always', 'never']);
const widerSubscriptions = z.enum(['refuse', 'filter']);

const access = {
  connectionsMax: live(z.number().int().min(1).max(100_000_000))
    .optional()
    .describe('open connections of this listener'),
  tenant: live(text.max(255))
    .optional()
    .describe('the only tenant that this listener serves (docs/security.md)'),
  auth: live(
    z.strictObject({
      anonymous: z.boolean().optional().describe('the value of auth.anonymous for this listener'),
      passwordFile: file('password file of this listener; replaces all sources of logins in auth'),
      login: loginSources
        .optional()
        .describe('sources of logins of this listener; they replace all those in auth'),
      certificateLogin: certificateLogin
        .optional()
        .describe('the value of auth.certificateLogin for this listener'),
      aclFile: file('ACL file of this listener; replaces all sources of access rules in auth'),
      rights: rightsSources
        .optional()
        .describe('sources of access rules of this listener; they replace all those in auth'),
      widerSubscriptions: widerSubscriptions
        .optional()
        .describe('the value of auth.widerSubscriptions for this listener'),
    }),
  ).prefault({}),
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
    kind: z.literal(kind).describe('kind of a further listener; NAME is any name in lower case'),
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

const listeners = z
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

const cluster = z.strictObject({
  enabled: z
    .union([z.literal('auto'), z.boolean()])
    .default('auto')
    .describe('join a cluster; auto is true when seeds, key, keyFile, host, port or advertise is set'),
  env: z
    .string()
    .regex(/^[\w.-]{1,64}$/)
    .default('default')
    .describe('name of the cluster; hosts with another one are refused'),
  host: address
    .default('127.0.0.1')
    .describe('address to bind, UDP and TCP; anything but loopback needs a key'),
  port: whole(4800, 1, 65_535, 'port to listen on, for both UDP and TCP'),
  advertise: text
    .optional()
    .describe('host or host:port at which other hosts reach this one; detected if not set'),
  seeds: z
    .array(text)
    .max(256)
    .default([])
    .describe('hosts to join: host:port, a DNS name (all its addresses), or an SRV name (begins with _)'),
  keyFile: file(
    'file holding the secret that all hosts share, which seals every packet; a second line may hold another secret that is also accepted; reread when it changes',
  ),
  previousKeyFile: file('file of a second secret that is accepted, for a rotation'),
  key: secret(text)
    .optional()
    .describe("the cluster's secret as text; prefer cluster.keyFile, or the environment"),
  previousKey: secret(text).optional().describe('a second secret that is accepted, as text'),
  insecure: flag(
    false,
    'let anybody who reaches the port join; needed to serve other machines without a key',
  ),
  tls: z
    .strictObject({
      certFile: file("PEM file with this node's certificate chain; with it, nodes connect by TLS"),
      keyFile: file('PEM file with the private key of certFile'),
      caFile: file(
        "PEM file with the cluster's certificate authority; both sides must present a certificate that it signed",
      ),
    })
    .prefault({}),
  probeIntervalMs: whole(
    TIMINGS.probeIntervalMs,
    100,
    60_000,
    'time between two probes; a longer one finds dead hosts later',
  ),
  probeTimeoutMs: whole(
    TIMINGS.probeTimeoutMs,
    20,
    30_000,
    'time to wait for a direct answer before other hosts are asked to probe',
  ),
  disconnectUnserved: flag(
    true,
    'disconnect the QoS 1 and 2 subscribers that this node cannot serve, or that have missed messages, because it is or was cut off',
  ),
  seedRetryMsMax: whole(
    30_000,
    100,
    600_000,
    'longest pause between two attempts to join a seed that does not answer',
  ),
});

const rpc = z.strictObject({
  host: address
    .default('auto')
    .describe('address to bind; auto is cluster.host; anything but loopback needs rpc.tls with caFile'),
  port: port(4801),
  groups: groupNames.describe(
    'labels of this node that "shoalmq services" shows; "shoalmq traffic" can send the API requests of a tenant to them. They place no data (see storage.groups)',
  ),
  tls: z
    .strictObject({
      certFile: file(
        'PEM file with the certificate chain of this node; if no key of rpc.tls is set, cluster.tls is used',
      ),
      keyFile: file('PEM file with the private key of certFile'),
      caFile: file(
        "PEM file with the cluster's certificate authority; both sides must present a certificate that it signed",
      ),
    })
    .prefault({}),
});

const module = (meaning: string) => z.strictObject({ enabled: flag(true, meaning) }).prefault({});

/** The modules that a node runs. All are on by default, and a node in a cluster may leave some to other nodes. */
const services = z.strictObject({
  mqtt: module('serve MQTT clients; false: open no listener, in a cluster whose other nodes serve them'),
  inbox: module('keep persistent sessions; false: those of other nodes of the cluster are used'),
  retain: module('keep retained messages; false: those of other nodes of the cluster are used'),
  api: module('serve the administration port if admin.enabled is true; false: never serve it'),
});

/** Converts the declarations of limits.ts. */
function section<Keys extends Readonly<Record<string, Setting>>>(keys: Keys) {
  const schemaOf = (key: Setting): z.ZodType => {
    if ('min' in key) return whole(key.initial as number, key.min, key.max, key.meaning);
    if (typeof key.initial === 'boolean') return flag(key.initial, key.meaning);
    return choice(key.choices as readonly string[], key.initial as string, key.meaning);
  };
  const shape = Object.entries(keys).map(([name, key]) => [
    name,
    withFacts({ isLive: !key.isFixed }, schemaOf(key)),
  ]);
  type Shape = { -readonly [Name in keyof Keys]: z.ZodDefault<z.ZodType<Keys[Name]['initial']>> };
  return z.strictObject(Object.fromEntries(shape) as Shape).prefault({} as never);
}

const wills = z.strictObject({
  deviceTopics: z
    .array(
      text.refine(
        filter => parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind === 'plain',
        'must be a topic filter, such as devices/+/status',
      ),
    )
    .default([])
    .describe('filters of the status topics that each belong to one device, whatever its client id is'),
});

const EVENT_NAMES = [
  'connected',
  'disconnected',
  'subscribed',
  'unsubscribed',
  'session_ended',
  'dropped',
] as const;

const events = z.strictObject({
  sys: flag(false, 'publish the events of clients as JSON on $SYS/brokers/NODE/clients/ID/EVENT'),
  names: z
    .array(z.enum(EVENT_NAMES))
    .default([...EVENT_NAMES])
    .describe('the events to produce, for $SYS and for the webhook'),
  webhook: z
    .strictObject({
      url: secret(text)
        .regex(/^https?:\/\/\S+$/, 'begins with http:// or https://')
        .refine(url => URL.canParse(url))
        .optional()
        .describe('post the events of clients to this URL, as JSON arrays'),
      token: secret(text)
        .regex(/^[!-~]+$/, 'has only visible ASCII characters')
        .optional()
        .describe('sent with each request as "Authorization: Bearer"'),
      batchEventsMax: whole(500, 1, 10_000, 'events in one request'),
      bufferBytesMax: whole(
        16 * MIB,
        KIB,
        GIB,
        'bytes of events that may wait; beyond it the oldest are dropped',
      ),
      timeoutMs: whole(10_000, 100, 600_000, 'time for one request; then it is repeated'),
    })
    .prefault({}),
});

export const configSchema = z.strictObject({
  node: z
    .strictObject({
      name: text.max(255).default('auto').describe('name of this node; auto is the host name'),
      dataDir: path.default('./data').describe('directory of the databases; made if missing'),
      reconnectGraceMs: whole(
        DEFAULT_GRACE.reconnectGraceMs,
        DEFAULT_GRACE.reconnectGraceMs,
        3_600_000,
        'time for which the wills of a lost node wait for its clients; it begins again whenever one of them returns',
      ),
      reconnectGraceMsMax: whole(
        DEFAULT_GRACE.reconnectGraceMsMax,
        0,
        3_600_000,
        'time after the loss of a node from which returning clients no longer extend node.reconnectGraceMs; with 0 they never do',
      ),
      zone: z
        .string()
        .max(128)
        .default('')
        .describe(
          'failure domain of this node; with three zones or more, the voters of a range are in different ones',
        ),
      memoryBytesMax: z
        .union([
          z.enum(['auto', 'off']),
          z
            .number()
            .int()
            .min(2 ** 27)
            .max(2 ** 40),
        ])
        .default('auto')
        .describe(
          'memory near which the node slows down publishers and refuses connections; auto is the limit of its container',
        ),
      internalBindings: z
        .boolean()
        .default(true)
        .describe('use the faster, undocumented interfaces of Node.js for sockets where they work'),
    })
    .prefault({}),
  threads: z
    .strictObject({
      cpus: threadCount(
        'CPUs to plan for; auto is all that this process may use, within its limits of CPU and memory',
      ),
      mqtt: threadCount('threads that own connections'),
      match: threadCount('has no effect: a node has one match thread, and matching grows with threads.mqtt'),
      apply: threadCount(
        'stores, which share the sessions; auto is one for every four CPUs, eight at most. Each of storage.groups takes one of them, or adds one to auto',
      ),
      pin: z
        .union([z.enum(['auto', 'off']), z.array(z.number().int().min(0).max(4095)).min(1).max(1024)])
        .default('auto')
        .describe('bind threads to CPUs: auto where there are enough, off, or the CPU numbers to use'),
    })
    .prefault({}),
  listeners: listeners.prefault({}),
  auth: live(
    z.strictObject({
      anonymous: z
        .boolean()
        .optional()
        .describe('let clients in without a user name; needed to serve other machines without passwords'),
      requireLogins: flag(
        false,
        'requires a login even if this file names no source, so listeners may serve other machines. The node uses the stored chain, or the stored users if there is none. Remove auth.anonymous, which still admits clients without a user name',
      ),
      passwordFile: file('users and password hashes, written by "shoalmq passwd"'),
      certificateLogin: certificateLogin
        .default('fallback')
        .describe(
          'when a client certificate logs in its common name: unless the client sends a user name for the password file (fallback), always, or never, so that a password is needed as well; ignored by an authenticator in auth.plugin',
        ),
      aclFile: file('who may publish and subscribe where'),
      widerSubscriptions: widerSubscriptions
        .default('refuse')
        .describe(
          'if a filter covers topics that the client may not read: refuse the subscription, or deliver only the allowed topics, as mosquitto does',
        ),
      deniedWills: z
        .enum(['refuse', 'drop'])
        .default('refuse')
        .describe(
          'if a client may not publish its will: refuse the client, or admit it without the will, as mosquitto does',
        ),
      plugin: file('JavaScript module with an authenticator or authorizer of your own'),
      login: loginSources
        .default([])
        .describe(
          'sources of logins, tried in order; the first that knows the client decides (docs/logins.md)',
        ),
      rights: rightsSources
        .default([])
        .describe(
          'sources of access rules, tried in order; an action that none allows is denied (docs/logins.md)',
        ),
      staleRecords: choice(
        ['auto', 'refuse', 'use'],
        'auto',
        'on a cluster node that reaches no majority: refuse new clients where stored users or rules decide (auto), refuse all, or admit them by the last known records',
      ),
    }),
  ).prefault({}),
  storage: z
    .strictObject({
      kind: choice(
        ['disk', 'memory'],
        'disk',
        'where data is kept; with memory, which a cluster cannot use, sessions and retained messages end with the process',
      ),
      durability: choice(
        ['flush', 'async'],
        'flush',
        'acknowledge messages when they are on disk (flush) or in the page cache (async)',
      ),
      commitDelayMs: whole(
        2,
        0,
        50,
        'under a steady load of single stored messages, they wait this long to share a flush; 0 never waits',
      ),
      pages: choice(
        ['auto', 'small', 'large'],
        'auto',
        'the pages of a new or compacted data file: 4 KiB, or 16 KiB, which need fewer disk operations; auto takes large ones for a lone node with 1 GiB of free disk, and lets a compaction keep the size',
      ),
      groups: groupNames.describe(
        'groups of tenants that have stores of their own, each with a thread on every node; the same on all nodes, see "shoalmq traffic place"',
      ),
      keeps: groupNames.describe(
        'groups whose data this node has on its disk, "default" for tenants that are in none; empty: all',
      ),
    })
    .prefault({}),
  devices: z
    .strictObject({
      keepDays: whole(
        14,
        0,
        3_650,
        'how long the past connections of devices are kept, with their addresses; 0 keeps none, and deletes the file',
      ),
      bytesMax: optionalWhole(
        2 ** 18,
        2 ** 30,
        "memory for these records; by default 1/128 of the node's memory, and at most 64 MiB",
      ),
    })
    .prefault({}),
  metrics: z
    .strictObject({
      enabled: flag(true, 'serve /metrics, /healthz and /readyz'),
      host: address.default('127.0.0.1').describe('address to bind'),
      port: port(9464),
      tenantsMax: whole(
        100,
        0,
        100_000,
        'tenants with series of their own in /metrics; the others are summed',
      ),
    })
    .prefault({}),
  cluster: cluster.prefault({}),
  rpc: rpc.prefault({}),
  services: services.prefault({}),
  admin: z
    .strictObject({
      enabled: z
        .union([z.literal('auto'), z.boolean()])
        .default('auto')
        .describe(
          'serve the HTTP API, the dashboard and the commands; auto is true, but with storage.kind memory only if another admin key is set',
        ),
      host: address.default('127.0.0.1').describe('address to bind; beyond loopback, set admin.tls too'),
      allowedHosts: z
        .array(z.string().regex(/^[\w.-]+$/, 'is a name without a scheme or a port'))
        .max(256)
        .default([])
        .describe('names that the Host header may have, besides localhost and addresses'),
      port: z
        .union([z.literal('auto'), z.number().int().min(0).max(65_535)])
        .default('auto')
        .describe('port; 0 takes any free one; auto is 9465, or a free one if that is in use'),
      definitions: flag(
        true,
        'use the bridges and chains that are stored in the cluster; false allows only those of this configuration',
      ),
      keysFile: file('API keys, one KEY:SECRET:ROLE[:TENANT] per line; reread when it changes'),
      oidc: live(oidc).prefault({}),
      tls: z
        .strictObject({
          certFile: file('PEM file with a certificate chain; with it, the port speaks HTTPS'),
          keyFile: file('PEM file with the private key of certFile'),
        })
        .prefault({}),
    })
    .prefault({}),
  servers: z
    .strictObject({
      probeSeconds: live(
        whole(
          0,
          0,
          86_400,
          'time without a request after which a server of logins, rights, keys or events is probed; 0 probes only after a start, a change or a failure',
        ),
      ),
    })
    .prefault({}),
  backup: z
    .strictObject({
      ageSecondsMax: live(
        whole(0, 0, 31_536_000, 'age of the last backup above which the status warns; 0 never warns'),
      ),
    })
    .prefault({}),
  sys: z
    .strictObject({
      intervalSeconds: whole(10, 0, 3600, 'time between two rounds of $SYS topics; 0 for none'),
    })
    .prefault({}),
  wills: wills.prefault({}),
  bridges: live(bridges).prefault({}),
  queues: live(queues).prefault({}),
  events: events.prefault({}),
  shutdown: z
    .strictObject({
      timeoutMs: whole(
        10_000,
        100,
        600_000,
        'time for an orderly stop; then the process kills itself (exit code 137)',
      ),
      publishWills: z
        .union([z.literal('auto'), z.boolean()])
        .default('auto')
        .describe(
          'what a stop or a drain does with wills: auto gives their clients a minute to come back, true publishes them at once, and false is like auto but drops the unretained wills of clean sessions',
        ),
      serverReference: text
        .optional()
        .describe(
          'where MQTT 5 clients are told to go when a stop, a drain or a rebalance sends them away: host:port, or several separated by spaces',
        ),
    })
    .prefault({}),
  log: z
    .strictObject({
      level: live(choice(['debug', 'info', 'warn', 'error', 'silent'], 'info', 'least severe entry written')),
      format: choice(
        ['auto', 'pretty', 'json'],
        'auto',
        'form of the log; auto is pretty on a terminal, json elsewhere',
      ),
    })
    .prefault({}),
  limits: section(LIMITS),
  features: section(FEATURES),
});

/** The effective configuration: complete, valid and structured-cloneable. */
export type Config = z.infer<typeof configSchema>;
