import { assert } from './assert.js';

/**
 * Counting without messages. Each thread owns one {@link CounterBlock} over shared memory and is its only
 * writer; the main thread reads all blocks when somebody asks (Prometheus, $SYS). An increment is
 *
 *     block.values[PACKETS_RECEIVED + packetType] += 1;
 *
 * with numeric constants, so it costs one load and one store: labels are flattened into the index. A family's
 * constant is the index of its first value; what to add to it is the position of the label's value, or the
 * tables DROP, VIOLATION … where there is one.
 *
 * Values are float64: exact up to 2^53, and an aligned eight-byte store is never seen half done on the 64-bit
 * machines that Node runs on. A reader may see a histogram's bucket before its sum; nothing depends on more.
 *
 * To add a metric, append a line to the table below: indexes are internal to one build, so order is free.
 */

export type MetricType = 'counter' | 'gauge' | 'histogram';

export interface MetricFamily {
  readonly name: string;
  readonly help: string;
  readonly type: MetricType;
  /** Index of the first value. */
  readonly base: number;
  /** Number of values: the product of the label values; for a histogram buckets + 2 (sum, count). */
  readonly size: number;
  /** Labels, the last one varying fastest. Empty label values ('') are indexes that are never used. */
  readonly labels: readonly MetricLabel[];
  /** Upper bounds of a histogram's buckets, ascending; one more bucket holds what is larger. */
  readonly bounds: readonly number[];
}

export interface MetricLabel {
  readonly name: string;
  readonly values: readonly string[];
}

const families: MetricFamily[] = [];
let slots = 0;

function family(
  type: MetricType,
  name: string,
  help: string,
  labels: MetricLabel[],
  bounds: number[],
): number {
  const base = slots;
  const size =
    type === 'histogram'
      ? bounds.length + 3
      : labels.reduce((product, label) => product * label.values.length, 1);
  families.push({ name, help, type, base, size, labels, bounds });
  slots += size;
  return base;
}

const counter = (name: string, help: string, ...labels: MetricLabel[]) =>
  family('counter', `shoalmq_${name}`, help, labels, []);
const gauge = (name: string, help: string, ...labels: MetricLabel[]) =>
  family('gauge', `shoalmq_${name}`, help, labels, []);
/** Buckets at first, 2·first, 4·first …: a fixed cost whatever is observed. */
const histogram = (name: string, help: string, first: number, count: number) =>
  family(
    'histogram',
    `shoalmq_${name}`,
    help,
    [],
    Array.from({ length: count }, (_, index) => first * 2 ** index),
  );

/** Index by the packet type nibble of MQTT (1 CONNECT … 15 AUTH). */
const packet: MetricLabel = {
  name: 'type',
  values:
    ',connect,connack,publish,puback,pubrec,pubrel,pubcomp,subscribe,suback,unsubscribe,unsuback,pingreq,pingresp,disconnect,auth'.split(
      ',',
    ),
};
const qos: MetricLabel = { name: 'qos', values: ['0', '1', '2'] };
const version: MetricLabel = { name: 'version', values: ['3.1', '3.1.1', '5'] };

/** Order of the `transport` label. */
export const TRANSPORT_INDEX = { tcp: 0, tls: 1, ws: 2, wss: 3 } as const;
const transport: MetricLabel = { name: 'transport', values: Object.keys(TRANSPORT_INDEX) };

/** The reasons why a message does not reach a session, as offsets within {@link DROPS}. */
export const DROP = {
  QUEUE_FULL: 0,
  SLOW_CONSUMER: 1,
  EXPIRED: 2,
  TOO_LARGE: 3,
  NOT_AUTHORIZED: 4,
  NO_RECEIVER: 5,
  LIMIT: 6,
  SESSION_GONE: 7,
  STORE_UNAVAILABLE: 8,
  PAYLOAD_FORMAT: 9,
  READ_DENIED: 10,
  PLUGIN_REFUSED: 11,
  PLUGIN_FAILED: 12,
  DELAY_INVALID: 13,
  DELAY_UNSUPPORTED: 14,
  SUPERSEDED: 15,
  LINK_LOST: 16,
  PUBLISHER_WAITING: 17,
  RETAIN_OVERTAKEN: 18,
} as const;
export type Drop = (typeof DROP)[keyof typeof DROP];

