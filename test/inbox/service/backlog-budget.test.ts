/** The queues of attached sessions beyond the queue limits, on which all replicas must agree. */
import { expect, it } from 'vitest';
import { BacklogBudget, cautiousAllowance, GRACE_MS } from '../../../src/inbox/service/backlog-budget.js';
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
  ['readers have long held more than the budget', [holding(9000), holding(2000)], 5000, 0],
  ['the session that was behind has detached', [holding(20_000, { attachment: 0 })], 10_000, 5000],
])('the allowance when %s', (_, sessions, readingBytes, stalledBytes) => {
  expect(new BacklogBudget().allowanceFor(LIMITS, new Set(sessions), GRACE_MS)).toEqual({
    readingBytes,
    stalledBytes,
  });
});

it('readers keep the budget until stalled sessions can be told from them', () => {
  const budget = new BacklogBudget();
  budget.allowanceFor(LIMITS, new Set(), 50_000);
  const over = new Set([holding(9000), holding(2000)]);
  const at = (ms: number) => budget.allowanceFor(LIMITS, over, 50_000 + ms).readingBytes;
  expect([at(GRACE_MS - 1), at(GRACE_MS)]).toEqual([10_000, 5000]);
});

it('a gateway that does not know the totals allows only the bytes of one queue', () => {
  expect(cautiousAllowance(LIMITS)).toEqual({ readingBytes: 100, stalledBytes: 0 });
});

it.each([
  [BACKLOG_VERSION - 1, 2],
  [BACKLOG_VERSION, 5],
])(
  'at range version %i every replica queues %i of five messages, whatever its own budget is',
  (version, queued) => {
    const cluster = new StoreCluster(3, version);
    const [gateway] = cluster.stores;
    // A reply needs the other replicas.
    const reply = gateway.reply.bind(gateway);
    gateway.reply = callId => {
      cluster.pass(200);
      return reply(callId);
    };
    gateway.ranges.inbox.limits.set({ ...LIMITS, queueBytesMax: 10_000 });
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
