/** The division of one sink among its tenants. test/e2e/all-tenants.test.ts has the sessions. */
import { crc32 } from 'node:zlib';
import { expect, it } from 'vitest';
import { bridgeErrors, bridges } from '../../../../src/broker/config/bridges.js';
import { Publication } from '../../../../src/broker/mqtt/message/publication.js';
import { MemoryAccount } from '../../../../src/broker/mqtt/thread/memory-ledger.js';
import { Message } from '../../../../src/common/contract/message.js';
import { decodeBatch, type SinkRecord } from '../../../../src/integrations/connector/sink-record.js';
import type { Outcome } from '../../../../src/integrations/sink/outcome.js';
import { Sink } from '../../../../src/integrations/sink/sink.js';
import { SILENT } from '../../../support/unit/admin/api/calls.js';

const SETTINGS = { url: 'http://far', topics: [{ filter: '#' }], allTenants: true };
const STORED: Outcome = { kind: 'stored' };
const DOWN: Outcome = { kind: 'failed', reason: 'the row of initech is locked' };

/** Returns a sink with a queue for each tenant. A payload is `TENANT NUMBER`. */
function start(more: object = {}, memory = new MemoryAccount(192 * 2 ** 20)) {
  const target = { answer: (_: readonly SinkRecord[]): Outcome => STORED, written: [] as SinkRecord[] };
  const queues = new Map<string, { unacknowledged: Set<number>; last: number; sent: number }>();
  const writes: (() => void)[] = [];
  const letters: string[] = [];
  let nowMs = 0;
  let last: Outcome = STORED;
  const sink = new Sink({
    name: 'sink',
    settings: bridges.parse({ sink: { ...SETTINGS, ...more } }).sink!,
    env: {
      clock: { clusterMs: () => nowMs, monotonicMs: () => nowMs },
      random: { u32: () => 1 },
      log: SILENT,
    },
    memory,
    savedDates: { read: () => undefined, isReading: () => false, save: () => {} },
    write: ({ batch, tenants, isPipelined }, done) =>
      writes.push(() => {
        const records = decodeBatch(batch as Buffer, 'sink', tenants!, crc32);
        last = isPipelined && last.kind !== 'stored' ? DOWN : target.answer(records);
        if (last.kind === 'stored') target.written.push(...records);
        done(last);
      }),
    deadLetter(_, __, done, { tenant }) {
      letters.push(tenant!);
      done('kept');
    },
    flushSoon: () => {},
    onStateChanged: () => {},
  });
  sink.onLocalReady([]);
  const push = (tenant: string, seq: number, payload: Buffer, acknowledge = () => {}) => {
    const message = Object.assign(new Message(), { topic: Buffer.from(`t/${seq}`), payload, qos: 1 });
    sink.push({ publication: Publication.of(message), seq, tenant, acknowledge });
  };
  return {
    sink,
    target,
    letters,
    push,
    enqueue(tenant: string, count: number) {
      const unacknowledged = new Set(Array.from({ length: count }, (_, at) => at + 1));
      queues.set(tenant, { unacknowledged, last: count, sent: 0 });
    },
    loseSession(tenant: string) {
      sink.forgetStoredOf(tenant);
      queues.get(tenant)!.sent = 0;
    },
    /** Lets the queues send in the order of their creation, and the target answer one request. */
    step(count = 1) {
      for (let left = count; left > 0; left--) {
        for (const [tenant, queue] of queues)
          while (queue.sent < queue.last && !sink.isFullFor(tenant)) {
            const seq = ++queue.sent;
            if (queue.unacknowledged.has(seq))
              push(tenant, seq, Buffer.from(`${tenant} ${seq}`), () => queue.unacknowledged.delete(seq));
          }
        nowMs += 100;
        sink.flush();
        writes.shift()?.();
      }
    },
    waiting: (tenant: string) => queues.get(tenant)!.unacknowledged.size,
  };
}