/** The limits that `DROP.LIMIT` stands for, by their names in events and traces: the offsets within {@link LIMIT_DROPS}. */
export const LIMIT_DROP = {
  topic_limit: 0,
  retain_limit: 1,
  queue_quota: 2,
  rate_quota: 3,
  delayed_limit: 4,
} as const;

/** The reasons why the broker closes a connection, as offsets within {@link VIOLATIONS}. */
export const VIOLATION = {
  MALFORMED: 0,
  PROTOCOL_ERROR: 1,
  PACKET_TOO_LARGE: 2,
  TOPIC_INVALID: 3,
  TOPIC_ALIAS: 4,
  KEEP_ALIVE: 5,
  CONNECT_TIMEOUT: 6,
  UNSUPPORTED_VERSION: 7,
  QOS_NOT_SUPPORTED: 8,
  RETAIN_NOT_SUPPORTED: 9,
  QUOTA: 10,
  TRANSPORT: 11,
} as const;

/** How an authentication ended: the offsets within {@link AUTH_RESULTS}. */
export const AUTH_RESULT = { ACCEPTED: 0, REFUSED: 1, BUSY: 2, FAILED: 3 } as const;

/** The reasons why a client is refused before it has a session, as offsets within {@link CONNECT_REFUSALS}. */
export const CONNECT_REFUSAL = {
  LIMIT: 0,
  RATE: 1,
  AUTHENTICATION: 2,
  PROTOCOL: 3,
  UNAVAILABLE: 4,
  OTHER_USER: 5,
} as const;

const reasons = (table: Readonly<Record<string, number>>): MetricLabel => ({
  name: 'reason',
  values: Object.keys(table).map(name => name.toLowerCase()),
});

// -- Connections and sessions ------------------------------------------------------------------------------
export const CONNECTIONS = gauge('connections', 'Open MQTT connections.', transport);
export const CONNECTIONS_MAX = gauge(
  'connections_max',
  'Connections that the node accepts: limits.connectionsMax, or fewer if the limit of open files requires it.',
);
/** The index is the base + 4 × transport + event. */
export const LISTENER_EVENTS = counter(
  'listener_events_total',
  'Socket events before the MQTT handshake. The event "refused_at_limit" counts sockets that the node closed at the connection limit, without reading from them.',
  transport,
  { name: 'event', values: ['accepted', 'refused_at_limit', 'handshake_failed', 'accept_error'] },
);
export const SESSION_KIND = { TRANSIENT: 0, PERSISTENT_ONLINE: 1 } as const;
export const SESSIONS = gauge('sessions', 'Sessions held by this thread.', {
  name: 'kind',
  values: ['transient', 'persistent_online', 'persistent_stored'],
});
/** The index is the base + 4 × version (0: 3.1, 1: 3.1.1, 2: 5) + transport. */
export const CONNECTS = counter('connects_total', 'Accepted CONNECT packets.', version, transport);
export const CONNECT_REFUSALS = counter(
  'connect_refusals_total',
  'Connections that were refused, by reason.',
  reasons(CONNECT_REFUSAL),
);
export const ENDED_BY = { CLIENT: 0, SERVER: 1, NETWORK: 2, TAKEOVER: 3 } as const;
export const DISCONNECTS = counter('disconnects_total', 'Connections that have ended, by who ended them.', {
  name: 'by',
  values: ['client', 'server', 'network', 'takeover'],
});
export const UNSERVED = { REFUSED: 0, UNREACHED: 1, GAP: 2 } as const;
export const UNSERVED_CLIENTS = counter(
  'unserved_clients_total',
  'Clients that were refused because their session could not be stored, or disconnected because they need an unreachable range or may have missed messages.',
  reasons(UNSERVED),
);
export const TAKEOVERS = counter(
  'session_takeovers_total',
  'Connections replaced by one with the same client id.',
);
export const AUTH_RESULTS = counter('auth_results_total', 'Authentications by outcome.', {
  name: 'result',
  values: ['accepted', 'refused', 'busy', 'failed'],
});
export const ACL_DENIAL = { PUBLISH: 0, SUBSCRIBE: 1 } as const;
export const ACL_DENIALS = counter(
  'acl_denials_total',
  'Publishes and subscriptions that authorization denied.',
  {
    name: 'action',
    values: ['publish', 'subscribe'],
  },
);
export const VIOLATIONS = counter(
  'violations_total',
  'Connections closed because of a violation by the client.',
  reasons(VIOLATION),
);
export const WILLS = counter('wills_published_total', 'Last will messages published.');
export const STOP_ABANDONED = counter(
  'stop_abandoned_sessions_total',
  'Sessions that the previous shutdown of this node could neither end nor hand over to other nodes. Their wills may be lost or published early, and they may miss QoS 0 messages.',
);
export const STATUS_REPEATS = counter(
  'status_repeats_total',
  'Times that the retained status of a device was sent again, because a subscriber had last received an outdated will or status.',
);
export const STATUS_CHECKS_SKIPPED = counter(
  'status_checks_skipped_total',
  'Checks that were skipped for lack of memory, of whether a subscriber has an outdated device status, or has missed one because a lookup was slow.',
);

