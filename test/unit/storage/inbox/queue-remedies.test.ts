/** Follows each remedy that the log, the alarms and Explain give about a full queue, and sees the loss end. */

import { afterEach, expect, it } from 'vitest';
import { Forecaster } from '../../../../src/broker/mqtt/operator/forecast.js';
import { append, countFull, editQueue } from '../../../../src/broker/mqtt/operator/stored-queues.js';
import { letterBytesMaxOf } from '../../../../src/broker/tenants/queue-quota.js';
import { DROP } from '../../../../src/common/base/metrics.js';
import { STRICT } from '../../../../src/common/base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from '../../../../src/common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../../src/common/contract/dead-letters.js';
import { QUEUE_ID_PREFIX } from '../../../../src/common/contract/queues.js';
import { Broker, type BrokerOptions } from '../../../support/unit/broker/mqtt/harness.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const PAYLOAD = 'x'.repeat(10_000);
const GROWING = {
  queueMessagesMax: 2,
  backlogAwaySecondsMax: 3600,
  backlogWhileConnected: true,
  connectedQueuesBytesMax: 30_000,
};
const FIRM = { queueMessagesMax: 6, inflightOutboundMax: 1 };
const CAPPED = { ...GROWING, ...FIRM, connectedQueuesBytesMax: 2 ** 20, strictLimits: STRICT.MESSAGES };
const BUDGET = { queueMessagesMax: 2, connectedQueuesBytesMax: 100_000, inflightOutboundMax: 1 };

let broker: Broker;
let freeBytes: number;
afterEach(() => broker.close());

function setTenant(settings: object): void {
  const record = JSON.stringify({ name: 'default', state: 'active', changedAtMs: 0, ...settings });
  broker.shards[0].tenants.apply([['$records/tenant/default', record]]);
}

function raise(limits: object): void {
  broker.store.inbox.limits.set(Object.assign(broker.limits, limits));
}

const resume = () => broker.connect({ clientId: 'c', expiry: 100_000, clean: false });

const FOLLOW = {
  'raise limits.queueMessagesMax and limits.queueBytesMax': () => raise({ queueMessagesMax: 100 }),
  'raise limits.queueMessagesMax': () => raise({ queueMessagesMax: 100 }),
  'raise limits.connectedQueuesBytesMax': () => raise({ connectedQueuesBytesMax: 10_000_000 }),
  'raise limits.backlogAwaySecondsMax': () => raise({ backlogAwaySecondsMax: 3600 }),
  'enlarge the disk': () => (freeBytes = 2 ** 30),
  "raise the tenant's quotas.queuedBytesMax": () => setTenant({ quotas: { queuedBytesMax: 10_000_000 } }),
  'in the settings of its tenant (an absent client must then connect once)': () => {
    setTenant({ limits: { queueMessagesMax: 100 } });
    resume().cut();
  },
};
const [LIMITS, COUNT, BUDGET_KEY, ABSENCE, DISK, QUOTA, TENANT] = Object.keys(
  FOLLOW,
) as (keyof typeof FOLLOW)[];

interface Row {
  readonly limits: BrokerOptions['limits'];
  readonly free?: number;
  readonly tenant?: object;
}

/** The third column has the setting that Explain must name as the bound. */
const ROWS: [string, keyof typeof FOLLOW, string, Row][] = [
  ['clean', LIMITS, 'may hold 6 messages', { limits: FIRM }],
  ['clean', COUNT, 'may hold 6 messages (limits.queueMessagesMax)', { limits: CAPPED }],
  ['connected', COUNT, 'may hold 6 messages (limits.queueMessagesMax)', { limits: CAPPED }],
  ['away', COUNT, 'may hold 6 messages (limits.queueMessagesMax)', { limits: CAPPED }],
  ['clean', BUDGET_KEY, 'connectedQueuesBytesMax', { limits: BUDGET }],
  ['connected', LIMITS, 'may hold 6 messages', { limits: FIRM }],
  ['connected', BUDGET_KEY, 'connectedQueuesBytesMax', { limits: BUDGET }],
  ['connected', DISK, 'backlogWhileConnected', { limits: GROWING, free: 200_000 }],
  [
    'connected',
    QUOTA,
    'queuedBytesMax',
    { limits: GROWING, tenant: { quotas: { queuedBytesMax: 100_000 } } },
  ],
  ['away', LIMITS, 'may hold 6 messages', { limits: FIRM }],
  ['away', ABSENCE, 'longer than limits.backlogAway', { limits: { ...GROWING, backlogAwaySecondsMax: 8 } }],
  [
    'away',
    ABSENCE,
    'may hold 9 messages',
    { limits: { ...GROWING, queueMessagesMax: 9, backlogAwaySecondsMax: 0 } },
  ],
  ['away', DISK, 'on the disk, until', { limits: GROWING, free: 200_000 }],
  ['away', QUOTA, 'queuedBytesMax', { limits: GROWING, tenant: { quotas: { queuedBytesMax: 100_000 } } }],
  [
    'away',
    TENANT,
    'settings of its tenant',
    { limits: GROWING, tenant: { limits: { queueMessagesMax: 8 } } },
  ],
];

