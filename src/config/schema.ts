import { z } from 'zod';
import { DEFAULT_EVENT_NAMES, EVENT_NAMES } from '../base/event-names.js';
import { DEFAULT_GRACE } from '../base/reconnect-grace.js';
import { TIMINGS } from '../base/timings.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../topic/topic.js';
import { archive } from './archive.js';
import { loginSources, rightsSources } from './auth-sources.js';
import { bridges } from './bridges.js';
import { devices } from './devices.js';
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

const countOrAuto = (meaning: string) =>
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
  .describe(
    'address to bind; auto is 0.0.0.0 when authentication is configured, and 127.0.0.1 otherwise. While a TLS listener is enabled, auto is also 127.0.0.1 for a plain listener of which you have set no key',
  );
const port = (initial: number) => whole(initial, 0, 65_535, 'port; 0 takes any free one');
const enabled = (initial: boolean) => live(flag(initial, 'open this listener'));

const stream = {
  backlog: whole(4096, 1, 65_535, 'maximum number of connections that wait in the kernel to be accepted'),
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
      'send keep-alive probes to all idle clients, so that firewalls do not drop their connections. By default, the broker probes only clients that have disabled the MQTT keep-alive. A client counts as idle after limits.idleProbeSeconds',
    ),
  ),
};

const identity = {
  certFile: file("PEM file with the listener's certificate chain"),
  keyFile: file('PEM file with the private key of certFile'),
  passphraseFile: file('file holding the passphrase of the private key'),
};

const clientIdentity = {
  caFile: file('PEM file with the certificate authorities (CAs) that sign client certificates'),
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
    ['auto', 'ws'],
    'auto',
    'WebSocket library; auto uses uWebSockets.js where possible, and "ws" always uses the ws package, which takes more CPU time',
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

const certificateLogin = z.enum(['fallback', 'always', 'never']);
const widerSubscriptions = z.enum(['refuse', 'filter']);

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
        .describe(
          'authentication sources of this listener. If you set this key, the listener ignores the authentication sources in the top-level section "auth"',
        ),
      certificateLogin: certificateLogin
        .optional()
        .describe('overrides auth.certificateLogin for this listener'),
      aclFile: file('ACL file of this listener; it replaces all authorization sources of the section "auth"'),
      rights: rightsSources
        .optional()
        .describe(
          'authorization sources of this listener. If you set this key, the listener ignores the authorization sources in the top-level section "auth"',
        ),
      widerSubscriptions: widerSubscriptions
        .optional()
        .describe('overrides auth.widerSubscriptions for this listener'),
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
    .describe(
      'whether the node joins a cluster; auto means true if one of the keys "seeds", "key", keyFile, "host", "port" or "advertise" is set in this section',
    ),
  env: z
    .string()
    .regex(/^[\w.-]{1,64}$/)
    .default('default')
    .describe('name of the cluster; a node with a different name cannot join'),
  host: address
    .default('127.0.0.1')
    .describe(
      'address to bind for UDP and TCP; any address other than loopback requires the cluster secret (cluster.keyFile or cluster.key)',
    ),
  port: whole(4800, 1, 65_535, 'port to listen on, for both UDP and TCP'),
  advertise: text
    .optional()
    .describe(
      'address at which the other nodes reach this node, as "host" or "host:port"; by default the node detects it',
    ),
  seeds: z
    .array(text)
    .max(256)
    .default([])
    .describe(
      'nodes to contact in order to join the cluster; each entry is "host:port", a DNS name (all its addresses are used), or an SRV name (beginning with "_")',
    ),
  bootstrapExpect: countOrAuto(
    'number of nodes that must find each other before they create a new cluster, so that an isolated node cannot create a second one. Only nodes that store data count. auto is a majority of the entries in cluster.seeds; if the only entry is a DNS name, the node then joins a cluster but creates none. A node that already has data ignores this key',
  ),
  keyFile: file(
    'file with the cluster secret, which all nodes share. The nodes use the secret to encrypt and authenticate their gossip (membership) packets. For a key rotation, put another secret on the second line, and the node accepts both. The node reads the file again when it changes',
  ),
  previousKeyFile: file('file with a second secret that is also accepted, for use during a key rotation'),
  key: secret(text)
    .optional()
    .describe('the cluster secret as text; prefer cluster.keyFile, or set this key through the environment'),
  previousKey: secret(text).optional().describe('a second secret that is also accepted, as text'),
  insecure: flag(
    false,
    'let anybody who can reach the port join the cluster; this is required to connect to other machines without a cluster secret',
  ),
  tls: z
    .strictObject({
      certFile: file(
        "PEM file with this node's certificate chain; if it is set, nodes connect to each other over TLS",
      ),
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
    'time between two probes of the failure detector; with a longer interval, failed nodes are detected later',
  ),
  probeTimeoutMs: whole(
    TIMINGS.probeTimeoutMs,
    20,
    30_000,
    'time that this node waits for another node to answer a probe of the failure detector. If no answer arrives, this node asks other nodes to probe the silent node',
  ),
  disconnectUnserved: flag(
    true,
    'disconnect QoS 1 and 2 clients that are affected by a network partition or a broken link between nodes, so that they can reconnect elsewhere. This applies to subscribers and publishers that this node cannot serve, and to subscribers that have missed messages',
  ),
  seedRetryMsMax: whole(
    30_000,
    100,
    600_000,
    'longest delay between two attempts to join through a seed node that does not answer',
  ),
});

