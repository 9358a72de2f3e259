/** Publishers wait for a full sink or queue with `whenFull: wait`. */

import { generate } from 'mqtt-packet';
import { afterEach, expect, it, vi } from 'vitest';
import { bridges } from '../../../../../src/broker/config/bridges.js';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { publish } from '../../../../../src/broker/mqtt/operator/operator-publisher.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { OUTCOME, QUEUE_FRAME } from '../../../../../src/common/contract/queues.js';
import { tapsOfBridge } from '../../../../../src/integrations/bridge/taps.js';
import { Members } from '../../../../../src/integrations/queue/members.js';
import type { InboxCoprocessor } from '../../../../../src/storage/inbox/inbox.js';
import { CAPACITY_VERSION } from '../../../../../src/storage/kv/migrate/old-rules.js';
import { randomFor } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { openWaitingOwner } from '../../../../support/unit/broker/mqtt/publish/full-queue.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const OWNER = { tenant: 'default', clientId: '$bridge/hook' };
let broker: Broker;
afterEach(() => broker.close());

/** Returns a sink that holds two messages of the topic `t`. */
function open(given = new Broker()): TestClient {
  broker = given;
  return openWaitingOwner(broker, OWNER.clientId);
}

function send(client: TestClient, payloads: string, qos: 0 | 1 | 2 = 1): void {
  for (const payload of payloads) {
    client.sendPublish('t', payload, { qos });
    broker.pump();
  }
}

function expectAnswers(client: TestClient, count: number, cmd = 'puback'): void {
  for (let n = 0; n < count; n++) expect(client.take(cmd).reasonCode ?? 0).toBe(0);
  client.expectNothing();
}

function drain(sink: TestClient): string {
  let payloads = '';
  for (let round = 0; round < 3; round++) {
    payloads += sink.receive().join('');
    broker.advance(500);
  }
  return payloads;
}

it.each([
  [3, 1, true],
  [4, 1, false],
  [4, 2, false],
  [5, 1, true],
  [5, 2, true],
] as const)(
  'version %i waits at QoS %i, and everybody gets each message once and in order',
  (version, qos, clean) => {
    const sink = open();
    const [device, other, watcher] = [broker.connect({ version, clean }), broker.connect(), broker.connect()];
    const cmd = qos === 1 ? 'puback' : 'pubrec';
    watcher.subscribe('#');
    send(device, 'abcdef', qos);
    broker.advance(1000);
    expectAnswers(device, 2, cmd);
    other.publish('elsewhere', '-', { qos: 1 });
    expect(broker.filling).toMatchObject([{ ...OWNER, messages: 3, leftMs: 0, waitsWhenFull: true }]);
    expect(drain(sink)).toBe('abcdef');
    expectAnswers(device, 4, cmd);
    expect([watcher.payloads().join(''), broker.drops(DROP.QUEUE_FULL)]).toEqual(['abc-def', 0]);
  },
);

it.each([4, 5] as const)(
  'version %i gets the acknowledgements for the part of a batch that fits',
  version => {
    broker = new Broker();
    // A topic of one byte forms no batch.
    const sink = openWaitingOwner(broker, OWNER.clientId, undefined, 'jobs');
    const device = broker.connect({ version });
    device.sendPublish('jobs', 'a', { qos: 1 });
    broker.pump();
    expectAnswers(device, 1);
    const packets = [...'bcdef'].map((payload, at) =>
      generate(
        { cmd: 'publish', topic: 'jobs', payload, qos: 1, messageId: 10 + at, dup: false, retain: false },
        { protocolVersion: version },
      ),
    );
    device.socket.send(Buffer.concat(packets));
    broker.advance(1000);
    expect(broker.filling).toMatchObject([{ messages: 6 }]);
    expect(device.take('puback').messageId).toBe(10);
    device.expectNothing();
    expect(drain(sink)).toBe('abcdef');
    for (const messageId of [11, 12, 13, 14]) expect(device.take('puback').messageId).toBe(messageId);
    device.expectNothing();
  },
);

it.each([1, 2] as const)(
  "MQTT 3 loses no message at QoS %i to the tenant's quota, and does not loop",
  qos => {
    const sink = open();
    const record = { name: 'default', state: 'active', changedAtMs: 0, quotas: { queuedBytesMax: 1 } };
    broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
    const backend = broker.connect({ clientId: 'backend', clean: false, expiry: 600 });
    backend.subscribe('other', { qos: 1 });
    send(broker.connect(), 'a');
    broker.advance(1000);
    // A session that has no room stops nobody.
    expect(broker.connect({ version: 4 }).publish('other', '-', { qos: 1 }).cmd).toBe('puback');

    const attempt = () => {
      const device = broker.connect({ clientId: 'device', version: 4, clean: false });
      device.sendPublish('t', 'b', { qos, id: 7 });
      broker.advance(1000);
      device.expectNothing();
      return device;
    };
    const [first, second] = [attempt().closed, attempt()];
    expect([first, second.closed]).toEqual([true, false]);
    expect(drain(sink) + drain(sink)).toBe('ab');
    expectAnswers(second, 1, qos === 1 ? 'puback' : 'pubrec');
  },
);