// -- Packets and messages ----------------------------------------------------------------------------------
export const PACKETS_RECEIVED = counter('packets_received_total', 'MQTT packets received.', packet);
export const PACKETS_SENT = counter('packets_sent_total', 'MQTT packets sent.', packet);
export const BYTES_RECEIVED = counter('bytes_received_total', 'Bytes of MQTT packets received.', packet);
export const BYTES_SENT = counter('bytes_sent_total', 'Bytes of MQTT packets sent.', packet);
export const PUBLISHES = counter('publishes_total', 'Messages received from publishers.', qos);
export const DELIVERIES = counter('deliveries_total', 'Messages sent to subscribers.', qos);
export const PUBLISH_BYTES = counter('publish_bytes_total', 'Payload bytes received from publishers.');
export const DELIVERY_BYTES = counter('delivery_bytes_total', 'Payload bytes sent to subscribers.');
export const ACKNOWLEDGEMENT_SECONDS = histogram(
  'acknowledgement_seconds',
  'Time from the arrival of a PUBLISH until its PUBACK or PUBREC is written.',
  1e-3,
  20,
);
export const DELIVERY_SECONDS = histogram(
  'delivery_seconds',
  "Time from the arrival of a PUBLISH until it is written to a subscriber's connection, which includes its time in a queue. Messages that are sent with RETAIN or DUP do not count.",
  1e-3,
  20,
);
export const REDELIVERIES = counter('redeliveries_total', 'Messages sent again with DUP.');
export const CONFLATED = counter(
  'conflated_total',
  'Messages that a newer one of their topic replaced while they waited for a slow subscriber (features.conflatedTopics). They are no drops.',
);
export const DROPS = counter('drops_total', 'Messages that did not reach a receiver.', reasons(DROP));
export const LIMIT_DROPS = counter(
  'limit_drops_total',
  'The drops that shoalmq_drops_total counts with the reason "limit", by the limit that was exceeded.',
  reasons(LIMIT_DROP),
);
export const SHARD_HOPS = counter('shard_hops_total', 'Messages handed to another mqtt thread.');
export const HOST_HOPS = counter('host_hops_total', 'Messages handed to other nodes.');
export const WAIT = { FLUSH: 0, WRITE_BARRIER: 1, CLAIM: 2 } as const;
export const WAIT_TIMEOUTS = counter(
  'wait_timeouts_total',
  'Times that the broker gave up waiting for a slow thread, store or node to handle earlier messages or to release a client id.',
  { name: 'wait', values: ['flush', 'write_barrier', 'claim'] },
);
export const READ_PAUSES = counter(
  'read_pauses_total',
  'Times that the broker paused reading from a client (backpressure).',
);
export const SOCKET_WRITES = counter(
  'socket_writes_total',
  'Writes handed to the kernel or to uWebSockets.js.',
);
export const PENDING_BYTES = gauge('pending_bytes', 'Bytes waiting to be written to slow sockets.');
export const QUEUE_BUDGET_BYTES = gauge(
  'queue_budget_bytes',
  'Memory of the queues of clean sessions that counts against limits.connectedQueuesBytesMax.',
);
export const MOVING_MESSAGES = gauge(
  'moving_messages',
  'Messages that are being moved from clean sessions to other members of their shared subscriptions.',
);
export const LEAVING_SESSIONS = gauge(
  'leaving_sessions',
  'Sessions whose connection has ended, and that have not yet begun to queue QoS 0 messages (features.queueQos0).',
);

