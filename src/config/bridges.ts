import { z } from 'zod';
import { checkTopicName, isReserved, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../topic/topic.js';
import { splitShare } from './bridge-filter.js';
import { choice, file, flag, secret, text, whole, withFacts } from './values.js';

/** Declares the keys inside `bridges`. docs/bridges.md explains them. */

const optional = (meaning: string) => text.optional().describe(meaning);

const URL_FAULT =
  'must be mqtt://, mqtts://, ws:// or wss:// with a host; a user name and a password have keys of their own';

const url = text.refine(value => {
  if (!/^(mqtts?|wss?):\/\/[^/?#@]+([/?][^#]*)?$/.test(value) || !URL.canParse(value)) return false;
  const { protocol, pathname, search } = new URL(value);
  return protocol.startsWith('ws') || (pathname.length <= 1 && search === '');
}, URL_FAULT);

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
  url: withFacts(
    { isSecret: true, holds: 'items' },
    z.union([url.transform(one => [one]), z.array(url).min(1).max(16)], URL_FAULT),
  ).describe('the other broker: mqtt://, mqtts://, ws:// or wss://; NAME is any name in lower case'),
  topics: withFacts({ holds: 'items' }, z.array(topic).min(1).max(256)).describe(
    'filters with direction, QoS and prefixes (docs/bridges.md)',
  ),
  tenant: text.max(255).default('default').describe('tenant whose topics are bridged'),
  version: z
    .preprocess(String, z.enum(['5', '3.1.1']))
    .default('5')
    .describe('version of MQTT; by default 5'),
  clientId: optional('client id at the other broker; by default node.name or cluster.env, a dot and NAME'),
  username: optional('user name at the other broker'),
  password: secret(optional('password at the other broker')),
  passwordFile: file('file holding that password'),
  caFile: file("authorities of the other broker's certificate, PEM; by default those of Node.js"),
  caDir: file('folder with further authorities under hashed names, such as /etc/ssl/certs'),
  certFile: file('client certificate, PEM'),
  keyFile: file('private key, PEM'),
  passphraseFile: file('file holding the passphrase of the private key'),
  serverName: optional("name for SNI and for the check of the certificate; by default the url's host"),
  alpn: text.max(255).optional().describe('protocol name that TLS offers'),
  cleanStart: flag(false, 'keep no session at the other broker'),
  sessionExpirySeconds: whole(604_800, 1, 0xffff_ffff, 'expiry of that session (MQTT 5)'),
  keepAliveSeconds: whole(30, 1, 65_535, 'interval of pings'),
  bridgeFlag: flag(true, 'tell the other broker that this client is a bridge'),
  notifications: choice(
    ['off', 'local', 'both'],
    'off',
    'the brokers at which the bridge publishes 1 while it is connected, and otherwise 0',
  ),
  notificationTopic: text
    .refine(
      value => checkTopicName(value, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid' && !isReserved(value),
      'must be a topic without wildcards to which clients may publish',
    )
    .optional()
    .describe('topic of that state; by default $SYS/broker/connection/CLIENT_ID/state'),
  inflightMax: whole(100, 1, 65_535, 'unacknowledged messages in each direction'),
  queueWhileDisconnected: flag(true, 'keep outgoing messages while the other broker is away'),
  queueMessagesMax: whole(1_000_000, 1, 10_000_000, 'outgoing messages that may wait'),
  queueBytesMax: whole(2 ** 30, 1024, 2 ** 36, 'bytes of outgoing messages that may wait'),
  queueDropPolicy: choice(['newest', 'oldest'], 'newest', 'the message that a full queue drops'),
  packetBytesMax: whole(268_435_460, 128, 268_435_460, 'larger outgoing packets are dropped'),
  reconnectMinMs: whole(1_000, 10, 3_600_000, 'shortest wait before a reconnect'),
  reconnectMaxMs: whole(30_000, 10, 3_600_000, 'longest wait before a reconnect'),
});

const bridge = keys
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
    ({ url, caFile, caDir, certFile, serverName, alpn }) =>
      (caFile ?? caDir ?? certFile ?? serverName ?? alpn) === undefined ||
      [url].flat().every(one => /^(mqtts|wss):/.test(one)),
    'has keys for TLS, so its url must begin with mqtts:// or wss://',
  );

const BRIDGES_MAX = 64;

export const bridges = z.object({}).catchall(bridge);

/** Returns the faults of the bridges, each with its key. They show no value, because that may be a secret. */
export function bridgeFaults(all: object = {}): string[] {
  const { issues = [] } = bridges.safeParse(all).error ?? {};
  const faults = issues.map(({ path, message }) => {
    const isMissing = path.length === 2 && !(path[1]! in all[path[0] as never]);
    return `bridges.${path.join('.')}${isMissing ? ' is missing' : `: ${message}`}`;
  });
  return Object.keys(all).length > BRIDGES_MAX ? [`there are more than ${BRIDGES_MAX} bridges`] : faults;
}

export type BridgeSettings = z.infer<typeof bridge>;
export type BridgeTopic = z.infer<typeof topic>;
/** The settings of each bridge, by its name. */
export type Bridges = Readonly<Record<string, BridgeSettings>>;
