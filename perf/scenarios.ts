/** The reference of a goal: another server's median in the same row, ShoalMQ's median in another row, or a number. */
export type Yardstick =
  | { readonly kind: 'target'; readonly target: TargetName }
  | { readonly kind: 'row'; readonly row: string }
  | { readonly kind: 'number' };

/**
 * `other` is ShoalMQ in another checkout, `flashmq-1` is FlashMQ with one thread, `nats-fsync` is NATS with
 * `sync_interval: always`, and `running` is the broker at `--url`.
 */
export const TARGETS = [
  'shoalmq',
  'other',
  'mosquitto',
  'flashmq',
  'flashmq-1',
  'nats',
  'nats-fsync',
  'running',
  'floor',
] as const;
export type TargetName = (typeof TARGETS)[number];

/** Returns the server that a target runs. Rows and goals name only servers. */
export function serverOf(target: TargetName): TargetName {
  if (target === 'other') return 'shoalmq';
  if (target === 'nats-fsync') return 'nats';
  return target === 'flashmq-1' ? 'flashmq' : target;
}

export const TRANSPORTS = ['tcp', 'tls', 'ws'] as const;
export type Transport = (typeof TRANSPORTS)[number] | 'wss';
export const hasTls = (transport?: Transport): boolean => transport === 'tls' || transport === 'wss';
export const hasWebSocket = (transport?: Transport): boolean => transport === 'ws' || transport === 'wss';
export const SESSIONS = ['clean', 'persistent'] as const;
export type Session = (typeof SESSIONS)[number];

export interface Figure {
  /** Dotted path into the load generator's JSON. */
  readonly metric: string;
  readonly label: string;
  /** It is `at-least` if more is better. */
  readonly bound: 'at-least' | 'at-most';
}

export interface Goal extends Figure {
  readonly against: Yardstick;
  /** A factor on the yardstick, or the number itself. */
  readonly value: number;
}

export interface Row {
  readonly name: string;
  readonly title: string;
  /** Arguments of the load generator; port, process and seconds are added. */
  readonly load: readonly string[];
  /** The minimum warm-up, in seconds. */
  readonly warmupMin?: number;
  readonly transport: Transport;
  /** The lines of ShoalMQ's ACL file. */
  readonly rules?: readonly string[];
  /** The size of a cluster of ShoalMQ. */
  readonly nodes?: number;
  /** True if the publishers are on the first node, and the subscribers on the others. Otherwise clients use all nodes. */
  readonly isApart?: boolean;
  /** True if the result also gets the full garbage collections, and the speed of the disk right after the load. */
  readonly isDiskBound?: boolean;
  readonly targets: readonly TargetName[];
  readonly goals: readonly Goal[];
  /** These are reported without a verdict. */
  readonly figures?: readonly Figure[];
}

const ALL: readonly TargetName[] = ['shoalmq', 'mosquitto', 'flashmq', 'floor'];
const BROKERS: readonly TargetName[] = ['shoalmq', 'mosquitto', 'flashmq'];
/** NATS plays only the rows whose messages are stored. */
const WITH_NATS: readonly TargetName[] = [...BROKERS, 'nats'];

const DELIVERIES = { metric: 'deliveriesPerSecond', label: 'deliveries/s' } as const;
const CPU = { metric: 'broker.cpuUsPerMessage', label: 'CPU µs/message', bound: 'at-most' } as const;
const COLLECTIONS = {
  metric: 'fullCollectionsPerSecond',
  label: 'full collections/s',
  bound: 'at-most',
} as const;

function overMosquitto(value: number): Goal {
  return { ...DELIVERIES, against: { kind: 'target', target: 'mosquitto' }, bound: 'at-least', value };
}

function overFloor(value: number): Goal {
  return { ...DELIVERIES, against: { kind: 'target', target: 'floor' }, bound: 'at-least', value };
}

function ownTcp(row: string): Goal {
  return { ...DELIVERIES, against: { kind: 'row', row }, bound: 'at-least', value: 1 };
}

function cpuOfTarget(target: TargetName, value: number): Goal {
  return { ...CPU, against: { kind: 'target', target }, value };
}