// -- Subscriptions, matching, retained messages ------------------------------------------------------------
export const OWN_SESSIONS = gauge(
  'own_sessions',
  'Connected sessions that belong to bridges and job queues.',
);
export const SUBSCRIPTIONS = gauge('subscriptions', 'Subscriptions of the sessions of this thread.');
export const SHARED_SUBSCRIPTIONS = gauge(
  'shared_subscriptions',
  'Shared subscriptions of the sessions of this thread.',
);
export const ROUTES = gauge('routes', 'Routes in the subscription index.');
export const MATCH_CACHE_HITS = counter(
  'match_cache_hits_total',
  'Topic lookups that an mqtt thread answered from its own cache.',
);
export const MATCH_CACHE_MISSES = counter(
  'match_cache_misses_total',
  'Topic lookups that missed the cache, and were sent to the match thread.',
);
export const MATCH_CACHE_ENTRIES = gauge('match_cache_entries', 'Sets of subscribers in the topic cache.');
export const MATCH_INVALIDATIONS = counter(
  'match_invalidations_total',
  'Topics that were looked up again because subscriptions changed.',
);
export const MATCH_SECONDS = histogram(
  'match_seconds',
  'Time to match one topic against the subscription index.',
  1e-7,
  20,
);
export const SUBSCRIBE_SECONDS = histogram(
  'suback_wait_seconds',
  'Time until a new subscription is in effect on all threads and nodes.',
  1e-5,
  20,
);
export const RETAINED = gauge('retained_messages', 'Retained messages.');
export const RETAINED_SYS = gauge(
  'retained_sys_messages',
  'Retained messages under $SYS, which are not stored.',
);
export const RETAINED_BYTES = gauge('retained_bytes', 'Bytes of retained messages.');
export const QUEUED = gauge('queued_messages', 'Messages that wait in persistent sessions.');
export const QUEUED_BYTES = gauge('queued_bytes', 'Bytes of messages that wait in persistent sessions.');
export const LED_QUEUED = gauge(
  'leader_queued_messages',
  'Messages that wait in the ranges that this store leads.',
);
export const LED_QUEUED_BYTES = gauge(
  'leader_queued_bytes',
  'Bytes of messages that wait in the ranges that this store leads.',
);
export const SESSIONS_EVICTED = counter(
  'sessions_evicted_total',
  'Sessions that had been offline for over seven days and were ended in a shortage, by what was short.',
  {
    name: 'shortage',
    values: ['disk', 'memory', 'sessions_quota', 'subscriptions_quota', 'queued_bytes_quota'],
  },
);
export const UNDELETED_ENTRIES = gauge(
  'undeleted_entries',
  'Estimated number of queued messages of ended sessions that this store has not deleted yet.',
);
export const UNDELETED_BYTES = gauge(
  'undeleted_bytes',
  'Estimated bytes of queued messages of ended sessions that this store has not deleted yet.',
);
export const DELAYED = gauge(
  'delayed_messages',
  'Delayed messages that wait in the ranges that this store leads.',
);
export const DELAYED_BYTES = gauge(
  'delayed_bytes',
  'Bytes of the delayed messages in the ranges that this store leads.',
);
export const DELAYED_PUBLISHED = counter(
  'delayed_published_total',
  'Delayed messages published when they were due.',
);
export const RETAIN_SCANS = counter('retain_scans_total', 'Lookups of retained messages.');

