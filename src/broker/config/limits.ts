/**
 * Declares the keys of `limits` and `features`. They are plain data, because the threads that check the settings of
 * tenants do not load zod. schema.ts makes them part of the configuration.
 */
import { strictLimitsOf } from '../../common/base/queue-limits.js';

export const KIB = 1024;
export const MIB = 1024 * KIB;
export const GIB = 1024 * MIB;
/** As a number of seconds, this means no limit. */
export const FOREVER_SECONDS = 0xffff_ffff;
/** The value of `inflightOutboundMax` while it is not set. It is above every value that can be set. */
export const INFLIGHT_AUTOMATIC = 65_536;

/** The values that a setting takes: a range of whole numbers, some words, true and false, or a list of topic filters. */
export type Domain =
  | { readonly min: number; readonly max: number }
  | { readonly choices: readonly (string | boolean)[] }
  | { readonly filtersMax: number };

export type SettingValue = number | string | boolean | readonly string[];

export type Setting = Domain & {
  readonly initial: SettingValue;
  readonly meaning: string;
  readonly isFixed?: true;
  readonly isOptional?: true;
};

const whole = (initial: number, min: number, max: number, meaning: string) => ({
  initial,
  min,
  max,
  meaning,
});
const oneOf = <const T>(choices: readonly T[], initial: T, meaning: string) => ({
  initial,
  choices,
  meaning,
});
const flag = (initial: boolean, meaning: string) => oneOf<boolean>([true, false], initial, meaning);
const filters = (meaning: string) => ({ initial: [] as readonly string[], filtersMax: 64, meaning });
/** The limit sizes memory or shapes stored data when a thread starts, so a reload does not change it. */
const fixed = <Key>(key: Key) => ({ ...key, isFixed: true as const });
/** The limit concerns one client after its login, so a tenant may have its own value. */
const perTenant = <Key>(key: Key) => ({ ...key, isPerTenant: true as const });
/** The limit has no default, and is absent from the configuration unless it is set. Threads then work with `initial`. */
const optional = <Key>(key: Key) => ({ ...key, isOptional: true as const });