function cpuOfRow(row: string, value: number): Goal {
  return { ...CPU, against: { kind: 'row', row }, value };
}

function memory(bytes: number): Goal {
  return {
    metric: 'bytesPerConnection.pss',
    label: 'bytes/connection',
    against: { kind: 'number' },
    bound: 'at-most',
    value: bytes,
  };
}

function pairs(count: number, qos: 0 | 1, factor: number): Row {
  return {
    name: `pairs-${count}-q${qos}`,
    title: `${count} pairs, QoS ${qos}, window 64`,
    load: ['pairs', '-P', String(count), '--qos', String(qos), '--window', '64'],
    transport: 'tcp',
    targets: ALL,
    goals: qos === 0 ? [overMosquitto(factor), overFloor(0.7)] : [overMosquitto(factor)],
  };
}

function fanIn(count: number): Row {
  return {
    name: `fan-in-${count}`,
    title: `fan-in ${count} → 1 on a wildcard, QoS 0`,
    load: ['fan-in', '-P', String(count), '--qos', '0', '--window', '64'],
    transport: 'tcp',
    targets: ALL,
    goals: [overMosquitto(25), overFloor(0.7)],
  };
}

function storedPairs(name: string, who: string, qos: 1 | 2, ...flags: readonly string[]): Row {
  const pace = ['--window', '1', '--window-by', 'both'];
  return {
    name,
    title: `4,000 pairs with persistent ${who}, QoS ${qos}, one message in flight`,
    load: ['pairs', '-P', '4000', '--qos', String(qos), ...pace, '--persistent-subscribers', ...flags],
    transport: 'tcp',
    targets: BROKERS,
    goals: [overMosquitto(1)],
  };
}

/** `load` has the options for persistent subscribers whose QoS 1 messages arrive one at a time. */
function commits(name: string, title: string, load: string, goals: readonly Goal[], nodes?: number): Row {
  const args = ['pairs', '--qos', '1', '--persistent-subscribers', ...load.split(' ')];
  const row = { name: `commits-${name}`, title, load: args, transport: 'tcp', goals, ...ALONE } as const;
  return nodes === undefined ? row : { ...row, nodes };
}

function steadyGoals(cpuUs: number, diskBytes: number, latencyUs: number): Goal[] {
  const limit = { against: { kind: 'number' }, bound: 'at-most' } as const;
  return [
    { ...CPU, ...limit, value: cpuUs },
    { metric: 'broker.diskBytesPerMessage', label: 'disk bytes/message', ...limit, value: diskBytes },
    { metric: 'latencyUs.p50', label: 'median µs', ...limit, value: latencyUs },
  ];
}

/** With this many connections, fixed memory and uncollected garbage barely affect the figure. */
function idle(transport: 'tcp' | 'ws', bytes: number): Row {
  return {
    name: `idle-${transport}`,
    title: `18,000 idle connections, one subscription each, ${transport.toUpperCase()}`,
    load: ['idle', '-C', '18000'],
    transport,
    targets: BROKERS,
    goals: [memory(bytes)],
  };
}

/** `load` has the load generator's options for the scenario `topics`, whose defaults are 200 pairs and 200,000 topics. */
function topics(name: string, title: string, load: string, goal: Goal, more: Partial<Row> = {}): Row {
  const args = ['topics', ...load.split(' ')];
  return {
    name: `topics-${name}`,
    title,
    load: args,
    transport: 'tcp',
    targets: BROKERS,
    goals: [goal],
    ...more,
  };
}

const LIKE_EXACT = cpuOfRow('topics-exact', 2);
const THREE_NODES = { nodes: 3, isApart: true, targets: ['shoalmq'], warmupMin: 8 } as const;
const PERSISTENT = '--qos 1 --window 16 --window-by both --persistent-subscribers';
const ALONE = { targets: ['shoalmq'], warmupMin: 8 } as const;
/** With a smaller window the brokers would mostly wait for the generator, and pay for waking up. */
const ONE_PUBLISHER = '-P 1 -S 20 --window 2000';
const SLOW = { warmupMin: 12 };
const RULES = { rules: ['pattern write t/%c/#', 'pattern read t/#'], targets: ['shoalmq'] } as const;