// -- Storage -----------------------------------------------------------------------------------------------
export const COMMITS = counter('commits_total', 'Write transactions.');
export const COMMIT_OPERATIONS = histogram('commit_operations', 'Operations per write transaction.', 1, 16);
export const COMMIT_SECONDS = histogram(
  'commit_seconds',
  'Duration of a write transaction, excluding its flush to disk (fsync).',
  1e-5,
  20,
);
export const FLUSH_SECONDS = histogram(
  'flush_seconds',
  'Time until a commit was flushed to disk (fsync).',
  1e-5,
  20,
);
export const DISK_LIMITED_SECONDS = counter(
  'disk_limited_seconds_total',
  'Time in which the disk limited the store: the duration of flushes that took 40 ms or more, and the time for which the store held back writes.',
);
export const DISK_READ_SECONDS = counter(
  'disk_read_seconds_total',
  'Time for which a store waited to read data that was not in the page cache. It is measured only on Linux, and excludes the reads for backups and for copies to other nodes.',
);
export const STORE_FAILURES = counter('store_failures_total', 'Write transactions that failed.');
export const STORE_FULL = gauge(
  'store_full',
  'Is 1 while the disk is full and nothing more is stored, and otherwise 0.',
);
export const STORE_FILE_BYTES = gauge('store_file_bytes', 'Size of the data file.');
export const STORE_UNUSED_BYTES = gauge('store_unused_bytes', 'Bytes of the data file that hold no data.');
export const STORE_UNUSED_RESERVE_BYTES = gauge(
  'store_unused_reserve_bytes',
  'Disk space that the store holds in the file redo.reserve, and gives back before the disk is full.',
);
export const KV_REPLICAS = gauge(
  'kv_replicas',
  'Replicas in this store, counting only the ranges that also have replicas on other stores.',
);
export const KV_LEADERS = gauge(
  'kv_leaders',
  'Ranges with replicas on several stores, of which this store is the leader.',
);
export const KV_SESSIONS = gauge('kv_sessions', 'Stored sessions in the replicas of this store.');
export const KV_QUEUED_BYTES = gauge(
  'kv_queued_bytes',
  'Size of the queued messages in the replicas of this store.',
);
export const KV_ENTRIES = counter(
  'kv_applied_entries_total',
  'Raft log entries that this store has applied.',
);
export const KV_COMMANDS = counter('kv_applied_commands_total', 'Commands in the applied log entries.');
export const KV_APPLY_SECONDS = counter('kv_apply_seconds_total', 'Time spent on applying log entries.');
export const KV_FRAMES_DROPPED = counter(
  'kv_frames_dropped_total',
  'Frames for other stores that were dropped before they left the sending thread.',
);

// -- Threads and rings -------------------------------------------------------------------------------------
export const RING_FRAMES_SENT = counter('ring_frames_sent_total', 'Frames written to other threads.');
export const RING_BYTES_SENT = counter('ring_bytes_sent_total', 'Bytes written to other threads.');
export const RING_FRAMES_RECEIVED = counter('ring_frames_received_total', 'Frames read from other threads.');
export const RING_DEPTH_BYTES = gauge(
  'ring_depth_bytes',
  'Bytes waiting in the ring buffers that this thread reads.',
);
export const RING_STALLS = counter('ring_stalls_total', 'Times that a ring buffer between threads was full.');
export const RING_BELLS = counter('ring_bells_total', 'Times that a sleeping thread was woken.');

