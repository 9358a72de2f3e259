/** The queues of attached sessions beyond the queue limits, on which all replicas must agree. */
import { expect, it } from 'vitest';
import { allowanceOf } from '../../../src/inbox/service/backlog-budget.js';
import { Session } from '../../../src/inbox/state/session.js';
import { BACKLOG_VERSION } from '../../../src/kv/replicated/records.js';
import { StoreCluster } from '../../kv/store-cluster.js';
import { attach, insert } from '../inbox-calls.js';

const LIMITS = {
  queueMessagesMax: 2,
  queueBytesMax: 100,
  queueDropPolicy: 'newest',
  connectedQueuesBytesMax: 10_000,
} as const;

const holding = (queueBytes: number, more: Partial<Session> = {}) =>
  Object.assign(new Session('t', 'c'), { attachment: 1, isCached: true, queueMessages: 9, queueBytes }, more);

it.each([
  ['nobody is behind', [], 10_000, 5000],
  [
    'stalled sessions hold half of the budget',
    [holding(6000, { isStalled: true }), holding(6000)],
    10_000,
    0,
  ],
  ['readers hold all of the budget', [holding(9000), holding(1000)], 5000, 0],
  ['the session that was behind has detached', [holding(20_000, { attachment: 0 })], 10_000, 5000],
  ['the totals are unknown', undefined, 100, 0],
])('the allowance when %s', (_, sessions, readingBytes, stalledBytes) => {
  expect(allowanceOf(LIMITS, sessions && new Set(sessions))).toEqual({ readingBytes, stalledBytes });
});

it.each([
  [BACKLOG_VERSION - 1, 2],
  [BACKLOG_VERSION, 5],
])(
  'at range version %i every replica queues %i of five messages, whatever its own budget is',
  (level, queued) => {
    const cluster = new StoreCluster(3, level);
    const [gateway] = cluster.stores;
    // A reply needs the other replicas.
    const reply = gateway.reply.bind(gateway);
    gateway.reply = callId => {
      cluster.pass(200);
      return reply(callId);
    };
    gateway.ranges.inbox.setLimits({ ...LIMITS, queueBytesMax: 10_000 });
    attach(gateway, { clientId: 'c' });
    for (const payload of 'abcde') insert(gateway, payload, { targets: [{ clientId: 'c' }] });
    cluster.pass(1000);
    expect(cluster.stores.map(({ ranges }) => ranges.inbox.localSessions.messages)).toEqual([
      queued,
      queued,
      queued,
    ]);
  },
);
