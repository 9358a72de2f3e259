import { z } from 'zod';
import { WHEN_FULL } from '../../common/base/queue-limits.js';
import { PLAIN_ERRORS } from '../../common/base/schema-errors.js';
import { matchesWholeEdgeNodes } from '../../common/sparkplug/topics.js';
import { checkTopicName, isReserved, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../common/topic/topic.js';
import { splitShare } from './bridge-filter.js';
import { sinkKindOf, takesTlsKeys, URL_ERROR, urlError } from './bridge-urls.js';
import { shownKey } from './redaction.js';
import { choice, file, flag, optionalWhole, pem, secret, text, whole, withFacts } from './values.js';

/** Declares the keys inside `bridges`. docs/bridges.md and docs/sinks.md explain them. */

const optional = (meaning: string) => text.optional().describe(meaning);

const urls = z
  .union([text.transform(one => [one]), z.array(text).min(1).max(16)], URL_ERROR)
  .superRefine((all, context) => {
    for (const message of all.flatMap(one => urlError(one) ?? []))
      context.addIssue({ code: 'custom', message });
  });

const publishable = text.refine(
  value => checkTopicName(value, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid' && !isReserved(value),
  'must be a topic without wildcards to which clients may publish',
);

const headers = z
  .record(z.string(), z.union([z.string(), z.number().transform(String)]))
  .refine(
    all => Object.entries(all).every(([name, value]) => /^[\w-]+$/.test(name) && /^[\t -~]*$/.test(value)),
    'must map names of letters, digits and - to values in ASCII',
  );

const prefix = z
  .string()
  .max(4096)
  .refine(
    value => value === '' || checkTopicName(value, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid',
    'must be the beginning of a topic, without wildcards',
  )
  .default('');

const isFilter = (filter: string) => parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind === 'plain';

const topic = z
  .strictObject({
    filter: z.string().max(4096),
    direction: z.enum(['in', 'out', 'both']).default('out'),
    qos: whole(1, 0, 2),
    localPrefix: prefix,
    remotePrefix: prefix,
    retain: z.boolean().default(true),
  })
  .refine(
    ({ filter, localPrefix, remotePrefix }) =>
      [localPrefix, remotePrefix].every(prefix => isFilter(prefix + splitShare(filter)[1])),
    'needs a filter that is valid behind both prefixes; a prefix usually ends with /',
  )
  .refine(
    ({ filter, direction }) => direction === 'in' || splitShare(filter)[0] === '',
    'needs a filter that is not shared, unless its direction is in',
  )
  .refine(
    ({ filter, localPrefix, direction }) =>
      direction === 'out' || !isReserved(localPrefix + splitShare(filter)[1]),
    'needs a localPrefix, because nobody may publish to these $SYS topics',
  );

const keys = z.strictObject({
  url: withFacts({ isSecret: true, holds: 'items' }, urls).describe(
    'URL of the system that the bridge connects to. It begins with "mqtt(s)://", "ws(s)://", "kafka(s)://", "postgres://" or "http(s)://"; NAME is a lower-case name of your choice',
  ),
  topics: withFacts({ holds: 'items' }, z.array(topic).min(1).max(256)).describe(
    'topic filters to forward, each with its direction, QoS and prefixes (docs/bridges.md)',
  ),
  tenant: text
    .max(255)
    .refine(
      name => name !== '*',
      'must name one tenant; for a sink for all tenants, set allTenants to true instead',
    )
    .default('default')
    .describe('tenant whose topics are bridged'),
  allTenants: z
    .boolean()
    .optional()
    .describe('let a sink write the messages of all tenants, including later ones'),
  paused: z.boolean().optional().describe('collect outgoing messages, but do not connect to the target'),
  version: z
    .preprocess(String, z.enum(['5', '3.1.1']))
    .default('5')
    .describe('version of MQTT; by default 5'),
  clientId: optional(
    'client id that the bridge uses at the remote broker. By default the broker chooses one when the bridge first starts, and stores it (docs/bridges.md)',
  ),
  username: optional('user name at the target'),
  password: secret(optional('password at the target')),
  passwordFile: file('file holding the password at the target'),
  caFile: file(
    "PEM file with the certificate authorities (CAs) that verify the target's certificate; by default those built into Node.js",
  ),
  caDir: file('directory with additional CA certificates under hashed names, such as "/etc/ssl/certs"'),
  certFile: file("PEM file with the bridge's client certificate"),
  keyFile: file('PEM file with the private key of certFile'),
  passphraseFile: file('file holding the passphrase of the private key'),
  caPem: pem.optional().describe("CA certificates that verify the target's certificate, as PEM text"),
  certPem: secret(pem.optional()).describe('client certificate, as PEM text'),
  keyPem: secret(pem.optional()).describe('private key, as PEM text'),
  passphrase: secret(optional('passphrase of the private key')),
  serverName: optional(
    "host name that is sent in SNI and expected in the target's certificate; by default the host of the URL",
  ),
  alpn: text.max(255).optional().describe('protocol name to offer in the TLS handshake (ALPN)'),
  cleanStart: flag(
    false,
    'connect with a clean session, so that the remote broker keeps nothing between connections',
  ),
  sessionExpirySeconds: whole(
    0xffff_ffff,
    1,
    0xffff_ffff,
    'expiry interval of the session at the remote broker (MQTT 5); the default means that it never expires',
  ),
  keepAliveSeconds: whole(
    30,
    1,
    65_535,
    'interval between pings to a remote broker, or between health checks of an idle sink',
  ),
  bridgeFlag: flag(true, 'tell the remote broker that this client is a bridge'),
  notifications: choice(
    ['off', 'local', 'both'],
    'off',
    'where the bridge publishes its connection state (1 or 0): nowhere ("off"), at the local broker ("local"), or at the local and the remote broker ("both")',
  ),
  notificationTopic: publishable
    .optional()
    .describe('topic of the notifications; by default $SYS/broker/connection/CLIENT_ID/state'),
  inflightMax: whole(100, 1, 65_535, 'maximum number of unacknowledged messages in each direction'),
  queueWhileDisconnected: flag(true, 'queue outgoing messages while the target is unreachable'),
  queueMessagesMax: optionalWhole(
    1,
    10_000_000,
    "maximum number of outgoing messages in the bridge's queue. By default, the queue grows while the disk has room",
  ),
  queueBytesMax: optionalWhole(
    1024,
    2 ** 36,
    "maximum total size of the outgoing messages in the bridge's queue. By default, the queue grows while the disk has room",
  ),
  queueDropPolicy: choice(['newest', 'oldest'], 'newest', 'which message is dropped when the queue is full'),
  packetBytesMax: whole(
    268_435_460,
    128,
    268_435_460,
    'maximum size of an outgoing packet; larger messages become dead letters, or are dropped at QoS 0',
  ),
  reconnectMinMs: whole(1_000, 10, 3_600_000, 'shortest delay before the bridge reconnects'),
  reconnectMaxMs: whole(30_000, 10, 3_600_000, 'longest delay before the bridge reconnects'),
  durable: flag(
    true,
    'keep the queue of a sink on disk; with false, each node sends its own messages from memory',
  ),
  whenFull: choice(
    WHEN_FULL,
    'refuse',
    'what a bridge or sink does when its queue is full. With "refuse", it drops new messages. With "wait", publishers get no acknowledgement until there is room, and it drops no bad message whose dead letter has no room',
  ),
  storeQos0: flag(false, 'also store QoS 0 messages in the queue of the bridge or sink'),
  sparkplug: z
    .enum(['json', 'rows'])
    .optional()
    .describe(
      'decode Sparkplug B payloads in a sink: "json" writes them as JSON, and "rows" writes one PostgreSQL row per metric',
    ),
  sparkplugRebirth: z
    .boolean()
    .optional()
    .describe(
      "ask a Sparkplug edge node for a rebirth if the sink lacks the birth message with which to decode that node's data",
    ),
  deadLetterTopic: publishable
    .optional()
    .describe('topic on which the bridge or sink publishes its dead letters; by default $dead-letters/NAME'),
  batchMessagesMax: whole(4_000, 1, 65_535, 'maximum number of messages in one batch of a sink'),
  batchBytesMax: whole(
    900_000,
    1024,
    2 ** 26,
    'maximum size of one batch of a sink, counting 256 bytes of overhead per message',
  ),
  timeoutMs: whole(30_000, 100, 3_600_000, 'time that the target of a sink has to process one batch'),
  lingerMs: whole(0, 0, 3_600_000, 'time for which a sink may delay a message in order to fill a batch'),
  attemptsMax: whole(
    0,
    0,
    1_000,
    'number of attempts after which a message that the target of a sink keeps rejecting becomes a dead letter; 0 means no limit',
  ),
  kafkaKey: choice(
    ['topic', 'clientid'],
    'topic',
    'field that is used as the key of a Kafka record, and so determines its partition',
  ),
  saslMechanism: choice(
    ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'],
    'PLAIN',
    'SASL mechanism for authentication at Kafka, used if "username" is set',
  ),
  table: text
    .regex(/^[^.]+(\.[^.]+)?$/, 'must be TABLE or SCHEMA.TABLE')
    .default('mqtt_messages')
    .describe(
      'PostgreSQL table that the sink writes to, as "TABLE" or "SCHEMA.TABLE". With "sparkplug: rows", the default is "sparkplug_metrics"',
    ),
  statement: text
    .refine(sql => /\bbatch\b/i.test(sql), 'must read the messages from the relation batch')
    .optional()
    .describe(
      'SQL statement to run instead of the built-in INSERT; it reads the messages from a relation named "batch"',
    ),
  format: choice(
    ['json', 'ndjson', 'lines'],
    'json',
    'format of the HTTP request body; "lines" sends only the payloads, one per line',
  ),
  gzip: flag(false, 'compress the body of an HTTP request'),
  headers: withFacts({ isSecret: true, holds: 'items' }, headers)
    .optional()
    .describe('additional headers for HTTP requests'),
});

export const BRIDGE_KINDS = ['mqtt', 'postgres', 'kafka', 'http'] as const;
type Kind = (typeof BRIDGE_KINDS)[number];
type Keys = z.infer<typeof keys>;

const KIND_NAMES: Readonly<Record<Kind, string>> = {
  mqtt: 'an MQTT broker',
  kafka: 'Kafka',
  postgres: 'PostgreSQL',
  http: 'HTTP',
};
const SINK_KEYS = [
  'allTenants',
  'durable',
  'sparkplug',
  'sparkplugRebirth',
  'batchMessagesMax',
  'batchBytesMax',
  'timeoutMs',
  'lingerMs',
  'attemptsMax',
] as const;
/** The keys that apply only to some kinds of bridge. */
const OWN_KEYS: Readonly<Record<Kind, readonly (keyof Keys)[]>> = {
  mqtt: [
    'version',
    'clientId',
    'alpn',
    'cleanStart',
    'sessionExpirySeconds',
    'bridgeFlag',
    'notifications',
    'notificationTopic',
    'inflightMax',
    'packetBytesMax',
  ],
  kafka: [...SINK_KEYS, 'kafkaKey', 'saslMechanism'],
  postgres: [...SINK_KEYS, 'table', 'statement'],
  http: [...SINK_KEYS, 'format', 'gzip', 'headers'],
};

/** Returns whether a key has an effect on a kind of bridge. */
export function appliesTo(kind: Kind, key: string): boolean {
  const isOwnOf = (one: Kind) => OWN_KEYS[one].includes(key as keyof Keys);
  return isOwnOf(kind) || !BRIDGE_KINDS.some(isOwnOf);
}

const kindsOf = ({ url }: Pick<Keys, 'url'>): Kind[] => [url].flat().map(one => sinkKindOf(one) ?? 'mqtt');
const kindOf = (settings: Pick<Keys, 'url'>): Kind => kindsOf(settings)[0]!;
const decodes = (settings: Keys): boolean => settings.sparkplug !== undefined && kindOf(settings) !== 'mqtt';

export const bridgeSchema = keys
  .refine(
    ({ password, passwordFile }) => password === undefined || passwordFile === undefined,
    'takes only one of password and passwordFile',
  )
  .refine(
    ({ version, username, password, passwordFile }) =>
      version === '5' || username !== undefined || (password ?? passwordFile) === undefined,
    'needs a username for its password in MQTT 3.1.1',
  )
  .refine(
    ({ notifications, notificationTopic, clientId = '' }) =>
      notifications === 'off' || notificationTopic !== undefined || !/[+#]/.test(clientId),
    'needs a notificationTopic, because its clientId cannot be part of a topic',
  )
  .refine(
    ({ certFile, keyFile }) => (certFile === undefined) === (keyFile === undefined),
    'needs both certFile and keyFile, or neither',
  )
  .refine(
    ({ certPem, keyPem }) => (certPem === undefined) === (keyPem === undefined),
    'needs both certPem and keyPem, or neither',
  )
  .refine(
    ({ certFile, certPem, passphrase, passphraseFile }) =>
      !(certFile && certPem) && !(passphrase && passphraseFile),
    'takes its certificate and its passphrase either as text or from a file',
  )
  .refine(
    ({ url, caFile, caDir, caPem, certFile, certPem, serverName, alpn }) =>
      (caFile ?? caDir ?? caPem ?? certFile ?? certPem ?? serverName ?? alpn) === undefined ||
      [url].flat().every(takesTlsKeys),
    'has keys for TLS, so its url must begin with mqtts://, wss://, kafkas://, https:// or postgres://',
  )
  .refine(
    settings => new Set(kindsOf(settings)).size <= 1,
    'has urls of different kinds; give each target a bridge of its own',
  )
  .refine(
    settings =>
      kindOf(settings) === 'mqtt' ||
      settings.topics.every(
        one => one.direction === 'out' && one.retain && one.localPrefix + one.remotePrefix === '',
      ),
    'only sends, and keeps each topic as it is, so its topics take only filter and qos',
  )
  .refine(
    ({ allTenants, tenant }) => !allTenants || tenant === 'default',
    'takes only one of tenant and allTenants',
  )
  .refine(
    ({ allTenants, sparkplug }) => !allTenants || sparkplug === undefined,
    'can decode Sparkplug only for one tenant; remove allTenants or sparkplug',
  )
  .refine(({ durable, storeQos0 }) => durable || !storeQos0, 'cannot have storeQos0 without being durable')
  .refine(
    ({ sparkplug, sparkplugRebirth }) => sparkplug !== undefined || !sparkplugRebirth,
    'has sparkplugRebirth, so it must decode Sparkplug; set sparkplug',
  )
  .refine(
    settings => settings.sparkplug !== 'rows' || ['postgres', 'mqtt'].includes(kindOf(settings)),
    'writes rows only to PostgreSQL; set sparkplug: json',
  )
  .refine(
    settings => !decodes(settings) || (settings.storeQos0 && settings.topics.every(({ qos }) => qos > 0)),
    'must store every Sparkplug birth, which has QoS 0; set storeQos0: true, and give no topic qos: 0',
  )
  .refine(
    settings => !decodes(settings) || settings.topics.every(({ filter }) => matchesWholeEdgeNodes(filter)),
    'needs all messages of an edge node to resolve its aliases; use the filters spBv1.0/#, spBv1.0/GROUP/# or spBv1.0/GROUP/+/EDGE_NODE/#',
  )
  .refine(
    ({ whenFull, durable, queueWhileDisconnected, queueDropPolicy }) =>
      whenFull !== 'wait' || (durable && queueWhileDisconnected && queueDropPolicy === 'newest'),
    'has whenFull: wait, so durable, queueWhileDisconnected and queueDropPolicy must keep their defaults',
  )
  .refine(
    settings =>
      kindOf(settings) !== 'kafka' ||
      (settings.username === undefined) === ((settings.password ?? settings.passwordFile) === undefined),
    'needs both a username and a password for Kafka, or neither',
  )
  .refine(
    settings =>
      kindOf(settings) !== 'postgres' ||
      settings.username !== undefined ||
      [settings.url].flat().every(one => /\/\/[^:/]+[^/]*@/.test(one)),
    'needs a user, as in postgres://shoal@127.0.0.1:5432/iot',
  );

export const BRIDGES_MAX = 64;

export const bridges = z.object({}).catchall(bridgeSchema);

/** Returns the faults of the bridges, each with its key. They show no value, because that may be a secret. */
export function bridgeErrors(all: object = {}): string[] {
  const { data = {}, error } = bridges.safeParse(all, PLAIN_ERRORS);
  const errors = (error?.issues ?? []).map(issue => {
    const { path } = issue;
    const message =
      issue.code === 'unrecognized_keys'
        ? `has no key ${issue.keys.map(shownKey).join(', ')}`
        : issue.message;
    const isMissing = path.length === 2 && !(path[1]! in all[path[0] as never]);
    return `bridges.${path.map(step => shownKey(String(step))).join('.')}${isMissing ? ' is missing' : `: ${message}`}`;
  });
  for (const [name, settings] of Object.entries(data)) errors.push(...strayKeys(name, settings));
  return Object.keys(all).length > BRIDGES_MAX ? [`there are more than ${BRIDGES_MAX} bridges`] : errors;
}

/** Returns a fault for each key that is set, and has no effect on this kind of bridge. */
function strayKeys(name: string, settings: Keys): string[] {
  const kind = kindOf(settings);
  return [...new Set(Object.values(OWN_KEYS).flat())]
    .filter(key => !appliesTo(kind, key) && settings[key] !== keys.shape[key].parse(undefined))
    .map(key => `bridges.${name}.${key} does not apply to a bridge to ${KIND_NAMES[kind]}; remove it`);
}

export type BridgeSettings = z.infer<typeof bridgeSchema>;
export type BridgeTopic = z.infer<typeof topic>;
/** The settings of each bridge, by its name. */
export type Bridges = Readonly<Record<string, BridgeSettings>>;