function explain() {
  const [shard, { inbox }] = [broker.shards[0], broker.store];
  const stored = inbox.localSessions.load('default', 'c', broker.engine);
  const subscriptions = [{ filter: 't', qos: 1 as const }];
  const probe = {
    topic: 't',
    qos: 1,
    payloadBytes: PAYLOAD.length,
    subscriptions,
    queue: stored && inbox.queueOf(stored, false),
  };
  const session = shard.sessions.get({ tenant: 'default', clientId: 'c' });
  const { policy } = shard.tenants.accountOf('default');
  const forecaster = new Forecaster(shard, 'default', probe, {
    clientId: 'c',
    session,
    login: undefined,
    policy,
  });
  return { ...forecaster.copies()[0].forecast, bound: forecaster.queueForecast()!.describe() };
}

it.each(ROWS)('a %s session: %s (%s)', (kind, remedy, bound, { limits = {}, free = 2 ** 30, tenant }) => {
  freeBytes = free;
  broker = new Broker({ limits, freeDiskBytes: () => freeBytes });
  if (tenant !== undefined) setTenant(tenant);
  const given: string[] = [];
  broker.shards[0].dispatcher.dropLog.report = queue => given.push(queue.remedy);
  const client = kind === 'clean' ? broker.connect({ clientId: 'c' }) : resume();
  client.subscribe('t', { qos: 1 });
  if (kind === 'away') client.cut();
  const publisher = broker.connect();
  const publish = () => {
    broker.advance(1000);
    publisher.publish('t', PAYLOAD, { qos: 1 });
    return broker.drops(DROP.QUEUE_FULL);
  };
  for (let sent = 0; publish() === 0; sent++) expect(sent).toBeLessThan(50);

  const explained = explain();
  expect(explained).toMatchObject({ reason: 'queue-full', bound: expect.stringContaining(bound) });
  expect(given).toHaveLength(1);
  for (const text of [...given, explained.remedy, ...broker.filling.map(queue => queue.remedy)])
    expect(text).toContain(remedy);

  FOLLOW[remedy]();
  broker.advance(1000);
  expect(explain().verdict).not.toBe('no');
  expect([publish(), publish(), publish()]).toEqual([1, 1, 1]);
});

interface OwnRow {
  /** The limit of bytes that the bridge or the queue has, or `limits.deadLetterBytesMax`. */
  bytesMax: number;
  quota?: number;
  free?: number;
}

const LETTERS = `${DEAD_LETTERS_ID_PREFIX}cloud`;
const OWN_ROWS: [clientId: string, remedy: string, before: OwnRow, after: Partial<OwnRow>][] = [
  [
    `${BRIDGE_ID_PREFIX}cloud`,
    "raise the bridge's queueMessagesMax and queueBytesMax",
    { bytesMax: 50_000 },
    { bytesMax: 500_000 },
  ],
  [
    `${QUEUE_ID_PREFIX}crew`,
    "raise the queue's messagesMax and bytesMax",
    { bytesMax: 50_000 },
    { bytesMax: 500_000 },
  ],
  [`${BRIDGE_ID_PREFIX}cloud`, DISK, { bytesMax: 50_000, free: 400_000 }, { free: 2 ** 30 }],
  [`${QUEUE_ID_PREFIX}crew`, DISK, { bytesMax: 50_000, free: 400_000 }, { free: 2 ** 30 }],
  [LETTERS, 'raise limits.deadLetterBytesMax', { bytesMax: 50_000 }, { bytesMax: 500_000 }],
  [LETTERS, QUOTA, { bytesMax: 500_000, quota: 200_000 }, { quota: 4_000_000 }],
];

it.each(OWN_ROWS)("the broker's own session %s: %s", async (clientId, remedy, before, after) => {
  broker = new Broker({ freeDiskBytes: () => freeBytes });
  const [shard] = broker.shards;
  const session = { tenant: 'default', clientId };
  const settled = async <T>(promise: Promise<T>): Promise<T> => {
    for (let round = 0; round < 4; round++) await broker.settle();
    broker.advance(1000);
    return promise;
  };
  /** Gives the session its limits as its bridge, its queue or its source of dead letters does. */
  const configure = ({ bytesMax, quota, free }: OwnRow) => {
    freeBytes = free ?? 2 ** 30;
    broker.limits.deadLetterBytesMax = bytesMax;
    setTenant({ quotas: { queuedBytesMax: quota } });
    const limits =
      clientId === LETTERS
        ? { queueBytesMax: letterBytesMaxOf(bytesMax, quota), queueDropPolicy: 'newest' }
        : { queueBytesMax: bytesMax, queueDropPolicy: 'newest', mayGrow: free !== undefined };
    return settled(
      editQueue(shard, { ...session, expirySeconds: 1000, limits: { queueMessagesMax: 1000, ...limits } }),
    );
  };
  const add = () => settled(append(shard, session, message('t', PAYLOAD), []));
  const given: string[] = [];
  shard.dispatcher.dropLog.report = queue => given.push(queue.remedy);
  await configure(before);
  for (let sent = 0; (await add()) === 'queued'; sent++) expect(sent).toBeLessThan(50);
  if (clientId === LETTERS) shard.dispatcher.dropLog.lettersWait('default', clientId);
  else countFull(shard, session);
  expect(JSON.stringify([given, broker.warnings])).toContain(remedy);

  await configure({ ...before, ...after });
  expect([await add(), await add(), await add()]).toEqual(['queued', 'queued', 'queued']);
});