it("a delayed message that is due waits for the tenant's quota, and arrives once", () => {
  const sink = open();
  const record = { name: 'default', state: 'active', changedAtMs: 0, quotas: { queuedBytesMax: 1 } };
  broker.shards[0].tenants.apply([['$records/tenant/default', JSON.stringify(record)]]);
  const [device, watcher] = [broker.connect(), broker.connect()];
  watcher.subscribe('t');
  send(device, 'a');
  device.sendPublish('$delayed/2/t', 'b', { qos: 1 });
  broker.advance(5000);
  expect([drain(sink) + drain(sink), watcher.payloads().join('')]).toEqual(['ab', 'ab']);
});

it('a client that reconnects and resends adds nothing to the queue, and its will does not wait', () => {
  const sink = open();
  const options = { clientId: 'device', version: 4, clean: false } as const;
  send(broker.connect({ ...options, will: { topic: 't', payload: Buffer.from('W'), qos: 1 } }), 'abcd');
  for (let n = 0; n < 3; n++) send(broker.connect(options), 'cd');
  expect(broker.drops(DROP.STORE_UNAVAILABLE)).toBe(5);
  expect(drain(sink)).toBe('abcWcd');
});

it('waiting publishers hold no slot of the store, and take turns when the gate opens', () => {
  const sink = open();
  const { storeRequests } = broker.shards[0].io.workLimits;
  const [withheld, ...held] = Array.from({ length: 6 }, () => broker.connect());
  send(withheld, 'abc');
  withheld.sendPublish('elsewhere', '-', { qos: 1 });
  for (const [at, device] of held.entries()) send(device, `${at}`);
  expect(storeRequests.count).toBe(0);
  const others = Array.from({ length: storeRequests.limitMin - 1 }, () => storeRequests.begin());
  expect(sink.receive().join('')).toBe('abc');
  broker.advance(200);
  // With one free slot, the first message above the bound closes the gate before the last publisher has passed it.
  expect(broker.store.inbox.memory.messages).toBe(3);
  for (const ticket of others) storeRequests.end(ticket);
  expect(drain(sink)).toBe('01234');
  for (const device of held) expectAnswers(device, 1);
});

it('a bridge makes publishers wait, but not its own incoming messages', () => {
  const bridge = open();
  const topics = [{ filter: 't', direction: 'both' }];
  const { hook } = bridges.parse({ hook: { url: 'mqtt://far', topics, whenFull: 'wait' } });
  broker.shards[0].dispatcher.taps.set(OWNER.clientId, tapsOfBridge('hook', hook));
  bridge.subscribe('t', { qos: 1, nl: true });
  const [device, watcher] = [broker.connect(), broker.connect()];
  watcher.subscribe('t');
  send(device, 'abcd');
  expectAnswers(device, 2);
  send(bridge, 'I');
  expect(watcher.payloads().join('')).toBe('abcI');
});

it('a message of the API is refused', async () => {
  const sink = open();
  send(broker.connect(), 'abc');
  const outcome = publish(broker.shards[0], {
    tenant: 'default',
    messages: [{ topic: 't', payloadBase64: 'eA==', qos: 1 }],
  });
  await broker.settle();
  expect([await outcome, drain(sink)]).toEqual([{ kind: 'ok', value: ['refused'] }, 'abc']);
});

it('QoS 0 is dropped and counted', () => {
  open();
  send(broker.connect(), 'abc', 0);
  expect([broker.store.inbox.memory.messages, broker.drops(DROP.QUEUE_FULL)]).toEqual([2, 1]);
});

it('a sink that is removed holds nobody', () => {
  const sink = open();
  const device = broker.connect();
  send(device, 'abcd');
  sink.cut();
  broker.advance(300);
  expectAnswers(device, 2);
  broker.shards[0].dispatcher.taps.set(OWNER.clientId, []);
  broker.advance(100);
  expectAnswers(device, 2);
});

it('publishers wait even if many other sessions are full', () => {
  const crowded = new Broker({ limits: { queueMessagesMax: 1 } });
  for (let n = 0; n < 20; n++) crowded.connect({ clientId: `!${n}`, expiry: 60 }).subscribe('t', { qos: 1 });
  open(crowded);
  const device = broker.connect({ version: 4 });
  send(device, 'abc');
  expectAnswers(device, 2);
});

