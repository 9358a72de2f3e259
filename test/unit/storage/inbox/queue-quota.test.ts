/** Backlogs and dead letters in a tenant with `quotas.queuedBytesMax`. */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { append, editQueue } from '../../../../src/broker/mqtt/operator/stored-queues.js';
import { countedBytesOf } from '../../../../src/broker/tenants/queue-quota.js';
import { usageOf } from '../../../../src/broker/tenants/tenants.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../../src/common/contract/dead-letters.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const QUOTA = 100_000;
const PAYLOAD = 'x'.repeat(1000);
const GROWING = {
  backlogAwaySecondsMax: 3600,
  backlogWhileConnected: true,
  connectedQueuesBytesMax: 2 ** 28,
};

let broker: Broker;
beforeEach(() => {
  broker = new Broker({ limits: { queueMessagesMax: 5, ...GROWING }, freeDiskBytes: () => 2 ** 30 });
  setQuotas({ queuedBytesMax: QUOTA });
});
afterEach(() => broker.close());

function setQuotas(quotas: object): void {
  const record = JSON.stringify({ name: 'default', state: 'active', changedAtMs: 0, quotas });
  broker.shards[0].tenants.apply([['$records/tenant/default', record]]);
  broker.advance(1000);
}

const resume = (clientId: string) => broker.connect({ clientId, expiry: 100_000, clean: false });
const figures = () => broker.usage.ofCluster('default');
const heldShare = () => usageOf(figures()).queuedBytes / QUOTA;

function subscriber(clientId: string, filter = clientId) {
  const client = resume(clientId);
  client.subscribe(filter, { qos: 1 });
  return client;
}

/** Publishes slowly enough for the stores' reports, and returns the number of messages that were accepted. */
function accepted(topic: string, count: number, payload = PAYLOAD, afterEach = () => {}): number {
  const publisher = broker.connect();
  let sum = 0;
  for (let n = 1; n <= count; n++) {
    if (!publisher.publish(topic, payload, { qos: 1 }).reasonCode) sum++;
    afterEach();
    if (n % 5 === 0) broker.advance(300);
  }
  return sum;
}

it('an absent device fills the whole quota, and a connected backend gets every message', () => {
  subscriber('display', 'plant').cut();
  const backend = subscriber('backend', 'plant');
  let received = 0;
  accepted('plant', 150, PAYLOAD, () => (received += backend.receive().length));
  expect(received).toBe(150);
  expect(heldShare()).toBeCloseTo(1, 1);
  expect(resume('display').receive().length).toBeGreaterThanOrEqual(95);
});

it('a backlog takes no room from other queues, whatever the sizes of its messages', () => {
  for (const clientId of ['a', 'b']) subscriber(clientId).cut();
  accepted('a', 5, 'x');
  accepted('a', 100);
  expect(countedBytesOf(figures())).toBeLessThan(500);
  expect(accepted('b', 5, 'x'.repeat(19_000))).toBe(5);
});

it('a connected client may fall behind by the unused quota beside such a backlog, and stops nobody', () => {
  subscriber('away').cut();
  accepted('away', 100);
  subscriber('stalled');
  expect(accepted('stalled', 150)).toBeGreaterThanOrEqual(90);
  expect(heldShare()).toBeLessThan(2.1);
  subscriber('other').cut();
  expect(accepted('other', 10)).toBe(5);
});

it('clients that fall behind and leave, one after another, hold at most 2.5 times the quota beyond their limits', () => {
  for (const clientId of 'abc') {
    const client = subscriber(clientId);
    accepted(clientId, 110);
    client.cut();
    broker.advance(300);
  }
  expect(heldShare() - countedBytesOf(figures()) / QUOTA).toBeCloseTo(2.5, 1);
});

it('a restart remembers the growth, and the room returns when the backlog has been read', () => {
  subscriber('a').cut();
  const count = accepted('a', 120);
  const before = countedBytesOf(figures());
  broker = broker.crashed();
  setQuotas({ queuedBytesMax: QUOTA });
  expect([countedBytesOf(figures()), accepted('a', 1)]).toEqual([before, 0]);
  const back = resume('a');
  expect(back.receive()).toHaveLength(count);
  back.cut();
  broker.advance(1000);
  expect([countedBytesOf(figures()), heldShare()]).toEqual([0, 0]);
  expect(accepted('a', 120)).toBe(count);
});

async function settled<T>(promise: Promise<T>): Promise<T> {
  for (let round = 0; round < 4; round++) await broker.settle();
  return promise;
}

/** Gives a source letters of 5 % of the quota each, within a quarter of it. Returns the result of the last one. */
async function giveUp(source: string, count: number) {
  const [shard] = broker.shards;
  const session = { tenant: 'default', clientId: DEAD_LETTERS_ID_PREFIX + source };
  const limits = { queueMessagesMax: 1000, queueBytesMax: QUOTA / 4, queueDropPolicy: 'oldest' } as const;
  await settled(editQueue(shard, { ...session, expirySeconds: 1000, limits }));
  const results = [];
  while (results.length < count) {
    results.push(await settled(append(shard, session, message('job', 'x'.repeat(4950)), [])));
    broker.advance(300);
  }
  return results.at(-1);
}

it('the dead letters of many sources stay near the quota, and refuse no message', async () => {
  const results = [];
  for (const source of 'abcdefg') results.push(await giveUp(source, 5));
  expect([results[0], results.at(-1)]).toEqual(['queued', 'displaced']);
  expect(heldShare()).toBeCloseTo(1.15, 1);
  subscriber('backend');
  expect(accepted('backend', 20)).toBe(20);
});

it('a backlog that fills the quota leaves half of it to dead letters, and all of it to a connected client', async () => {
  subscriber('away').cut();
  expect(accepted('away', 120)).toBeGreaterThanOrEqual(95);
  expect([await giveUp('a', 5), await giveUp('b', 4)]).toEqual(['queued', 'queued']);
  subscriber('stalled');
  expect(accepted('stalled', 150)).toBeGreaterThanOrEqual(90);
});

it('dead letters take none of the sessions that a tenant may have, also after a restart', async () => {
  await giveUp('a', 1);
  expect(usageOf(figures()).persistentSessions).toBe(0);
  broker = broker.crashed();
  setQuotas({ persistentSessionsMax: 1 });
  expect(resume('device').closed).toBe(false);
});