/** Rows whose publishers change their topic with every message. A session has at most 10,000 filters. */
const TOPIC_ROWS: readonly Row[] = [
  topics('exact', '200 publishers, 200,000 topics, exact filters', '-P 200', cpuOfTarget('flashmq', 1.2)),
  topics('wild', 'the same with wildcard filters', '--wild 100', cpuOfTarget('flashmq', 1.2)),
  topics(
    'one-exact',
    'one publisher, 200,000 topics, exact filters',
    ONE_PUBLISHER,
    cpuOfTarget('flashmq', 1.3),
  ),
  topics(
    'one-wild',
    'the same with wildcard filters',
    `${ONE_PUBLISHER} --wild 100`,
    cpuOfTarget('flashmq', 1.3),
  ),
  topics('few', '200 publishers, 1,000 topics', '--topics 1000', cpuOfTarget('flashmq', 1)),
  topics(
    'million',
    '200 publishers, a million filters, half with a wildcard',
    '--topics 1000000 --wild 50',
    LIKE_EXACT,
  ),
  topics('once', '200 publishers, 200,000 filters, each topic used once', '--once', LIKE_EXACT),
  topics('churn', '200,000 topics, 5,000 changes of subscriptions a second', '--churn 5000', LIKE_EXACT),
  topics('rules', '200,000 topics, each client may publish only below its id', '-P 200', LIKE_EXACT, RULES),
  topics('nodes-few', 'three nodes, 1,000 topics', '--topics 1000', cpuOfRow('topics-few', 4), THREE_NODES),
  topics('nodes-many', 'three nodes, 200,000 topics', '-P 200', cpuOfRow('topics-nodes-few', 2), THREE_NODES),
  topics(
    'stored-few',
    'persistent subscribers, QoS 1, 1,000 topics',
    `--topics 1000 ${PERSISTENT}`,
    cpuOfTarget('mosquitto', 1),
    { warmupMin: 8 },
  ),
  topics('stored-many', 'the same with 200,000 topics', PERSISTENT, cpuOfRow('topics-stored-few', 2), ALONE),
  topics(
    'rate-few',
    '2,000 pairs at 10 messages/s each, one topic each',
    '-P 2000 --rate 10 --topics 2000',
    cpuOfTarget('mosquitto', 1),
    SLOW,
  ),
  topics(
    'rate-many',
    'the same over 200,000 topics',
    '-P 2000 --rate 10',
    cpuOfRow('topics-rate-few', 1.1),
    SLOW,
  ),
  {
    name: 'topics-fleet',
    title:
      '9,000 devices with five topics → a backend on wildcards, and commands to single devices; 20,000/s',
    load: ['fleet', '-P', '10000', '--rate', '2'],
    warmupMin: 12,
    transport: 'tcp',
    targets: BROKERS,
    goals: [cpuOfTarget('flashmq', 1)],
  },
];

const PAYLOAD_LOADS = [
  ['pairs', '100 pairs', 'pairs -P 100 --window 8'],
  ['fan-in', 'fan-in 100 → 1', 'fan-in -P 100 --window 2'],
  ['fan-out', 'fan-out 1 → 100', 'fan-out -S 100 --window 8'],
] as const;

const PAYLOAD_ROWS: readonly Row[] = PAYLOAD_LOADS.flatMap(([name, title, load]) =>
  [4, 16, 64].map(kib => ({
    name: `payload-${name}-${kib}k`,
    title: `${title}, QoS 1, payloads of ${kib} KiB`,
    load: `${load} --qos 1 --window-by both --payload ${kib * 1024}`.split(' '),
    transport: 'tcp',
    targets: BROKERS,
    goals: [cpuOfTarget('flashmq', 1)],
  })),
);

const BROADCASTS = [
  { size: '64b', words: '64 bytes', bytes: 64, sessions: 1000, window: 64 },
  { size: '4k', words: '4 kB', bytes: 4000, sessions: 500, window: 16 },
  { size: '100k', words: '100 kB', bytes: 100_000, sessions: 500, window: 2 },
  { size: '1m', words: '1 MB', bytes: 1_000_000, sessions: 500, window: 1 },
] as const;