it('a publisher is disconnected during an upgrade, and waits after it', () => {
  const upgrading = new Broker();
  const range: InboxCoprocessor = upgrading.store.inbox.proposer.coprocessors[0];
  range.setVersion(CAPACITY_VERSION - 1);
  const frozen = vi.spyOn(range, 'setVersion').mockReturnValue();
  const sink = open(upgrading);
  const [before, after] = [broker.connect({ version: 4 }), broker.connect({ version: 4 })];
  send(before, 'abc');
  expectAnswers(before, 2);
  expect(before.closed).toBe(true);
  frozen.mockRestore();
  range.setVersion(CAPACITY_VERSION);
  broker.advance(2100);
  send(after, 'c');
  expectAnswers(after, 0);
  expect(drain(sink)).toBe('abc');
});

/** Opens the queue `crew`, fills it, and leaves its jobs where they are. */
function openFullQueue(
  report: ConstructorParameters<typeof Members>[2] = () => undefined,
  limits = {},
): Members {
  broker = new Broker({ limits: { pendingPublishBytesMax: 1024, ...limits } });
  const [shard] = broker.shards;
  shard.sessions.queues = new Map([['default', new Map([['crew', 't']])]]);
  const members = new Members(shard, { random: randomFor('members') }, report);
  shard.sessions.queueMembers = members;
  openWaitingOwner(broker, '$bridge/queue/crew', 'crew');
  send(broker.connect(), 'abc');
  return members;
}

it.each([
  [4, 1, true],
  [5, 1, false],
  [5, 2, true],
] as const)('a worker of version %i does not wait for its own queue at QoS %i', (version, qos, clean) => {
  openFullQueue();
  const [worker, other] = [broker.connect({ version, clean }), broker.connect({ version })];
  worker.subscribe('$queue/crew', { qos: 1 });
  other.subscribe('$share/other/elsewhere', { qos: 1 });
  for (const client of [worker, other]) send(client, 'def', qos);
  expectAnswers(worker, 3, qos === 1 ? 'puback' : 'pubrec');
  expectAnswers(other, 0);
});

it.each(['$queue/crew', '$share/crew/t'])(
  'the messages of a worker do not hold up its subscription to %s',
  filter => {
    openFullQueue();
    const worker = broker.connect();
    send(worker, 'de');
    worker.subscribe(filter, { qos: 1 });
    expectAnswers(worker, 2);
  },
);

it('a worker leaves its queue when it closes, although its last messages still wait for a rate', () => {
  const report = vi.fn();
  openFullQueue(report, { clientBytesPerSecondMax: 1000 });
  const worker = broker.connect();
  worker.subscribe('$queue/crew', { qos: 1 });
  for (const bytes of [5000, 1]) worker.sendPublish('result', Buffer.alloc(bytes));
  broker.advance(2000);
  worker.cut();
  expect(report.mock.lastCall![2]).toEqual({ kind: QUEUE_FRAME.LEFT });
  broker.advance(3000);
});

it('a worker that leaves names the last job that has reached it', () => {
  const report = vi.fn();
  const members = openFullQueue(report);
  const worker = broker.connect();
  worker.subscribe('$queue/crew', { qos: 1 });
  const [queue, member] = report.mock.lastCall!;
  const message = Object.assign(new Message(), { topic: Buffer.from('t'), qos: 1 });
  members.onJob(queue, member, 7, Publication.of(message));
  worker.cut();
  expect(report.mock.calls.slice(-2).map(([, , body]) => body)).toEqual([
    { kind: QUEUE_FRAME.LEAVING, token: 7 },
    { kind: QUEUE_FRAME.LEFT },
  ]);
});

it('a worker gets no job while its results wait for a sink in such numbers that it would soon go unheard', () => {
  const report = vi.fn();
  const members = openFullQueue(report);
  const [sink, worker] = [openWaitingOwner(broker, OWNER.clientId), broker.connect()];
  worker.subscribe('$queue/crew', { qos: 1 });
  const [queue, member] = report.mock.lastCall!;
  const message = Object.assign(new Message(), { topic: Buffer.from('t'), qos: 1 });
  send(worker, 'abc');
  for (let n = 0; n < 5; n++) worker.sendPublish('t', Buffer.alloc(10_000), { qos: 1 });
  broker.advance(2000);
  members.onJob(queue, member, 1, Publication.of(message));
  expect(report.mock.lastCall![2]).toMatchObject({ outcome: OUTCOME.BUSY });
  for (let round = 0; round < 2; round++) drain(sink);
  members.onJob(queue, member, 2, Publication.of(message));
  members.tick();
  broker.advance(100);
  worker.take('publish');
});