it("a tenant's backlog does not keep the others waiting, and each record has its own tenant", () => {
  const world = start({ batchMessagesMax: 10 });
  world.enqueue('flood', 10_000);
  world.step(5);
  for (const tenant of ['a', 'b']) world.enqueue(tenant, 3);
  world.step(10);
  expect([world.waiting('a'), world.waiting('b')]).toEqual([0, 0]);
  expect(world.waiting('flood')).toBeGreaterThan(9_000);
  expect(
    world.target.written.filter(({ tenant, payload }) => !`${payload}`.startsWith(`${tenant} `)),
  ).toEqual([]);
});

it("a tenant's bad messages do not stop the others, and become its own dead letters", () => {
  const world = start();
  world.target.answer = records =>
    records.some(({ tenant }) => tenant === 'bad') ? { kind: 'rejected', reason: 'invalid' } : STORED;
  world.enqueue('bad', 400);
  world.enqueue('good', 3);
  world.step(60);
  expect([world.waiting('good'), new Set(world.letters)]).toEqual([0, new Set(['bad'])]);
});

it('the loss of one session repeats only its messages, with the same ids', () => {
  const world = start();
  world.step();
  for (const tenant of ['a', 'b']) world.enqueue(tenant, 2);
  world.target.answer = () => {
    world.target.answer = () => STORED;
    world.loseSession('a');
    return STORED;
  };
  world.step(5);
  const { written } = world.target;
  expect(written.map(({ payload }) => `${payload}`)).toEqual(['a 1', 'a 2', 'b 1', 'b 2', 'a 1', 'a 2']);
  expect([new Set(written.map(({ id }) => id)).size, world.waiting('a'), world.waiting('b')]).toEqual([
    4, 0, 0,
  ]);
});

it('a flood at QoS 0 leaves memory for the other tenants while the target is down', () => {
  const world = start({ batchBytesMax: 2 ** 26 });
  const payload = Buffer.alloc(2 ** 20);
  for (let at = 0; at < 70; at++) world.push('flood', 0, payload);
  const dropped = world.sink.status.out.dropped.congested;
  world.push('quiet', 0, payload);
  expect([dropped > 0, world.sink.status.out.dropped.congested]).toEqual([true, dropped]);
});

it('sinks share their memory, leave room for each other, and release it when they close', () => {
  const memory = new MemoryAccount(27 * 2 ** 20);
  const worlds = [start({}, memory), start({}, memory)];
  const payload = Buffer.alloc(900_000);
  for (const { push } of worlds) for (let at = 0; at < 20; at++) push('flood', 0, payload);
  expect(worlds.map(({ sink }) => sink.status.out.dropped.congested)).toEqual([10, 17]);
  memory.lackedBytes = 0;
  worlds[0]!.sink.forecast(0, 900_000, 'flood');
  expect(memory.lackedBytes).toBe(0);
  expect(worlds.map(({ sink }) => sink.close())).toEqual([10, 3]);
  expect([memory.bytes, memory.chargeOf('flood')]).toEqual([0, 0]);
});

it('holds a bounded amount while the target is down, however many tenants have a message', () => {
  const world = start();
  const payload = Buffer.alloc(900_000);
  let held = 0;
  while (held < 100 && !world.sink.isFullFor(`t${held}`)) world.push(`t${held++}`, 1, payload);
  expect(held).toBe(9);
});

it('tells a tenant neither the target nor its errors', () => {
  const world = start();
  world.target.answer = () => DOWN;
  world.step();
  expect(JSON.stringify(world.sink.forecast(1, 1))).toMatch(/far.*initech/);
  expect(JSON.stringify(world.sink.forecast(1, 1, 'acme'))).not.toMatch(/far|initech/);
});

it.each([
  [{ allTenants: undefined, tenant: '*' }, 'set allTenants'],
  [{ tenant: 'acme' }, 'only one of tenant and allTenants'],
  [{ url: 'mqtt://far' }, 'allTenants does not apply'],
  [{ sparkplug: 'json', storeQos0: true }, 'only for one tenant'],
])('refuses the settings %j', (more, words) => {
  expect(bridgeErrors({ sink: { ...SETTINGS, ...more } }).join()).toContain(words);
});