const BROADCAST_FIGURES: readonly Figure[] = [
  { metric: 'anonymousMib.peak', label: 'peak MiB', bound: 'at-most' },
  { metric: 'anonymousMib.growth', label: 'MiB above idle', bound: 'at-most' },
  { metric: 'broker.diskBytesPerMessage', label: 'disk bytes/delivery', bound: 'at-most' },
];

function broadcast(
  { size, words, bytes, sessions, window }: (typeof BROADCASTS)[number],
  session: Session,
  transport: Transport,
): Row {
  const load = `broadcast -S ${sessions} --payload ${bytes} --window ${window} --settle 0 --stall 10`.split(
    ' ',
  );
  const cpu = { ...cpuOfTarget('flashmq', 1), label: 'CPU µs/delivery' };
  const rate: Figure = { ...DELIVERIES, bound: 'at-least' };
  const judgesRate = size === '64b';
  return {
    name: `broadcast-${size}-${session}-${transport}`,
    title: `${words} → ${sessions.toLocaleString('en-US')} ${session} sessions, ${window} in flight, ${transport.toUpperCase()}`,
    load: session === 'clean' ? load : [...load, '--persistent-subscribers'],
    transport,
    targets: BROKERS,
    goals: judgesRate ? [cpu, { ...cpu, ...rate }] : [cpu],
    figures: judgesRate ? BROADCAST_FIGURES : [rate, ...BROADCAST_FIGURES],
  };
}

const BROADCAST_ROWS: readonly Row[] = BROADCASTS.flatMap(shape =>
  SESSIONS.flatMap(session => TRANSPORTS.map(transport => broadcast(shape, session, transport))),
);

/** The subscribers come when no retained message is fresh. */
function retained(name: string, count: number, readers: number): Row {
  const rate = (metric: string, label: string, value: number): Goal => ({
    ...overMosquitto(value),
    metric,
    label,
  });
  return {
    name: `retained-${name}`,
    title: `10 clients set ${count.toLocaleString('en-US')} retained messages, and ${readers} read all at QoS 0`,
    load: `retained --retained ${count} -S ${readers} --sub-qos 0 --settle 1 --keep`.split(' '),
    transport: 'tcp',
    targets: WITH_NATS,
    goals: [rate('setsPerSecond', 'set/s', 1), rate('readsPerSecond', 'delivered/s', 2)],
    figures: [CPU],
  };
}

const STEADY = '-P 2000 --rate 1';
/** Clients that paused for 2 ms in each round could not reach this rate. */
const unpaused = (clients: number): Goal[] => [
  { ...DELIVERIES, against: { kind: 'number' }, bound: 'at-least', value: 500 * clients },
];

const COMMIT_ROWS: readonly Row[] = [
  commits(
    'steady',
    '2,000 persistent subscribers, one message a second each',
    STEADY,
    steadyGoals(225, 7000, 2500),
  ),
  commits('nodes', 'the same on three nodes', STEADY, steadyGoals(675, 21_000, 6000), 3),
  commits('lone', 'one publisher that waits for each acknowledgement', '-P 1 --window 1', unpaused(1)),
  commits('lone-nodes', 'the same on three nodes', '-P 1 --window 1', unpaused(1), 3),
  commits('few', 'eight such publishers', '-P 8 --window 1', unpaused(8)),
];

function backend(size: string, publishers: number, bytes: number): Row {
  return {
    name: `backend-${size}`,
    title: `${publishers} publishers → 1 persistent session, ${bytes} bytes, four in flight each`,
    load: `persistent -P ${publishers} -S 1 --window 4 --window-by both --payload ${bytes}`.split(' '),
    transport: 'tcp',
    isDiskBound: true,
    targets: WITH_NATS,
    goals: [overMosquitto(1)],
    figures: [
      CPU,
      COLLECTIONS,
      { metric: 'flushedMbPerSecond', label: 'MB/s of the disk alone', bound: 'at-least' },
    ],
  };
}

const BACKEND_ROWS: readonly Row[] = [
  backend('64b', 2000, 64),
  backend('1k', 500, 1000),
  backend('16k', 100, 16_000),
  backend('256k', 10, 256_000),
  {
    ...backend('nodes-1k', 500, 1000),
    ...ALONE,
    title: 'the load of 1,000 bytes on three nodes',
    warmupMin: 20,
    nodes: 3,
    goals: [{ ...ownTcp('backend-1k'), value: 0.25 }],
  },
];