export const LIMITS = {
  packetBytesMax: perTenant(whole(MIB, 128, 268_435_460, 'maximum size of an MQTT packet, sent or received')),
  connectBytesMax: whole(
    128 * KIB,
    128,
    268_435_460,
    'maximum size of a CONNECT packet, which the broker must read before it can authenticate the client',
  ),
  connectTimeoutMs: whole(
    20_000,
    100,
    600_000,
    'time that a client has to send a complete CONNECT after it has opened the connection',
  ),
  connectRatePerSecondMax: whole(
    20_000,
    1,
    1_000_000,
    'maximum number of new connections that the node accepts per second',
  ),
  connectionsMax: whole(
    1_000_000,
    1,
    100_000_000,
    'maximum number of open connections on the node; the node accepts fewer if its limit of open files is lower',
  ),
  keepAliveSecondsMax: perTenant(
    whole(
      65_535,
      1,
      65_535,
      'maximum keep-alive of MQTT 5 clients, which is sent to them as Server Keep Alive; MQTT 3 clients keep the value that they request',
    ),
  ),
  keepAliveSecondsDefault: perTenant(
    whole(0, 0, 65_535, 'keep-alive given to MQTT 5 clients that ask for none; 0 leaves it off'),
  ),
  idleProbeSeconds: whole(
    60,
    0,
    32_767,
    'idle time after which the broker sends a probe, such as a TCP keep-alive packet, to a client without an MQTT keep-alive, or to any whose listener sets probeAllClients. With 0, it sends none',
  ),
  clientIdBytesMax: perTenant(
    whole(
      1024,
      23,
      65_535,
      'maximum length of a client id; this limit also applies to MQTT 3.1 clients, although their specification allows only 23 characters',
    ),
  ),
  topicBytesMax: perTenant(fixed(whole(4096, 16, 65_535, 'maximum length of a topic name or filter'))),
  topicLevelsMax: perTenant(fixed(whole(32, 1, 1024, 'maximum number of levels in a topic name or filter'))),
  topicLevelBytesMax: perTenant(
    fixed(whole(1024, 16, 65_535, 'maximum length of one level of a topic name or filter')),
  ),
  subscriptionsPerSessionMax: perTenant(
    whole(10_000, 1, 1_000_000, 'maximum number of subscriptions per session'),
  ),
  filtersPerSubscribeMax: whole(
    1024,
    1,
    65_535,
    'maximum number of filters of one SUBSCRIBE or UNSUBSCRIBE that the broker processes in one step',
  ),
  inflightInboundMax: perTenant(
    whole(
      1024,
      1,
      65_535,
      'maximum number of unacknowledged QoS 1 and 2 messages from one client (Receive Maximum)',
    ),
  ),
  inflightOutboundMax: perTenant(
    optional(
      whole(
        INFLIGHT_AUTOMATIC,
        1,
        65_535,
        'maximum number of unacknowledged QoS 1 and 2 messages to one client. Without this limit it is 256, and grows up to 8,192 for a client that acknowledges that many within 50 ms',
      ),
    ),
  ),
  topicAliasMax: perTenant(
    whole(32, 0, 65_535, 'maximum number of topic aliases per connection and direction'),
  ),
  qosMax: perTenant(whole(2, 0, 2, 'highest QoS that the broker supports (Maximum QoS)')),
  sessionExpirySecondsMax: perTenant(
    optional(
      whole(
        FOREVER_SECONDS,
        0,
        FOREVER_SECONDS,
        'maximum time for which a session is kept after its client has disconnected. By default, that is as long as its client has asked, unless the node runs short of room',
      ),
    ),
  ),
  queueMessagesMax: perTenant(
    optional(
      whole(
        1000,
        1,
        10_000_000,
        'maximum number of messages in the queue of one session. Without this limit, a queue grows beyond its guaranteed size of 1,000 messages while the node has room',
      ),
    ),
  ),
  queueBytesMax: perTenant(
    optional(
      whole(
        16 * MIB,
        KIB,
        64 * GIB,
        'maximum total size of the messages in the queue of one session. Without this limit, a queue grows beyond its guaranteed size of 16 MiB while the node has room',
      ),
    ),
  ),
  queueDropPolicy: perTenant(
    oneOf(['newest', 'oldest'], 'newest', 'which message is dropped when a queue is full'),
  ),
  connectedQueuesBytesMax: whole(
    256 * MIB,
    0,
    64 * GIB,
    'memory that the queues of all connected sessions on the node share. With 0, the queues share no memory, and the queue of a clean session holds only its guaranteed size',
  ),
  backlogAwaySecondsMax: optional(
    whole(
      FOREVER_SECONDS,
      0,
      FOREVER_SECONDS,
      'time after a client disconnects during which the queue of its persistent session may grow on disk beyond its guaranteed size. Without this limit, the queue grows for as long as the disk has room. With 0, it does not grow',
    ),
  ),
  backlogWhileConnected: flag(
    true,
    'let the queue of a persistent session grow on disk beyond its guaranteed size while its client is connected',
  ),
  connectionBufferBytesMax: perTenant(
    whole(
      MIB,
      16 * KIB,
      GIB,
      'size of the output buffer of one connection. When the buffer is full, the node keeps further QoS 0 messages in extra memory, whose size is burstBytesMax. When that memory is full too, the node drops QoS 0 messages',
    ),
  ),
  burstBytesMax: whole(
    128 * MIB,
    0,
    64 * GIB,
    "extra memory for bursts of QoS 0 messages. When a subscriber's output buffer is full, the node keeps further QoS 0 messages in this memory for up to ten seconds. The default is half of connectedQueuesBytesMax. With 0, the node keeps no such messages",
  ),
  pendingPublishMax: whole(
    1024,
    1,
    1_000_000,
    'maximum number of messages from one publisher that the broker routes at the same time; at the limit, it stops reading from that publisher (backpressure)',
  ),
  pendingPublishBytesMax: whole(
    4 * MIB,
    KIB,
    4 * GIB,
    'maximum total size of the messages from one publisher that the broker routes at the same time; at the limit, it stops reading from that publisher (backpressure)',
  ),
  retainedMessagesMax: fixed(
    whole(10_000_000, 0, 1_000_000_000, 'maximum number of retained messages in the whole cluster'),
  ),
  retainedBytesMax: fixed(
    whole(4 * GIB, 0, 1024 * GIB, 'maximum total size of the retained messages in the whole cluster'),
  ),
  delayedMessagesMax: perTenant(
    optional(
      whole(
        Number.POSITIVE_INFINITY,
        0,
        100_000_000,
        'maximum number of delayed messages per tenant, in the whole cluster. Without this limit, they grow while the disk has room',
      ),
    ),
  ),
  delayedBytesMax: perTenant(
    optional(
      whole(
        Number.POSITIVE_INFINITY,
        0,
        64 * GIB,
        'maximum total size of the delayed messages per tenant, in the whole cluster. Without this limit, they grow while the disk has room',
      ),
    ),
  ),
  deadLetterBytesMax: optional(
    whole(
      Number.POSITIVE_INFINITY,
      0,
      64 * GIB,
      'maximum total size of the dead letters that one bridge, sink or job queue keeps; 0 keeps none. Without this limit, they grow while the disk has room',
    ),
  ),
  deadLetterSecondsMax: optional(
    whole(
      Number.POSITIVE_INFINITY,
      1,
      315_360_000,
      'age at which a dead letter is deleted. Without this limit, it is kept until you resend or delete it',
    ),
  ),
  willBytesMax: perTenant(whole(65_535, 0, 65_535, 'maximum payload size of a last will')),
  clientMessagesPerSecondMax: perTenant(
    whole(0, 0, 1_000_000_000, 'maximum number of messages per second from one client; 0 means no limit'),
  ),
  clientBytesPerSecondMax: perTenant(
    whole(
      0,
      0,
      64 * GIB,
      'maximum number of bytes of PUBLISH packets per second from one client; 0 means no limit',
    ),
  ),
  topicCacheEntriesMax: fixed(
    whole(
      65_536,
      16,
      16_777_216,
      'maximum number of entries in the topic cache of each mqtt thread, which remembers the subscribers of topics. Topics with the same subscribers share an entry',
    ),
  ),
  topicCacheBytesMax: fixed(whole(64 * MIB, MIB, 64 * GIB, 'memory for the topic cache of each mqtt thread')),
  sharedGroupMembersMax: fixed(
    whole(10_000, 1, 1_000_000, 'maximum number of members of one shared subscription'),
  ),
  authVerificationsMax: fixed(
    whole(2, 1, 64, 'maximum number of passwords that each mqtt thread verifies at the same time'),
  ),
  authQueueMax: fixed(
    whole(
      32_768,
      1,
      1_000_000,
      'maximum number of clients that wait for a password verification in each mqtt thread',
    ),
  ),
  authCacheEntriesMax: fixed(
    whole(16_384, 0, 1_000_000, 'maximum number of verified passwords that each mqtt thread caches'),
  ),
  authCacheSeconds: fixed(whole(60, 0, 3600, 'time for which a verified password is cached')),
};