// -- Links to other nodes ----------------------------------------------------------------------------------
export const LINKS = gauge('links', 'Links of this thread to other nodes.', {
  name: 'state',
  values: ['up', 'down'],
});
export const LINK_FRAMES = counter('link_frames_total', 'Frames between this thread and other nodes.', {
  name: 'direction',
  values: ['sent', 'received'],
});
export const LINK_BYTES = counter(
  'link_bytes_total',
  'Bytes of the frames between this thread and other nodes.',
  {
    name: 'direction',
    values: ['sent', 'received'],
  },
);
export const LINK_CONNECTS = counter(
  'link_connects_total',
  'Connections that this thread established for its links.',
);
export const LINK_RESETS = counter(
  'link_resets_total',
  'Links that were reset because their streams could not be resumed.',
);
export const LINK_REFUSALS = counter(
  'link_refusals_total',
  'Incoming connections that failed the link handshake.',
);
export const LINK_PENDING_BYTES = gauge(
  'link_pending_bytes',
  'Bytes that other nodes have not acknowledged.',
);
export const NODE_WAIT_SECONDS = counter(
  'node_wait_seconds_total',
  'Time in which an mqtt thread paused publishers for a full link, or the writes of a store in a cluster took over 250 ms. It is sampled.',
);
export const LINK_DROPS = counter(
  'link_drops_total',
  'QoS 0 messages dropped because the link to another node was congested.',
);

export const LOOP_DELAY_SECONDS = histogram('event_loop_delay_seconds', 'Event-loop delay.', 1e-4, 16);
export const LOOP_UTILIZATION = gauge(
  'event_loop_utilization',
  'Share of time that the event loop was busy.',
);
export const HEAP_BYTES = gauge('heap_bytes', 'JavaScript heap in use by this thread.');
export const EXTERNAL_BYTES = gauge('external_bytes', 'Memory of buffers held by this thread.');
export const MEMORY_LIMIT_BYTES = gauge(
  'memory_limit_bytes',
  'Memory limit that the node enforces, or 0 if it has none.',
);
export const MEMORY_USED_BYTES = gauge(
  'memory_used_bytes',
  'Memory that counts against the limit, if there is one.',
);
export const MEMORY_PRESSURE = gauge(
  'memory_pressure',
  'Highest level of memory pressure in the last second. At 1, the node stops reading ahead; at 2, it slows down publishers; at 3, it stops buffering for blocked sockets; at 4, it refuses connections.',
);
/** The accounts of mqtt/thread/memory-ledger.ts. */
export const MEMORY_ACCOUNTS = [
  'conflation',
  'missed',
  'qos0_inserts',
  'receipts',
  'sinks',
  'jobs',
  'queues',
  'bursts',
  'held',
] as const;
export type MemoryAccountName = (typeof MEMORY_ACCOUNTS)[number];
/** The index is the base + 3 × account + kind. */
export const MEMORY_ACCOUNT_BYTES = gauge(
  'memory_account_bytes',
  'Memory of the buffers that tenants share. The kind "lacking" is what a full one has freed or refused, until it has had room for five seconds.',
  { name: 'account', values: MEMORY_ACCOUNTS },
  { name: 'kind', values: ['used', 'limit', 'lacking'] },
);
export const MEMORY_SOCKET_BYTES = gauge(
  'memory_socket_bytes',
  'Kernel socket buffers that count against the memory of the container.',
);
export const MEMORY_SUSPENDED = gauge(
  'memory_suspended_connections',
  'Connections whose output is suspended because kernel socket buffers take too much memory.',
);
export const MEMORY_DISCONNECTS = counter(
  'memory_disconnects_total',
  'Connections that were closed to free socket buffers or unfinished WebSocket messages.',
);
export const KERNEL_THREAD = gauge(
  'kernel_thread_id',
  'Id of this thread in top -H and /proc, or 0 if it is unknown.',
);
export const THREAD_RESTARTS = counter('thread_restarts_total', 'Threads that died and were started again.');
export const LOG_LINES_DROPPED = counter(
  'log_lines_dropped_total',
  'Log lines of all threads that were dropped because standard error was blocked.',
);
// -- Monitoring --------------------------------------------------------------------------------------------
/** The reasons why an event of a client is lost: the offsets within {@link EVENTS_LOST}. */
export const EVENT_LOSS = { SYS_BACKLOG: 0, WEBHOOK: 1, TOO_MANY_DROPS: 2, STORE_BACKLOG: 3 } as const;
export const EVENTS_LOST = counter('events_lost_total', 'Client events that were lost.', reasons(EVENT_LOSS));
export const WEBHOOK_EVENTS = counter('webhook_events_total', 'Events that the webhook has accepted.');
export const WEBHOOK_FAILURES = counter('webhook_failures_total', 'Requests to the webhook that failed.');
export const WEBHOOK_PENDING_BYTES = gauge(
  'webhook_pending_bytes',
  'Bytes of events that wait for the webhook.',
);
/** The order is that of `ALARM_NAMES` in ops/monitor/alarms.ts. */
export const ALARMS = gauge('alarms', 'Is 1 while the named alarm is raised on this node, and otherwise 0.', {
  name: 'name',
  values: [
    'disk',
    'memory',
    'quorum',
    'full-queues',
    'certificate',
    'backlogs',
    'connections',
    'limits',
    'limit-drops',
    'files',
    'drops',
    'copies',
    'definitions',
    'auth-servers',
    'auth-warnings',
    'webhook',
    'fleet',
    'disk-load',
    'threads',
    'descriptors',
    'log',
    'client-ids',
    'offline-sessions',
    'bottleneck',
  ],
});