/** Many publishers send to a backend at QoS 1, unless `load` says otherwise. The goal is a multiple of FlashMQ's rate. */
function toBackend(name: string, title: string, load: string, factor: number): Row {
  const [scenario, ...rest] = load.split(' ');
  return {
    name: `ingest-${name}`,
    title,
    load: [scenario!, ...'--qos 1 -P 50 --window 64 --window-by both'.split(' '), ...rest],
    transport: 'tcp',
    targets: BROKERS,
    goals: [{ ...overMosquitto(factor), against: { kind: 'target', target: 'flashmq' } }],
    figures: [CPU],
  };
}

const GATEWAYS = '--topics-each 400';
const PROPERTIES = '--version 5 --properties';
const STORED_GROUP = 'shared -S 8 --persistent-subscribers';

const LARGE_TO_STORED_GROUP = `${STORED_GROUP} ${GATEWAYS} ${PROPERTIES} --payload 300`;

function variantOfGateways(name: string, how: string, load: string): Row {
  const row = toBackend(`gateways-${name}`, `the gateways ${how}`, `fan-in ${load}`, 0);
  return { ...row, targets: ['shoalmq'], goals: [{ ...ownTcp('ingest-gateways'), value: 0.67 }] };
}

const INGEST_ROWS: readonly Row[] = [
  toBackend('plain', '50 publishers with one topic each → 1 clean session', 'fan-in', 1.5),
  toBackend('gateways', '50 gateways with 20,000 topics → 1 clean session', `fan-in ${GATEWAYS}`, 1.25),
  toBackend('properties', '50 publishers with properties → 1 clean session', `fan-in ${PROPERTIES}`, 1.25),
  toBackend('group', '50 publishers → a shared group of eight', 'shared -S 8', 1.25),
  toBackend('stored', '50 gateways → 1 persistent session', `persistent ${GATEWAYS}`, 1.1),
  toBackend(
    'stored-persistent',
    '50 persistent gateways → 1 persistent session',
    `persistent ${GATEWAYS} --persistent-publishers`,
    1.1,
  ),
  toBackend(
    'stored-group',
    '50 gateways, 300 bytes and properties → eight persistent members',
    LARGE_TO_STORED_GROUP,
    1.1,
  ),
  toBackend('retained', '50 gateways with RETAIN → 1 clean session', `fan-in ${GATEWAYS} --retain`, 0.4),
  toBackend('group-200', '200 publishers → a shared group of eight', 'shared -S 8 -P 200', 1),
  toBackend(
    'stored-group-2000',
    '2,000 publishers with four in flight → eight persistent members',
    `${STORED_GROUP} -P 2000 --window 4`,
    0.7,
  ),
  toBackend(
    'stored-q2',
    '200 publishers with 16 in flight, QoS 2 → 1 persistent session',
    'persistent --qos 2 -P 200 --window 16',
    0.4,
  ),
  { ...variantOfGateways('rules', 'with an ACL', GATEWAYS), rules: ['pattern readwrite b/+/+/+'] },
  variantOfGateways('million', 'with two million topics', '--topics-each 40000'),
  variantOfGateways('10', 'as 10 publishers', '--topics-each 2000 -P 10'),
  variantOfGateways('500', 'as 500 publishers', '--topics-each 40 -P 500'),
  toBackend(
    'aliases',
    '50 gateways → 1 session with aliases and an identifier',
    `fan-in ${GATEWAYS} --version 5 --aliases`,
    1,
  ),
  {
    ...toBackend('tls', '50 gateways over TLS → 1 clean session', `fan-in ${GATEWAYS}`, 1),
    transport: 'tls',
  },
  ...[
    toBackend('nodes-gateways', 'three nodes: 50 gateways → 1 clean session', `fan-in ${GATEWAYS}`, 0),
    toBackend('nodes-stored', 'three nodes: 50 gateways → 1 persistent session', `persistent ${GATEWAYS}`, 0),
    toBackend(
      'nodes-stored-group',
      'three nodes: 50 gateways → eight persistent members',
      LARGE_TO_STORED_GROUP,
      0,
    ),
  ].map(row => ({
    ...row,
    ...THREE_NODES,
    goals: [{ ...ownTcp(row.name.replace('nodes-', '')), value: 0.25 }],
  })),
];