const rpc = z.strictObject({
  host: address
    .default('auto')
    .describe(
      'address to bind; auto uses cluster.host; any address other than loopback requires TLS with rpc.tls.caFile',
    ),
  port: port(4801),
  groups: groupNames.describe(
    'labels for this node, which "shoalmq services" shows. With "shoalmq traffic", you can send a tenant\'s API requests to the nodes that carry a given label. Labels do not decide where data is stored; use storage.groups for that',
  ),
  tls: z
    .strictObject({
      certFile: file(
        'PEM file with the certificate chain of this node; if no key of "rpc.tls" is set, "cluster.tls" is used',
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
  mqtt: module(
    'serve MQTT clients; with false, this node opens no listener, and leaves the clients to the other nodes of the cluster',
  ),
  inbox: module(
    'store persistent sessions; with false, this node relies on other nodes of the cluster to store them',
  ),
  retain: module(
    'store retained messages; with false, this node relies on other nodes of the cluster to store them',
  ),
  api: module(
    'serve the administration port if admin.enabled is true; with false, this node never serves it',
  ),
});

/** Converts the declarations of limits.ts. */
function section<Keys extends Readonly<Record<string, Setting>>>(keys: Keys) {
  const schemaOf = (key: Setting): z.ZodType => {
    if ('min' in key && key.isOptional) return optionalWhole(key.min, key.max, key.meaning);
    if ('min' in key) return whole(key.initial as number, key.min, key.max, key.meaning);
    if (typeof key.initial === 'boolean') return flag(key.initial, key.meaning);
    return choice(key.choices as readonly string[], key.initial as string, key.meaning);
  };
  const shape = Object.entries(keys).map(([name, key]) => [
    name,
    withFacts({ isLive: !key.isFixed }, schemaOf(key)),
  ]);
  type Shape = {
    -readonly [Name in keyof Keys]: Keys[Name] extends { isOptional: true }
      ? z.ZodOptional<z.ZodNumber>
      : z.ZodDefault<z.ZodType<Keys[Name]['initial']>>;
  };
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
    .describe(
      'topic filters, such as "status/+", for the topics on which devices report whether they are online. Each matching topic must belong to a single device. Set this key if your devices change their client ids when they reconnect',
    ),
});

const events = z.strictObject({
  sys: flag(false, 'publish client events as JSON on $SYS/brokers/NODE/clients/ID/EVENT'),
  names: z
    .array(z.enum(EVENT_NAMES))
    .default([...DEFAULT_EVENT_NAMES])
    .describe(
      'client events to report, both on $SYS and to the webhook. If the list has neither delivered nor undelivered, deliveryTopics turns on both',
    ),
  deliveryTopics: z
    .array(
      text
        .max(1024)
        .refine(
          filter => parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind === 'plain',
          'must be a topic filter, such as devices/+/commands/#',
        ),
    )
    .max(64)
    .default([])
    .describe(
      'topic filters, such as "devices/+/commands/#", for whose messages at QoS 1 and 2 the events delivered and undelivered are reported, in all tenants',
    ),
  webhook: z
    .strictObject({
      url: secret(text)
        .regex(/^https?:\/\/\S+$/, 'begins with http:// or https://')
        .refine(url => URL.canParse(url))
        .optional()
        .describe('URL to which client events are posted, as JSON arrays'),
      token: secret(text)
        .regex(/^[!-~]+$/, 'has only visible ASCII characters')
        .optional()
        .describe('token that is sent with each request in the header "Authorization: Bearer"'),
      batchEventsMax: whole(500, 1, 10_000, 'maximum number of events in one request'),
      bufferBytesMax: whole(
        16 * MIB,
        KIB,
        GIB,
        'maximum total size of the events that wait to be sent; at the limit, the oldest are dropped',
      ),
      timeoutMs: whole(10_000, 100, 600_000, 'timeout of one request, after which the request is retried'),
    })
    .prefault({}),
});

export const configSchema = z.strictObject({
  node: z
    .strictObject({
      name: text.max(255).default('auto').describe('name of this node; auto uses the host name'),
      dataDir: path
        .default('./data')
        .describe('directory in which the node stores its data; it is created if it does not exist'),
      reconnectGraceMs: whole(
        DEFAULT_GRACE.reconnectGraceMs,
        DEFAULT_GRACE.reconnectGraceMs,
        3_600_000,
        'grace period in which the clients of a failed node can reconnect before the cluster publishes their last wills. Each time one client reconnects, the period starts again for the remaining clients',
      ),
      reconnectGraceMsMax: whole(
        DEFAULT_GRACE.reconnectGraceMsMax,
        0,
        3_600_000,
        'upper limit for the grace period of node.reconnectGraceMs, counted from the failure of the node. Until this limit, each client that reconnects restarts the grace period. With 0, the grace period never starts again',
      ),
      zone: z
        .string()
        .max(128)
        .default('')
        .describe(
          'availability zone of this node, or another failure domain such as a rack. If the cluster spans three or more zones, it places the voting replicas of its data in different zones',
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
          'memory limit of the node. When the node approaches this limit, it slows down publishers and refuses connections. With auto, the node uses the memory limit of the container in which it runs',
        ),
      internalBindings: z
        .boolean()
        .default(true)
        .describe('use the faster, undocumented interfaces of Node.js for sockets where they work'),
    })
    .prefault({}),
  threads: z
    .strictObject({
      cpus: countOrAuto(
        'number of CPUs for which the node plans its threads; auto uses as many as the CPU and memory limits of the process allow',
      ),
      mqtt: countOrAuto('number of mqtt threads, which serve the client connections'),
      apply: countOrAuto(
        'number of stores, which are the storage threads that hold the persistent sessions. With auto, the node starts one store for every four CPUs, up to eight stores',
      ),
      pin: z
        .union([z.enum(['auto', 'off']), z.array(z.number().int().min(0).max(4095)).min(1).max(1024)])
        .default('auto')
        .describe(
          'whether to pin threads to CPUs; auto pins them if there are enough CPUs, "off" never does, and a list names the CPU numbers to use',
        ),
    })
    .prefault({}),
  listeners: listeners.prefault({}),
  auth: live(
    z.strictObject({
      anonymous: z
        .boolean()
        .optional()
        .describe(
          'accept clients without a user name; this is required to serve other machines without authentication',
        ),
      requireLogins: flag(
        false,
        'require clients to authenticate, even if this file configures no authentication source. The node then checks clients against the authentication sources that you have stored in the cluster. If you have stored no sources, it checks them against the stored users. When you set this key, remove auth.anonymous, which would still admit clients without a user name',
      ),
      passwordFile: file('file with user names and password hashes, as written by "shoalmq passwd"'),
      certificateLogin: certificateLogin
        .optional()
        .describe(
          'whether the broker accepts the common name (CN) of a client certificate as the client\'s user name, without a password. With "always", the certificate is enough. With "never", the client also needs a password. With "fallback", the certificate is enough, but a client that sends a user name is checked against the password file instead, if there is one. A listener that has both certificates and a password file needs this key, unless its list "login" has the source "certificate". Other listeners behave as with "fallback" by default. An authenticator in auth.plugin ignores this key',
        ),
      aclFile: file(
        'access control list (ACL) file, which says who may publish and subscribe to which topics',
      ),
      widerSubscriptions: widerSubscriptions
        .default('refuse')
        .describe(
          'what happens if a subscription covers topics that the client may not read: "refuse" rejects the subscription, and "filter" accepts it but delivers only the allowed topics, as mosquitto does',
        ),
      deniedWills: z
        .enum(['refuse', 'drop'])
        .default('refuse')
        .describe(
          'what happens if a client may not publish to the topic of its last will: "refuse" rejects the client, and "drop" accepts the client without the will, as mosquitto does',
        ),
      plugin: file('JavaScript module with your own authenticator or authorizer'),
      login: loginSources
        .default([])
        .describe(
          'authentication sources, tried in order; the first one that knows the client accepts or refuses it (docs/authentication.md)',
        ),
      rights: rightsSources
        .default([])
        .describe(
          'authorization sources, tried in order; an action is denied if no source allows it (docs/authentication.md)',
        ),
      staleRecords: choice(
        ['auto', 'refuse', 'use'],
        'auto',
        'how a node treats new clients after it has lost its quorum. Such a node has only its own copy of the stored users, rules and bans, and that copy may be outdated. With auto, the node refuses new clients on listeners that use stored users or rules. With "refuse", it refuses all new clients. With "use", it checks new clients against its own copy',
      ),
    }),
  ).prefault({}),
  storage: z
    .strictObject({
      kind: choice(
        ['disk', 'memory'],
        'disk',
        'where data is kept; with "memory", sessions and retained messages are lost when the process ends, and the node cannot be part of a cluster',
      ),
      durability: choice(
        ['flush', 'async'],
        'flush',
        'when the broker acknowledges a stored message: with "flush", after fsync has written the message to disk; with "async", as soon as it is in the page cache',
      ),
      commitDelayMs: whole(
        2,
        0,
        50,
        'longest time for which the node delays a disk write, so that several writes can share one fsync (group commit). With 0, the node never delays a write',
      ),
      pages: choice(
        ['auto', 'small', 'large'],
        'auto',
        'page size of a data file that the node creates or compacts: "small" is 4 KiB, and "large" is 16 KiB. Large pages need fewer disk operations. With auto, a standalone node creates files with large pages if it has at least 1 GiB of free disk space. All other new files get small pages, and a compacted file keeps its page size',
      ),
      groups: groupNames.describe(
        'names of store groups. A store group has a storage thread of its own on every node, and holds the data of the tenants that you assign to it with "shoalmq traffic place". Use the same list on all nodes',
      ),
      keeps: groupNames.describe(
        'store groups (see storage.groups) whose data this node keeps on its disk. With an empty list, the node keeps the data of all groups. The name "default" stands for the tenants that you have not assigned to any group',
      ),
    })
    .prefault({}),
  devices: devices.prefault({}),
  metrics: z
    .strictObject({
      enabled: flag(true, 'serve /metrics, /healthz and /readyz'),
      host: address.default('127.0.0.1').describe('address to bind'),
      port: port(9464),
      tenantsMax: whole(
        100,
        0,
        100_000,
        'maximum number of tenants that get their own series in /metrics; all other tenants are summed in one series',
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
          'open the administration port, which serves the HTTP API, the dashboard and the commands. With auto, the port is open, with one exception: if storage.kind is "memory", the port stays closed until you set another key under "admin"',
        ),
      host: address
        .default('127.0.0.1')
        .describe('address to bind; for any address other than loopback, also set "admin.tls"'),
      allowedHosts: z
        .array(z.string().regex(/^[\w.-]+$/, 'is a name without a scheme or a port'))
        .max(256)
        .default([])
        .describe(
          'host names that are accepted in the Host header, in addition to localhost and IP addresses',
        ),
      port: z
        .union([z.literal('auto'), z.number().int().min(0).max(65_535)])
        .default('auto')
        .describe(
          'port to listen on. With auto, the node uses port 9465, or any free port if 9465 is in use. With 0, it always takes any free port',
        ),
      definitions: flag(
        true,
        'use the bridges, authentication sources and authorization sources that are stored in the cluster. With false, the node ignores these stored definitions, and uses only its own configuration',
      ),
      keysFile: file(
        'file with API keys, one "KEY:SECRET:ROLE[:TENANT]" per line; it is read again when it changes',
      ),
      oidc: live(oidc).prefault({}),
      tls: z
        .strictObject({
          certFile: file('PEM file with a certificate chain; if it is set, the port serves HTTPS'),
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
          "time after which the node checks the health of an idle external server. This applies to the servers for authentication, authorization, JWT keys and events. With 0, the node makes no periodic checks: it checks a server only at startup, after the server's settings have changed, and after a failure",
        ),
      ),
    })
    .prefault({}),
  backup: z
    .strictObject({
      ageSecondsMax: live(
        whole(0, 0, 31_536_000, 'age of the last backup above which "shoalmq status" warns; 0 never warns'),
      ),
    })
    .prefault({}),
  sys: z
    .strictObject({
      intervalSeconds: whole(
        10,
        0,
        3600,
        'interval at which the broker publishes its $SYS topics; 0 turns them off',
      ),
    })
    .prefault({}),
  wills: wills.prefault({}),
  bridges: live(bridges).prefault({}),
  queues: live(queues).prefault({}),
  archive: archive.prefault({}),
  events: live(events).prefault({}),
  shutdown: z
    .strictObject({
      timeoutMs: whole(
        10_000,
        100,
        600_000,
        'time allowed for a graceful shutdown, after which the process kills itself (exit code 137)',
      ),
      publishWills: z
        .union([z.literal('auto'), z.boolean()])
        .default('auto')
        .describe(
          "what happens to the last wills of a node's clients when you stop or drain the node. With auto, the broker publishes a will only if the client has not reconnected within a minute. With true, the broker publishes all wills at once. The value false works like auto, except that the broker drops the non-retained wills of clean sessions",
        ),
      serverReference: text
        .optional()
        .describe(
          'server to which MQTT 5 clients are referred when a shutdown, a drain or a rebalance disconnects them, as "host:port"; separate several servers with spaces',
        ),
    })
    .prefault({}),
  log: z
    .strictObject({
      level: live(
        choice(
          ['debug', 'info', 'warn', 'error', 'silent'],
          'info',
          'lowest severity that is written to the log',
        ),
      ),
      format: choice(
        ['auto', 'pretty', 'json'],
        'auto',
        'format of the log; auto uses "pretty" on a terminal, and "json" otherwise',
      ),
    })
    .prefault({}),
  limits: section(LIMITS),
  features: section(FEATURES),
});

/** The effective configuration: complete, valid and structured-cloneable. */
export type Config = z.infer<typeof configSchema>;