/** Every family, in the order of declaration. */
export const METRICS: readonly MetricFamily[] = families;

/** The number of values in one block. */
export const METRIC_SLOTS = slots;

/** The counters of one thread: one writer, any number of readers. */
export class CounterBlock {
  readonly memory: SharedArrayBuffer;
  readonly values: Float64Array;

  /** Wraps the memory of another thread's block, or allocates zeroed memory. */
  constructor(memory = new SharedArrayBuffer(METRIC_SLOTS * 8)) {
    assert(memory.byteLength === METRIC_SLOTS * 8, 'a counter block has one float64 per metric slot');
    this.memory = memory;
    this.values = new Float64Array(memory);
  }

  /** Adds `value` (in the unit that the name ends with) to the histogram at `base`, `count` times. */
  observe(base: number, value: number, count = 1): void {
    const { values } = this;
    const { bounds } = histogramAt(base);
    let bucket = 0;
    while (bucket < bounds.length && value > bounds[bucket]!) bucket += 1;
    values[base + bucket]! += count;
    values[base + bounds.length + 1]! += value * count;
    values[base + bounds.length + 2]! += count;
  }

  /** Returns how many values the histogram at `base` has observed. */
  observations(base: number): number {
    return this.values[base + histogramAt(base).bounds.length + 2]!;
  }
}

const histograms = new Map(
  families.filter(({ type }) => type === 'histogram').map(entry => [entry.base, entry]),
);

export function histogramAt(base: number): MetricFamily {
  const found = histograms.get(base);
  assert(found !== undefined, 'observe() takes the constant of a histogram');
  return found;
}

/** Returns the sum of `count` consecutive values over several threads' blocks. */
export function total(blocks: Iterable<CounterBlock>, base: number, count = 1): number {
  let sum = 0;
  for (const { values } of blocks)
    for (let index = base; index < base + count; index += 1) sum += values[index]!;
  return sum;
}