const DEVICES = `shared -S 4 --persistent-subscribers -P 5000 ${PROPERTIES} --payload 300`;

/** Returns a row on one node, over TLS and on three nodes, each with clean and with persistent publishers. */
function variantsOfDevices(row: Row): Row[] {
  const persistent = {
    ...row,
    name: `${row.name}-persistent`,
    title: `${row.title}, persistent devices`,
    load: [...row.load, '--persistent-publishers'],
  };
  return [row, persistent].flatMap(({ name, title, ...rest }): Row[] => [
    { ...rest, name: `${name}-tcp`, title },
    { ...rest, name: `${name}-tls`, title: `${title}, TLS`, transport: 'tls' },
    {
      ...rest,
      ...THREE_NODES,
      name: `${name}-nodes`,
      title: `${title}, three nodes`,
      goals: [cpuOfRow(`${name}-tcp`, 4)],
      figures: [{ ...DELIVERIES, bound: 'at-least' }],
    },
  ]);
}

const DEVICE_ROWS: readonly Row[] = [
  ...variantsOfDevices({
    ...toBackend(
      '',
      '5,000 devices with one in flight → four persistent members',
      `${DEVICES} --window 1`,
      0.8,
    ),
    name: 'devices-single',
    warmupMin: 6,
  }),
  ...variantsOfDevices({
    name: 'devices-rate',
    title: '5,000 devices, 10,000 messages/s in all → four persistent members',
    load: `${DEVICES} --qos 1 --rate 2`.split(' '),
    warmupMin: 8,
    transport: 'tcp',
    targets: BROKERS,
    goals: [cpuOfTarget('flashmq', 1.2)],
    figures: [{ metric: 'latencyUs.p50', label: 'median µs', bound: 'at-most' }],
  }),
];

/** Three nodes on a few cores need this many seconds to compile their code. */
export const CLUSTER_WARMUP_SECONDS = 30;

const STORING_FIGURES: readonly Figure[] = [
  CPU,
  { metric: 'broker.diskBytesPerMessage', label: 'disk bytes/message', bound: 'at-most' },
  COLLECTIONS,
];

const RETAINING_GATEWAYS = `fan-in -P 50 --window 64 ${GATEWAYS} --payload 200 --retain`;
const LARGE_MESSAGES = 'persistent -P 100 --window 4 --payload 16000';

const STORING_LOADS = [
  ['retained', '50 gateways retain 20,000 topics such as a/17', RETAINING_GATEWAYS],
  ['states', '50 gateways retain 20,000 topics such as a/17/state', `${RETAINING_GATEWAYS} --suffix`],
  [
    'device-states',
    '5,000 devices retain one topic each',
    'fan-in -P 5000 --window 1 --payload 200 --retain --suffix',
  ],
  [
    'gateways',
    '50 gateways → 1 persistent session',
    `persistent -P 50 --window 64 ${GATEWAYS} --payload 200`,
  ],
  ['members', '5,000 devices → four persistent members', `${DEVICES} --window 1`],
  ['16k', '100 publishers of 16 kB → 1 persistent session', LARGE_MESSAGES],
  [
    '16k-offline',
    '100 publishers of 16 kB → 1 offline session',
    `${LARGE_MESSAGES} --offline --window-by acks`,
  ],
] as const;

/** Each load is stored by a standalone node, and by three nodes with three replicas. */
const STORING_ROWS: readonly Row[] = STORING_LOADS.flatMap(([name, title, load]): Row[] => {
  const [scenario, ...options] = load.split(' ');
  const rateMin = load.startsWith(LARGE_MESSAGES) ? 5_000 : 20_000;
  const alone: Row = {
    ...ALONE,
    name: `storing-alone-${name}`,
    title,
    load: [scenario!, '--qos', '1', '--window-by', 'both', ...options],
    transport: 'tcp',
    isDiskBound: true,
    goals: [{ ...DELIVERIES, against: { kind: 'number' }, bound: 'at-least', value: rateMin }],
    figures: STORING_FIGURES,
  };
  const cluster = { name: `storing-nodes-${name}`, title: `${title}, three nodes`, nodes: 3 };
  return [
    alone,
    {
      ...alone,
      ...cluster,
      warmupMin: CLUSTER_WARMUP_SECONDS,
      goals: [{ ...ownTcp(alone.name), value: 0.25 }],
    },
  ];
});