/** A tenant may have its own value of each feature. */
export const FEATURES = {
  mqtt31: flag(true, 'serve MQTT 3.1'),
  mqtt311: flag(true, 'serve MQTT 3.1.1'),
  mqtt5: flag(true, 'serve MQTT 5'),
  retain: flag(true, 'accept retained messages'),
  wildcards: flag(true, 'accept the wildcards "+" and "#" in filters'),
  sharedSubscriptions: flag(true, 'accept shared subscriptions, which begin with $share or $oshare'),
  subscriptionIdentifiers: flag(true, 'accept subscription identifiers (MQTT 5)'),
  delayedMessages: flag(
    true,
    'publish a message that is sent to $delayed/SECONDS/TOPIC after that delay; with false, such a topic is an ordinary topic',
  ),
  copyPerSubscription: flag(
    true,
    'send a separate copy of a message for each matching subscription that has an identifier; with false, one copy carries all identifiers',
  ),
  queueQos0: flag(false, 'also queue QoS 0 messages for persistent sessions whose clients are offline'),
  takeoverByOtherUsers: flag(
    false,
    'let any client take over, resume or discard the session of another user by connecting with its client id. Set it only if the user names of your clients change regularly',
  ),
  sparkplugAware: flag(false, 'retain the latest Sparkplug births under $sparkplug/certificates/'),
  conflatedTopics: filters(
    'topic filters, such as "vehicles/+/position", on whose topics only the latest message matters. While a clean session is behind, a newer QoS 0 message on such a topic replaces its waiting one',
  ),
  deviceHistory: flag(
    true,
    'treat clients as devices: keep their connection history, and rank them in lists such as "clients list --gone". Set it to false on a listener for browsers',
  ),
};

