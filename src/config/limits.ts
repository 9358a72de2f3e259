/**
 * Declares the keys of `limits` and `features`. They are plain data, because the threads that check the settings of
 * tenants do not load zod. schema.ts makes them part of the configuration.
 */

export const KIB = 1024;
export const MIB = 1024 * KIB;
export const GIB = 1024 * MIB;
export const SESSION_EXPIRY_SECONDS_DEFAULT = 604_800;

/** The values that a setting takes: a range of whole numbers, some words, or true and false. */
export type Domain =
  | { readonly min: number; readonly max: number }
  | { readonly choices: readonly (string | boolean)[] };

export type Setting = Domain & {
  readonly initial: number | string | boolean;
  readonly meaning: string;
  readonly isFixed?: true;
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
/** The limit sizes memory or shapes stored data when a thread starts, so a reload does not change it. */
const fixed = <Key>(key: Key) => ({ ...key, isFixed: true as const });
/** The limit concerns one client after its login, so a tenant may have its own value. */
const perTenant = <Key>(key: Key) => ({ ...key, isPerTenant: true as const });

export const LIMITS = {
  packetBytesMax: perTenant(whole(MIB, 128, 268_435_460, 'largest MQTT packet, sent or received')),
  connectBytesMax: whole(
    128 * KIB,
    128,
    268_435_460,
    'largest CONNECT packet, which is read before the client is authenticated',
  ),
  connectTimeoutMs: whole(20_000, 100, 600_000, 'time allowed from the opened socket to a complete CONNECT'),
  connectRatePerSecondMax: whole(20_000, 1, 1_000_000, 'new connections that the node accepts in a second'),
  connectionsMax: whole(
    1_000_000,
    1,
    100_000_000,
    'open connections of the whole node; fewer where the limit of open files is lower',
  ),
  keepAliveSecondsMax: perTenant(
    whole(
      65_535,
      1,
      65_535,
      'longest keep-alive of MQTT 5 clients, sent to them as Server Keep Alive; MQTT 3 clients keep the one that they ask for',
    ),
  ),
  keepAliveSecondsDefault: perTenant(
    whole(0, 0, 65_535, 'keep-alive given to MQTT 5 clients that ask for none; 0 leaves it off'),
  ),
  idleProbeSeconds: whole(
    60,
    0,
    32_767,
    'silence after which a client is probed if it has no keep-alive, or its listener has probeAllClients; 0 never probes',
  ),
  clientIdBytesMax: perTenant(
    whole(1024, 23, 65_535, 'longest client identifier, also for MQTT 3.1, whose own limit is 23'),
  ),
  topicBytesMax: perTenant(fixed(whole(4096, 16, 65_535, 'longest topic name or filter'))),
  topicLevelsMax: perTenant(fixed(whole(32, 1, 1024, 'levels in a topic name or filter'))),
  topicLevelBytesMax: perTenant(fixed(whole(1024, 16, 65_535, 'longest level of a topic name or filter'))),
  subscriptionsPerSessionMax: perTenant(whole(10_000, 1, 1_000_000, 'subscriptions of one session')),
  filtersPerSubscribeMax: whole(
    1024,
    1,
    65_535,
    'filters of one SUBSCRIBE or UNSUBSCRIBE that are handled at once; the rest follows',
  ),
  inflightInboundMax: perTenant(
    whole(1024, 1, 65_535, 'unacknowledged QoS 1 and 2 from one client (Receive Maximum)'),
  ),
  inflightOutboundMax: perTenant(whole(256, 1, 65_535, 'unacknowledged QoS 1 and 2 to one client')),
  topicAliasMax: perTenant(whole(32, 0, 65_535, 'topic aliases per connection and direction')),
  qosMax: perTenant(whole(2, 0, 2, 'highest QoS served (Maximum QoS)')),
  sessionExpirySecondsMax: perTenant(
    whole(
      SESSION_EXPIRY_SECONDS_DEFAULT,
      0,
      0xffff_ffff,
      'longest time for which a session is kept without a connection',
    ),
  ),
  queueMessagesMax: perTenant(
    whole(
      1000,
      1,
      10_000_000,
      'messages queued for one session; while no limit of queues is set, backlogs may grow beyond it',
    ),
  ),
  queueBytesMax: perTenant(
    whole(
      16 * MIB,
      KIB,
      64 * GIB,
      'bytes queued for one session; the default grows to fit a packet of the largest size',
    ),
  ),
  queueDropPolicy: perTenant(
    oneOf(['newest', 'oldest'], 'newest', 'which message is dropped when a queue is full'),
  ),
  connectedQueuesBytesMax: whole(
    256 * MIB,
    0,
    64 * GIB,
    'bytes that all connected sessions of the node may queue together; 0 gives each queueMessagesMax and queueBytesMax instead, and is the default if one of these or queueDropPolicy is set',
  ),
  backlogAwaySecondsMax: whole(
    3600,
    0,
    0xffff_ffff,
    'absence during which the queue of a persistent session may grow within a share of the disk; by default 0 if queueMessagesMax, queueBytesMax or queueDropPolicy is set',
  ),
  backlogWhileConnected: flag(
    true,
    'let the queue of a connected persistent session grow within a share of the disk; by default false if queueMessagesMax, queueBytesMax or queueDropPolicy is set, or if connectedQueuesBytesMax is below its default',
  ),
  connectionBufferBytesMax: perTenant(
    whole(
      MIB,
      16 * KIB,
      GIB,
      'bytes waiting for a slow socket before QoS 0 needs burstBytesMax or is dropped',
    ),
  ),
  burstBytesMax: whole(
    128 * MIB,
    0,
    64 * GIB,
    'bytes of QoS 0 messages that the node keeps for up to ten seconds behind full buffers; by default half of connectedQueuesBytesMax, or 0 if connectionBufferBytesMax is set',
  ),
  pendingPublishMax: whole(1024, 1, 1_000_000, 'messages of one publisher being routed before reading stops'),
  pendingPublishBytesMax: whole(
    4 * MIB,
    KIB,
    4 * GIB,
    'bytes of one publisher being routed before reading stops',
  ),
  retainedMessagesMax: fixed(whole(10_000_000, 0, 1_000_000_000, 'retained messages in the whole cluster')),
  retainedBytesMax: fixed(whole(4 * GIB, 0, 1024 * GIB, 'bytes of retained messages in the whole cluster')),
  delayedMessagesMax: perTenant(
    whole(100_000, 0, 100_000_000, 'delayed messages of one tenant in the whole cluster'),
  ),
  delayedBytesMax: perTenant(
    whole(64 * MIB, 0, 64 * GIB, 'bytes of delayed messages of one tenant in the whole cluster'),
  ),
  deadLetterBytesMax: whole(
    256 * MIB,
    0,
    64 * GIB,
    'bytes of dead letters that one sink or queue keeps; 0 keeps none',
  ),
  deadLetterSecondsMax: whole(1_209_600, 1, 315_360_000, 'time for which a dead letter is kept'),
  willBytesMax: perTenant(whole(65_535, 0, 65_535, 'largest will payload')),
  clientMessagesPerSecondMax: perTenant(
    whole(
      0,
      0,
      1_000_000_000,
      'messages per second from one client before it is read more slowly; 0 for no limit',
    ),
  ),
  clientBytesPerSecondMax: perTenant(
    whole(
      0,
      0,
      64 * GIB,
      'bytes of PUBLISH packets per second from one client before it is read more slowly; 0 for no limit',
    ),
  ),
  topicCacheEntriesMax: fixed(
    whole(
      65_536,
      16,
      16_777_216,
      'combinations of receivers that each mqtt thread remembers; topics with the same receivers share one',
    ),
  ),
  topicCacheBytesMax: fixed(
    whole(64 * MIB, MIB, 64 * GIB, 'memory in which each mqtt thread remembers receivers'),
  ),
  sharedGroupMembersMax: fixed(whole(10_000, 1, 1_000_000, 'members of one shared subscription')),
  authVerificationsMax: fixed(whole(2, 1, 64, 'passwords that each mqtt thread verifies at the same time')),
  authQueueMax: fixed(
    whole(32_768, 1, 1_000_000, 'clients that may wait for a verification in each mqtt thread'),
  ),
  authCacheEntriesMax: fixed(
    whole(16_384, 0, 1_000_000, 'verified passwords that each mqtt thread remembers'),
  ),
  authCacheSeconds: fixed(whole(60, 0, 3600, 'how long a verified password is remembered')),
};

/** A tenant may have its own value of each feature. */
export const FEATURES = {
  mqtt31: flag(true, 'serve MQTT 3.1'),
  mqtt311: flag(true, 'serve MQTT 3.1.1'),
  mqtt5: flag(true, 'serve MQTT 5'),
  retain: flag(true, 'accept retained messages'),
  wildcards: flag(true, 'accept the wildcards + and # in filters'),
  sharedSubscriptions: flag(true, 'accept subscriptions with $share and $oshare'),
  subscriptionIdentifiers: flag(true, 'accept subscription identifiers (MQTT 5)'),
  delayedMessages: flag(true, '$delayed/SECONDS/TOPIC publishes later; false makes it an ordinary topic'),
  copyPerSubscription: flag(
    true,
    'overlapping subscriptions with identifiers each get a copy; false sends one with all identifiers',
  ),
  queueQos0: flag(
    false,
    'queue QoS 0 messages too for persistent sessions whose clients are away; a lone node from before 0.8.0 needs "shoalmq storage upgrade" first',
  ),
  sparkplugAware: flag(false, 'retain the latest Sparkplug births under $sparkplug/certificates/'),
};

type Declared = typeof LIMITS;
type PerTenant = {
  [Key in keyof Declared]: Declared[Key] extends { isPerTenant: true } ? Key : never;
}[keyof Declared];
/** The node sets these bounds of queues, but a tenant's own queue limits take their place. */
type OfQueues =
  | 'connectedQueuesBytesMax'
  | 'burstBytesMax'
  | 'backlogAwaySecondsMax'
  | 'backlogWhileConnected'
  | 'deadLetterBytesMax';

/** The values of all limits, as the configuration has them. */
export type Limits = { readonly [Key in keyof Declared]: Declared[Key]['initial'] };
/** The limits that are the same for all clients. Reading a tenant's limit here does not compile. */
export type NodeLimits = Omit<Limits, PerTenant>;
/** The limits in force for the clients of one tenant. Reading a limit of the node here does not compile. */
export type TenantLimits = Pick<Limits, PerTenant | OfQueues>;
/** The limits that a tenant may set. */
export type OwnLimits = Partial<Pick<Limits, PerTenant>>;
export type Features = { readonly [Key in keyof typeof FEATURES]: boolean };
