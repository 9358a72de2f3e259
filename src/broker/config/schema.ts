import { z } from 'zod';
import { DEFAULT_EVENT_NAMES, EVENT_NAMES } from '../../common/base/event-names.js';
import { DEFAULT_GRACE } from '../../common/base/reconnect-grace.js';
import { archive } from './archive.js';
import { loginSources, rightsSources } from './auth-sources.js';
import { bridges } from './bridges.js';
import { cluster, groupNames, rpc, services } from './cluster-schema.js';
import { devices } from './devices.js';
import { features, limits } from './limit-schema.js';
import { GIB, KIB, MIB } from './limits.js';
import { certificateLogin, listeners, widerSubscriptions } from './listener-schema.js';
import { oidc } from './oidc.js';
import { queues } from './queues.js';
import {
  address,
  choice,
  countOrAuto,
  file,
  filter,
  flag,
  live,
  path,
  port,
  secret,
  text,
  whole,
} from './values.js';

/**
 * Declares every configuration key with its type, default, meaning and `KeyFacts`. The `Config` type, the validation, the entries of
 * docs/configuration.md and `shoalmq config-keys` are all derived from it. A key's unit comes at the end of its name.
 * `config.ts` resolves `auto` values at load time, except under `threads`, which the node resolves for its machine.
 *
 * The schema holds only plain data, so that structured clone can pass a whole `Config` to a worker thread.
 */

const wills = z.strictObject({
  deviceTopics: z
    .array(filter('devices/+/status'))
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
      'client events to report, both on $SYS and to the webhook. Setting events.deliveryTopics adds the events "delivered" and "undelivered", unless this list already names one of them',
    ),
  deliveryTopics: z
    .array(filter('devices/+/commands/#').max(1024))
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
        'grace period in which the clients of a failed node can reconnect before the cluster publishes their last wills. Each reconnect starts it again for the others',
      ),
      reconnectGraceMsMax: whole(
        DEFAULT_GRACE.reconnectGraceMsMax,
        0,
        3_600_000,
        'upper limit for the grace period of node.reconnectGraceMs, counted from the failure of the node. With 0, the grace period never starts again',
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
          'memory limit near which the node slows down publishers and refuses connections; auto is the limit of its container',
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
        'number of stores, the threads that hold the persistent sessions; auto is one for every four CPUs, up to eight',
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
        'require clients to authenticate, even if this file configures no authentication source. The node then uses the sources that are stored in the cluster, or else the stored users. Remove auth.anonymous, which would still admit clients without a user name',
      ),
      passwordFile: file('file with user names and password hashes, as written by "shoalmq passwd"'),
      certificateLogin: certificateLogin
        .optional()
        .describe(
          'whether a client logs in as the common name (CN) of its certificate, without a password. A listener with both certificates and a password file needs this key, unless its list "login" has the source "certificate"; others default to "fallback". An authenticator in auth.plugin ignores it (docs/security.md#tls)',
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
        'how a node treats new clients without a quorum, when its copy of the stored users, rules and bans may be outdated. auto refuses those that need stored users or rules, "refuse" refuses all, and "use" checks them against the copy',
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
        'names of store groups. Each has its own thread on every node, and holds the tenants that you assign to it with "shoalmq traffic place". Use the same list on all nodes',
      ),
      keeps: groupNames.describe(
        'store groups (see storage.groups) whose data this node keeps; an empty list means all. "default" stands for the tenants without a group',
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
      groupsMax: whole(
        200,
        0,
        100_000,
        'maximum number of shared groups that get their own series of shoalmq_lag_*; it applies separately to queues, sinks and bridges',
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
          'open the administration port, which serves the HTTP API, the dashboard and the commands. With auto, it stays closed only if storage.kind is "memory" and you set no other key under "admin"',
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
        'use the bridges, authentication sources and authorization sources that are stored in the cluster',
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
          'time after which the node checks the health of an idle server for authentication, authorization, JWT keys or events. With 0, it checks one only at startup, after a change of its settings, and after a failure',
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
          "what happens to the last wills of a node's clients when you stop or drain it. With auto, a will is published only if its client has not reconnected within a minute. true publishes all at once. false works like auto, but drops the non-retained wills of clean sessions",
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
  limits,
  features,
});

/** The effective configuration: complete, valid and structured-cloneable. */
export type Config = z.infer<typeof configSchema>;