const FAN_OUT_LOAD = ['fan-out', '-S', '1000', '--window', '64'];

function fanOutOverTls(subscribers: number): Row {
  return {
    name: `fan-out-tls-${subscribers}`,
    title: `fan-out 1 → ${subscribers.toLocaleString('en-US')} over TLS, QoS 0, 64 in flight`,
    load: ['fan-out', '-S', String(subscribers), '--window', '64', '--qos', '0'],
    transport: 'tls',
    targets: BROKERS,
    goals: [{ ...DELIVERIES, against: { kind: 'target', target: 'flashmq' }, bound: 'at-least', value: 1 }],
    figures: [CPU],
  };
}

const VIEWER_LOADS = [
  ['bursts', '1 publisher → 1,000 subscribers, in bursts', FAN_OUT_LOAD.join(' '), 2.5],
  [
    'single',
    '1 publisher → 5,000 subscribers, 300 bytes at a time',
    'fan-out -S 5000 --window 1 --payload 300',
    2,
  ],
  [
    'devices',
    '5,000 publishers with one QoS 1 message in flight',
    'fan-in -P 5000 --qos 1 --window 1 --window-by both',
    1,
  ],
] as const;

const VIEWER_ROWS: readonly Row[] = (['ws', 'wss'] as const).flatMap(transport => {
  const overFlashMq = (value: number): Goal => ({
    ...overMosquitto(value),
    against: { kind: 'target', target: 'flashmq' },
  });
  const row = (name: string, title: string, load: string, goal: Goal, cpu: Figure): Row => ({
    name: `viewers-${name}-${transport}`,
    title: `${title}, ${transport.toUpperCase()}`,
    load: load.split(' '),
    transport,
    targets: BROKERS,
    goals: [goal],
    figures: [cpu],
  });
  return [
    ...VIEWER_LOADS.map(([name, title, load, factor]) => row(name, title, load, overFlashMq(factor), CPU)),
    row(
      'retained',
      '500 viewers subscribe to the same 3,000 retained topics',
      'retained --retained 3000 -S 500 --sub-qos 0 --settle 1 --keep',
      { ...overFlashMq(2), metric: 'readsPerSecond' },
      { ...CPU, metric: 'cpuUsPerRead' },
    ),
  ];
});

