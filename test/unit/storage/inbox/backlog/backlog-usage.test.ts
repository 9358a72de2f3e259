/** The queues of attached sessions beyond the queue limits, on which all replicas must agree. */
import { expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { writeSeqs } from '../../../../../src/common/contract/inbox-messages.js';
import {
  BudgetDivider,
  BudgetMeter,
  GRACE_MS,
} from '../../../../../src/storage/inbox/backlog/backlog-usage.js';
import { budgetPartOf } from '../../../../../src/storage/inbox/state/growth.js';
import { SessionRecord } from '../../../../../src/storage/inbox/state/session-record.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { BACKLOG_VERSION } from '../../../../../src/storage/kv/migrate/old-rules.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { attach, insert, insertRequest } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';

const LIMITS = {
  queueMessagesMax: 2,
  queueBytesMax: 100,
  queueDropPolicy: 'newest',
  connectedQueuesBytesMax: 10_000,
} as const;

const holding = (queueBytes: number, more: Partial<SessionRecord> = {}) =>
  Object.assign(
    new SessionRecord('t', 'c'),
    { attachment: 1, isCached: true, queueMessages: 9, queueBytes, grownFromBytes: 0 },
    more,
  );

it.each([
  ['nobody is behind', [], 10_000, 5000],
  [
    'stalled sessions hold half of the budget',
    [holding(6000, { isStalled: true }), holding(6000)],
    10_000,
    0,
  ],
  ['readers hold more than the budget', [holding(9000), holding(2000)], 5000, 0],
  ['the session that was behind has detached', [holding(20_000, { attachment: 0 })], 10_000, 5000],
])('the parts of the budget when %s', (_, sessions, readingBytes, stalledBytes) => {
  const [meter, backlogged] = [new BudgetMeter(), new Set(sessions)];
  meter.measure(backlogged);
  for (const session of sessions) session.queueMessages--;
  expect(partsOf(meter, backlogged)).toEqual([readingBytes, stalledBytes]);
});

function partsOf(meter: BudgetMeter, backlogged: Set<SessionRecord>): number[] {
  const budget = LIMITS.connectedQueuesBytesMax;
  const [divider, usage] = [new BudgetDivider(), meter.measure(backlogged)];
  divider.sharesOf(usage, budget, 0);
  const shares = divider.sharesOf(usage, budget, GRACE_MS);
  return [false, true].map(isStalled => budgetPartOf(holding(0, { isStalled }), budget, shares));
}

it('a client that has acknowledged nothing takes nothing from readers, even before it is known to have stalled', () => {
  const [meter, reader] = [new BudgetMeter(), holding(2000)];
  const backlogged = new Set([holding(9000), reader]);
  meter.measure(backlogged);
  reader.queueMessages--;
  expect(partsOf(meter, backlogged)).toEqual([10_000, 0]);
});

it('each burst above the budget has a grace period of its own', () => {
  const divider = new BudgetDivider();
  const readersAt = (nowMs: number, readingBytes: number) =>
    divider.sharesOf({ grownBytes: readingBytes, readingBytes, readers: 4 }, 100, nowMs).readers;
  for (const startMs of [10_000, 20_000]) {
    expect([0, 2999, 3000].map(ms => readersAt(startMs + ms, 101))).toEqual([1, 1, 4]);
    expect(readersAt(startMs + 4000, 100)).toBe(1);
  }
});

it.each([
  ['all of it during a short burst', 1000, [13, 20]],
  ['half of it each afterwards', 4000, [12, 14]],
])(
  'a gateway without replicas gives one reader the whole budget, and two readers %s',
  (_, exceededMs, queued) => {
    const cluster = new GatewayCluster();
    for (const { ranges } of cluster.stores) ranges.inbox.limits.set(LIMITS);
    const publish = (topic: string, count: number) => {
      for (let n = 0; n < count; n++)
        cluster.gateway.ask(1, OP.INBOX_INSERT, insertRequest(message(topic, 'x'.repeat(970))));
      cluster.pass(500);
      return cluster.stores[0].ranges.inbox.localSessions.messages;
    };
    const readers = ['ann', 'zoe'].map(clientId => cluster.connect(clientId, clientId));
    expect([publish('ann', 20), publish('zoe', 4)]).toEqual([10, 14]);
    for (const attachment of readers)
      cluster.gateway.ask(1, OP.INBOX_ACKED, writer => writeSeqs(writer, attachment, [1]));
    cluster.pass(exceededMs);
    expect([publish('ann', 20), publish('zoe', 20)]).toEqual(queued);
    const [first, ...others] = cluster.states(SERVICE.SESSIONS).slice(0, 3);
    expect(others).toEqual([first, first]);
  },
);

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