/** These keys concern the messages of a whole tenant, whichever listener they have come through. */
const TENANT_WIDE = new Set([
  'limits.delayedMessagesMax',
  'limits.delayedBytesMax',
  'features.delayedMessages',
  'features.queueQos0',
  'features.sparkplugAware',
]);

/** Returns whether a listener may have its own value of a declared key. */
export function isPerListener(section: 'limits' | 'features', key: string): boolean {
  const isPerTenant = section === 'features' || 'isPerTenant' in LIMITS[key as keyof Declared];
  return isPerTenant && !TENANT_WIDE.has(`${section}.${key}`);
}

type Declared = typeof LIMITS;
type PerTenant = {
  [Key in keyof Declared]: Declared[Key] extends { isPerTenant: true } ? Key : never;
}[keyof Declared];
type Optional = {
  [Key in keyof Declared]: Declared[Key] extends { isOptional: true } ? Key : never;
}[keyof Declared];
/** The node sets these bounds of queues, but a tenant's own queue limits take their place. */
type OfQueues =
  | 'connectedQueuesBytesMax'
  | 'strictLimits'
  | 'burstBytesMax'
  | 'backlogAwaySecondsMax'
  | 'backlogWhileConnected'
  | 'deadLetterBytesMax';

type Values = { readonly [Key in keyof Declared]: Declared[Key]['initial'] };
/** The values of all limits, as the threads work with them. `strictLimits` is that of base/queue-limits.ts. */
export type Limits = Values & { readonly strictLimits: number };
/** The values of all limits, as the configuration has them. */
export type ConfiguredLimits = Omit<Values, Optional> & { readonly [Key in Optional]?: number | undefined };
/** The limits that are the same for all clients. Reading a tenant's limit here does not compile. */
export type NodeLimits = Omit<Limits, PerTenant>;
/** The limits in force for the clients of one tenant. Reading a limit of the node here does not compile. */
export type TenantLimits = Pick<Limits, PerTenant | OfQueues>;
/** The limits that a tenant may set. */
export type OwnLimits = Partial<Pick<Limits, PerTenant>>;
export type Features = { readonly [Key in keyof typeof FEATURES]: (typeof FEATURES)[Key]['initial'] };

/** Fills in the optional limits that are not set. */
export function limitsInForce(configured: ConfiguredLimits): Limits {
  const values = Object.entries(LIMITS).map(([key, { initial }]) => [
    key,
    configured[key as keyof Declared] ?? initial,
  ]);
  const { packetBytesMax, queueBytesMax } = configured;
  return {
    ...Object.fromEntries(values),
    queueBytesMax: queueBytesMax ?? Math.max(LIMITS.queueBytesMax.initial, queueBytesFor(packetBytesMax)),
    strictLimits: strictLimitsOf(configured),
  };
}

/** The most bytes that a queued message needs beyond its packet, for subscription identifiers and timestamps. */
const QUEUED_OVERHEAD_BYTES = 4096;

/** Returns the smallest `limits.queueBytesMax` with which a session can queue a message of any allowed size. */
export function queueBytesFor(packetBytesMax: number): number {
  return packetBytesMax + QUEUED_OVERHEAD_BYTES;
}