/** The rows that `npm run perf` measures, in the order of its table. */
export const ROWS: readonly Row[] = [
  {
    name: 'fan-out-q0',
    title: 'fan-out 1 → 1,000, QoS 0, 64 in flight',
    load: [...FAN_OUT_LOAD, '--qos', '0'],
    transport: 'tcp',
    targets: ALL,
    goals: [overMosquitto(50), overFloor(0.6)],
  },
  {
    name: 'fan-out-q1',
    title: 'fan-out 1 → 1,000, QoS 1 to subscribers',
    // By acknowledgements alone the window would measure how long a queue each broker allows.
    load: [...FAN_OUT_LOAD, '--qos', '1', '--window-by', 'both'],
    transport: 'tcp',
    targets: ALL,
    goals: [overMosquitto(15)],
  },
  fanOutOverTls(1000),
  fanOutOverTls(5000),
  pairs(200, 0, 20),
  pairs(500, 0, 20),
  pairs(200, 1, 30),
  pairs(500, 1, 30),
  fanIn(100),
  fanIn(200),
  ...INGEST_ROWS,
  ...DEVICE_ROWS,
  ...TOPIC_ROWS,
  ...PAYLOAD_ROWS,
  ...BROADCAST_ROWS,
  {
    name: 'pairs-200-rate',
    title: '200 pairs at 100 messages/s each, QoS 0, after 12 s',
    // At this rate, the JIT compiler and the first garbage collections need this long.
    load: ['pairs', '-P', '200', '--rate', '100'],
    warmupMin: 12,
    transport: 'tcp',
    targets: ALL,
    goals: [
      cpuOfTarget('mosquitto', 1),
      {
        metric: 'latencyUs.p99',
        label: 'p99 µs',
        against: { kind: 'target', target: 'mosquitto' },
        bound: 'at-most',
        value: 1,
      },
    ],
  },
  {
    name: 'fan-out-ws',
    title: 'fan-out 1 → 1,000 over WebSocket, QoS 0',
    load: [...FAN_OUT_LOAD, '--qos', '0'],
    transport: 'ws',
    targets: BROKERS,
    goals: [ownTcp('fan-out-q0')],
  },
  {
    ...pairs(200, 0, 1),
    name: 'pairs-200-ws',
    title: '200 pairs over WebSocket, QoS 0, a frame for each packet',
    transport: 'ws',
    targets: BROKERS,
    goals: [ownTcp('pairs-200-q0')],
  },
  {
    // A frame may hold many packets [MQTT-6.0.0-2]; then WebSocket's own cost is paid once for all of them.
    ...pairs(200, 0, 1),
    name: 'pairs-200-ws-batch',
    title: '200 pairs over WebSocket, QoS 0, a frame for all packets at hand',
    load: ['pairs', '-P', '200', '--qos', '0', '--window', '64', '--ws-batch'],
    transport: 'ws',
    targets: BROKERS,
    goals: [ownTcp('pairs-200-q0')],
  },
  ...VIEWER_ROWS,
  idle('ws', 5 * 1024),
  {
    name: 'persistent-q1',
    title: 'QoS 1, 16 → 1 persistent subscriber online, 512 in flight',
    // 512 in flight: a session's queue holds 1,000 as shipped, and what is beyond is dropped by that policy.
    load: ['persistent', '-P', '16', '-S', '1', '--window', '32', '--window-by', 'both'],
    transport: 'tcp',
    targets: WITH_NATS,
    goals: [{ ...DELIVERIES, against: { kind: 'number' }, bound: 'at-least', value: 40_000 }],
  },
  {
    name: 'single-500',
    title: '500 pairs, QoS 1, one message in flight',
    load: 'pairs -P 500 --qos 1 --window 1 --window-by both'.split(' '),
    transport: 'tcp',
    targets: BROKERS,
    goals: [overMosquitto(1)],
  },
  {
    name: 'stored-500',
    title: '500 pairs with persistent subscribers, QoS 1, one message in flight',
    load: 'pairs -P 500 --qos 1 --window 1 --window-by both --persistent-subscribers'.split(' '),
    transport: 'tcp',
    targets: WITH_NATS,
    goals: [{ ...DELIVERIES, against: { kind: 'target', target: 'nats' }, bound: 'at-least', value: 1 }],
  },
  storedPairs('stored-subscribers', 'subscribers', 1),
  storedPairs('stored-both-q1', 'subscribers and publishers', 1, '--persistent-publishers'),
  storedPairs('stored-both-q2', 'subscribers and publishers', 2, '--persistent-publishers'),
  ...BACKEND_ROWS,
  ...STORING_ROWS,
  ...COMMIT_ROWS,
  idle('tcp', 4 * 1024),
  {
    name: 'subscribe',
    title: '100,000 distinct filters, 10 clients',
    load: ['subscribe', '--filters', '100000', '-C', '10'],
    transport: 'tcp',
    targets: BROKERS,
    goals: [{ ...overMosquitto(1), metric: 'filtersPerSecond', label: 'filters/s' }],
  },
  {
    name: 'connect-nodes',
    title: '12,000 clients connect to three new nodes at 2,000/s, subscribe and stay',
    load: ['idle', '-C', '12000', '--prime', '4000', '--rate', '2000', '--qos', '1', '--settle', '0.2'],
    transport: 'tcp',
    nodes: 3,
    targets: ['shoalmq'],
    goals: [
      {
        ...CPU,
        metric: 'cpuUsPerConnection',
        label: 'CPU µs/client',
        against: { kind: 'number' },
        value: 600,
      },
    ],
  },
  retained('100k', 100_000, 10),
  retained('million', 1_000_000, 1),
];
