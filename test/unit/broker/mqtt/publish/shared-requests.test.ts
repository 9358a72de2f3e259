/** The messages of many connections in one turn share their requests to the store, with the effects of single requests. */

import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { keyOf } from '../../../../../src/admin/ops/storage/ranges.js';
import { InsertCall } from '../../../../../src/broker/mqtt/dispatch/insert-call.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../../src/common/base/timings.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { cases } from '../../../../support/seed.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const KEEP = { expiry: 1000, clean: false } as const;
const QOS1 = { qos: 1 } as const;
const QOS2 = { qos: 2 } as const;
let broker: Broker;
afterEach(() => broker.close());

/** Opens a broker whose first thread knows what its store takes. */
function open(options: BrokerOptions = {}): void {
  broker = new Broker(options);
  subscriber('first', 'first').cut();
  broker.connect().publish('first', '', QOS1);
}

function subscriber(clientId: string, filter: string, options = {}): TestClient {
  const client = broker.connect({ ...KEEP, clientId });
  client.subscribe(filter, { qos: 1, ...options });
  return client;
}

/** Proposes to split the sessions in front of the client id `m`. */
function split(): void {
  const { id, epoch } = broker.store.inbox.proposer.ranges[0].descriptor;
  broker.store.raft.split(id, epoch, 1, 1, keyOf(SERVICE.SESSIONS, 'default/m'));
}

/** Makes the first thread look up the receivers of topics, so that later messages are dispatched at once. */
function route(...topics: string[]): void {
  const client = broker.connect();
  for (const topic of topics) client.publish(topic, '');
  for (const { socket } of broker.open) socket.packets.length = 0;
}

/** Returns the number of requests that the messages of one turn take. */
function requestsOf(act: () => void): number {
  const before = broker.asked.get(OP.INBOX_INSERT)!;
  act();
  broker.pump();
  return broker.asked.get(OP.INBOX_INSERT)! - before;
}

const range = (count: number) => Array.from({ length: count }, (_, at) => at);
const codeOf = (client: TestClient) => client.take('puback').reasonCode ?? 0;

describe.each(['one range', 'two ranges', 'chunks'])('with %s', shape => {
  function openShape(options: BrokerOptions = {}): void {
    open({ ...options, chunkSessions: shape === 'chunks' ? 1 : undefined });
    if (shape === 'two ranges') split();
    broker.advance(300);
    expect(broker.store.inbox.proposer.ranges).toHaveLength(shape === 'two ranges' ? 2 : 1);
  }

  it.each(['t/+', '$share/g/t/+'])('clean and persistent devices share their requests to %s', filter => {
    openShape();
    const backend = subscriber('backend', filter);
    const devices = range(64).map(at => broker.connect({ clientId: `x${at}`, ...(at % 2 && KEEP) }));
    route('t/0');
    const publish = () => devices.map((device, at) => device.sendPublish(`t/${at}`, `${at}`, QOS1));
    expect(requestsOf(publish)).toBe(2);
    expect(devices.map(codeOf)).toEqual(devices.map(() => 0));
    expect(backend.receive()).toEqual(range(64).map(String));
  });

  it.each(['t/+', '$share/g/t/+', 'other'])('QoS 2 messages share requests, and reach %s once', filter => {
    openShape();
    const backends = ['a', 'z'].map(clientId => subscriber(clientId, filter, QOS2));
    const connect = (at: number) => broker.connect({ clientId: `x${at}`, ...(at < 6 && KEEP) });
    const received = () => backends.flatMap(backend => backend.receive()).sort();
    const copiesOf = (payloads: number[]) =>
      payloads.flatMap(at => range({ t: 2, $: 1, o: 0 }[filter[0]]).map(() => `${at}`));
    const publish = (devices: TestClient[], more = {}) => {
      for (const [at, device] of devices.entries())
        device.sendPublish('t/0', `${at}`, { ...QOS2, id: 7, ...more });
    };
    const devices = range(8).map(connect);
    route('t/0');
    expect(requestsOf(() => publish(devices))).toBeLessThanOrEqual(filter[0] === '$' ? 8 : 1);
    broker.advance(300);
    for (const device of devices) device.take('pubrec', { messageId: 7 });
    expect(received()).toEqual(copiesOf(range(8)));

    const returned = range(6).map(connect);
    publish(returned, { dup: true });
    for (const device of returned) device.send({ cmd: 'pubrel', messageId: 7 });
    broker.advance(300);
    for (const device of returned) device.take('pubcomp', { messageId: 7 });
    expect(received(), 'after a repeat').toEqual([]);
    publish(returned);
    broker.advance(300);
    expect(received(), 'after the release').toEqual(copiesOf(range(6)));
  });

  it('the PUBRELs of a turn share a request, and all their ids can be used again', () => {
    openShape();
    const backend = subscriber('backend', 't', QOS2);
    const connect = () => broker.connect({ ...KEEP, clientId: 'x' });
    const ids = [3, 1, 2];
    const publish = (device: TestClient) => {
      for (const id of ids) device.sendPublish('t', `${id}`, { ...QOS2, id });
      broker.advance(300);
      return backend.receive();
    };
    const device = connect();
    expect(publish(device)).toEqual(['3', '1', '2']);
    for (const messageId of ids.slice(0, 2)) device.send({ cmd: 'pubrel', messageId });
    broker.pump();
    expect(broker.asked.get(OP.INBOX_RELEASED)).toBe(1);
    for (const messageId of ids.slice(0, 2)) device.take('pubcomp', { messageId });
    expect(publish(connect())).toEqual(['3', '1']);
  });

  it('each publisher gets its own reason code, and No Local holds for each', () => {
    openShape({ limits: { queueBytesMax: 1024 } });
    const [ann, zoe] = ['ann', 'zoe'].map(clientId => subscriber(clientId, 't/+', { nl: true }));
    const large = broker.connect();
    route('t/1');
    for (const [client, topic, payload] of [
      [ann, 't/1', 'from ann'],
      [zoe, 't/1', 'from zoe'],
      [large, 't/1', 'x'.repeat(2000)],
    ] as const)
      client.sendPublish(topic, payload, QOS1);
    broker.pump();
    expect([ann, zoe, large].map(codeOf)).toEqual([0, 0, 0x97]);
    expect([ann, zoe].map(client => client.receive())).toEqual([['from zoe'], ['from ann']]);
  });

  it('only the message of a connection that has lost its session fails', () => {
    openShape();
    const backends = ['a', 'b', 'z'].map(clientId => subscriber(clientId, 't'));
    const devices = ['x0', 'x1', 'x2'].map(clientId => broker.connect({ ...KEEP, clientId }));
    route('t');
    const { requests, attachments } = broker.store.inbox;
    const { attachment } = [...attachments.connections].find(({ clientId }) => clientId === 'x1');
    requests.detachOrphan({ attachment, expirySeconds: 1000 }, 0);
    expect(requestsOf(() => devices.map((device, at) => device.sendPublish('t', `${at}`, QOS1)))).toBe(1);
    expect([devices[0], devices[2]].map(codeOf)).toEqual([0, 0]);
    expect(devices[1].socket.packets.map(({ cmd }) => cmd)).toEqual(['disconnect']);
    for (const backend of backends) expect(backend.receive()).toEqual(['0', '2']);
  });
});

it('a request whose tenant is split before it is applied is stored once, and in order', () => {
  open();
  const backends = ['a', 'z'].map(clientId => subscriber(clientId, 't'));
  const devices = ['b', 'y'].map(clientId => broker.connect({ ...KEEP, clientId }));
  route('t');
  const splitRequest = vi.spyOn(broker.store.inbox.requests.splitInserts, 'split');
  split();
  for (const at of range(4)) devices[at % 2].sendPublish('t', `${at}`, QOS1);
  broker.pump();
  for (const at of range(2)) devices[at].sendPublish('t', `${4 + at}`, QOS1);
  broker.advance(300);
  expect(splitRequest).toHaveBeenCalledTimes(2);
  expect(devices.flatMap(device => range(3).map(() => codeOf(device)))).toEqual([0, 0, 0, 0, 0, 0]);
  for (const backend of backends) expect(backend.receive()).toEqual(range(6).map(String));
});

it.each(['t/+', '$share/g/t/+'])('a QoS 2 batch of a clean publisher to %s stays in one piece', filter => {
  open();
  const backend = subscriber('backend', filter, QOS2);
  const device = broker.connect();
  route('t/0');
  const packetOf = (at: number) =>
    generate(
      { cmd: 'publish', topic: `t/${at}`, payload: `${at}`, qos: 2, messageId: at + 1 },
      { protocolVersion: 5 },
    );
  const dispatch = vi.spyOn(broker.shards[0].dispatcher, 'dispatch');
  device.socket.send(Buffer.concat(range(5).map(packetOf)));
  broker.pump();
  expect(dispatch).toHaveBeenCalledTimes(1);
  for (const at of range(5)) device.take('pubrec', { messageId: at + 1 });
  expect(backend.messages().map(({ qos, topic }) => [qos, topic])).toEqual(
    range(5).map(at => [2, `t/${at}`]),
  );
});

it('after a refused QoS 2 message, only the later messages of its connection fail', () => {
  open();
  const backend = subscriber('backend', 't', QOS2);
  const [refused, other] = ['x0', 'x1'].map(clientId => broker.connect({ ...KEEP, clientId }));
  route('t');
  vi.spyOn(broker.store.inbox.proposer, 'isFull', 'get').mockReturnValueOnce(true);
  refused.sendPublish('t', 'refused', QOS2);
  refused.sendPublish('t', 'later', QOS1);
  other.sendPublish('t', 'other', QOS1);
  broker.pump();
  expect(refused.socket.packets.map(({ cmd }) => cmd)).toEqual(['disconnect']);
  expect(codeOf(other)).toBe(0);
  expect(backend.receive()).toEqual(['other']);
});

it('after a merge, a message does not overtake a QoS 2 message that still waits for its mark', () => {
  open();
  split();
  broker.advance(300);
  const backends = ['a', 'z'].map(clientId => subscriber(clientId, 't', QOS2));
  const device = broker.connect({ ...KEEP, clientId: 'b' });
  route('t');
  const { proposer, requests } = broker.store.inbox;
  const countIn = proposer.countIn.bind(proposer);
  vi.spyOn(proposer, 'countIn').mockImplementation(span => (requests.router.hasLines ? 1 : countIn(span)));
  device.sendPublish('t', 'first', QOS2);
  device.sendPublish('t', 'second', QOS1);
  broker.advance(300);
  for (const backend of backends) expect(backend.receive()).toEqual(['first', 'second']);
});

it('a request of its own does not overtake the open one', () => {
  open();
  const backend = subscriber('backend', 't', { qos: 2 });
  const device = broker.connect({ will: { topic: 't', payload: 'will', qos: 1 } });
  route('t');
  const kinds = [QOS1, { qos: 2 }, QOS1, { qos: 1, retain: true }, QOS1, QOS1] as const;
  for (const [at, options] of kinds.entries()) device.sendPublish('t', `${at}`, options);
  device.cut();
  expect(backend.receive()).toEqual([...range(6).map(String), 'will']);
});

it("a message does not overtake its publisher's earlier one that waits for the draw of a member", () => {
  open();
  split();
  broker.advance(300);
  subscriber('zoe', '$share/g/job').cut();
  const zoe = subscriber('zoe', 'plain');
  zoe.cut();
  const device = broker.connect();
  route('job', 'plain');
  for (const topic of ['job', 'plain']) device.sendPublish(topic, topic, QOS1);
  broker.pump();
  expect(broker.connect({ ...KEEP, clientId: 'zoe' }).receive()).toEqual(['job', 'plain']);
});

it('commands for different sessions reach only those that still subscribe when they are applied', () => {
  open();
  const devices = range(20).map(at => subscriber(`d${at}`, `to/${at}`));
  const senders = devices.map(() => broker.connect());
  route(...range(20).map(at => `to/${at}`));
  devices[7].sendUnsubscribe('to/7');
  broker.hold(broker.matchPeer);
  expect(requestsOf(() => senders.map((sender, at) => sender.sendPublish(`to/${at}`, `${at}`, QOS1)))).toBe(
    1,
  );
  broker.release(broker.matchPeer);
  broker.pump();
  expect(devices.map(device => device.payloads())).toEqual(range(20).map(at => (at === 7 ? [] : [`${at}`])));
  expect(senders.map(codeOf)).toEqual(range(20).map(at => (at === 7 ? 0x10 : 0)));
});

it('without a majority, MQTT 5 publishers are told and MQTT 3 publishers wait', () => {
  open();
  const backend = subscriber('backend', 't');
  const devices = ([5, 5, 4, 4] as const).map(version => broker.connect({ version }));
  route('t');
  const { requests } = broker.store.inbox;
  const refuse = (peer, _, callId) => requests.reply(peer, callId, STATUS.NO_QUORUM);
  vi.spyOn(requests, 'handle').mockImplementationOnce(refuse).mockImplementationOnce(refuse);
  expect(
    requestsOf(() => devices.map((device, at) => device.sendPublish('t', `${at}`, QOS1))),
  ).toBeGreaterThan(1);
  broker.advance(100);
  expect(devices.map(codeOf)).toEqual([0x97, 0x97, 0, 0]);
  expect(backend.receive()).toEqual(['2', '3']);
  expect(broker.drops(DROP.STORE_UNAVAILABLE)).toBe(2);
});

it('the end of a persistent MQTT 3 session does not wait for as long as the request that it shares', () => {
  open();
  const backend = subscriber('backend', 't');
  const [leaving, staying] = ['x0', 'x1'].map(clientId =>
    broker.connect({ version: 4, clean: false, clientId }),
  );
  route('t');
  broker.hold(broker.storePeer);
  for (const [at, device] of [leaving, staying].entries()) device.sendPublish('t', `${at}`, QOS1);
  leaving.cut();
  const detach = vi.spyOn(broker.shards[0].caller, 'begin');
  broker.advance(TIMINGS.refuseAfterMs + 500);
  expect(detach.mock.calls.map(([op]) => op)).toContain(OP.INBOX_DETACH);
  staying.expectNothing();
  broker.release(broker.storePeer);
  broker.pump();
  staying.take('puback');
  expect(backend.receive()).toEqual(['0', '1']);
});

it('a shared request takes a slot, and holds no more than a batch does', () => {
  open();
  subscriber('backend', 't');
  const devices = range(100).map(() => broker.connect());
  route('t');
  const { storeRequests } = broker.shards[0].io.workLimits;
  const others = range(storeRequests.limitMin - 2).map(() => storeRequests.begin());
  broker.hold(broker.storePeer);
  for (const device of devices) device.sendPublish('t', 'x'.repeat(4000), QOS1);
  expect(devices.filter(({ socket }) => !socket.paused).length).toBeLessThanOrEqual(3 * 8);
  for (const ticket of others) storeRequests.end(ticket);
  broker.release(broker.storePeer);
  broker.pump();
  for (const device of devices) device.take('puback');
});

describe('generated traffic of many connections in one turn', () => {
  const TOPICS = ['plant/1/t', 'plant/22/t', 'plant/1/humidity', 'job/1', 'job/22', 'nobody'];
  const session = {
    version: fc.constantFrom(4, 5, 5),
    isKept: fc.constantFrom(true, true, false),
    qos: fc.constantFrom(0, 1, 1, 1, 2),
  };
  const world = fc.record({
    limits: fc.constantFrom(
      {},
      {},
      { queueMessagesMax: 5 },
      { queueMessagesMax: 5, queueDropPolicy: 'oldest' },
      { queueBytesMax: 4096 },
    ),
    usualQos: fc.constantFrom(1, 1, 2),
    ranges: fc.constantFrom('one', 'one', 'two', 'splitting'),
    publishers: fc.array(fc.record({ ...session, own: fc.constantFrom(null, null, true, false) }), {
      minLength: 2,
      maxLength: 6,
    }),
    subscribers: fc.array(
      fc.record({
        ...session,
        isOffline: fc.constantFrom(false, false, true),
        filter: fc.constantFrom('plant/#', 'plant/#', 'plant/+/t', 'plant/1/t', '$share/g/job/#'),
      }),
      { minLength: 1, maxLength: 4 },
    ),
    /** Several messages in one read form a batch. */
    reads: fc.array(
      fc.record({
        from: fc.nat(),
        count: fc.constantFrom(1, 1, 1, 3),
        topic: fc.oneof(fc.constantFrom(...TOPICS.slice(0, 2)), fc.constantFrom(...TOPICS)),
        size: fc.constantFrom(0, 20, 300, 5000),
        properties: fc.constantFrom(
          {},
          { contentType: 'text' },
          { messageExpiryInterval: 500 },
          { topicAlias: 1 },
        ),
        more: fc.oneof(
          { weight: 25, arbitrary: fc.constant({}) },
          fc.constantFrom({ retain: true }, { qos: 1 }, { qos: 2 }),
        ),
      }),
      { minLength: 5, maxLength: 60, size: 'max' },
    ),
  });

  /** Acknowledges all that a client gets, and returns its messages and its other packets, each in their order. */
  function drain(client: TestClient) {
    const got = { publish: [], other: [] };
    for (const { packets } = client.socket; packets.length > 0; broker.pump())
      for (const { cmd, messageId, reasonCode, topic, qos, retain, payload, properties } of packets.splice(
        0,
      )) {
        if (cmd === 'pubrel') client.send({ cmd: 'pubcomp', messageId });
        else if (cmd !== 'publish') got.other.push([cmd, messageId, reasonCode]);
        else got.publish.push([Number.parseInt(payload, 10), payload.length, topic, qos, retain, properties]);
        if (cmd === 'pubrec' && !(reasonCode >= 0x80)) client.send({ cmd: 'pubrel', messageId });
        if (cmd === 'publish' && qos > 0) client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId });
      }
    return got;
  }

  function effectsOf({ limits, usualQos, ranges, publishers, subscribers, reads }) {
    open({ limits });
    if (ranges === 'two') split();
    broker.advance(300);
    const connect = ({ version, isKept }, at, name) =>
      broker.connect({ version, clientId: `${at % 2 ? 'a' : 'z'}-${name}-${at}`, ...(isKept && KEEP) });
    const readers = subscribers.map((one, at) => {
      const client = connect(one, at, 'subscriber');
      client.subscribe(one.filter, { qos: one.qos });
      if (one.isOffline) client.cut();
      return () => (one.isOffline ? connect(one, at, 'subscriber') : client);
    });
    const writers = publishers.map((one, at) => {
      const client = connect(one, at, 'publisher');
      if (one.own !== null) client.subscribe('plant/#', { qos: 1, nl: one.own });
      return client;
    });
    route(...TOPICS);
    if (ranges === 'splitting') split();
    const senders: number[] = [];
    const requests = requestsOf(() => {
      for (const { from, count, topic, size, properties, more } of reads) {
        const client = writers[from % writers.length];
        const packets = range(count).map(() => {
          const payload = `${senders.push(from % writers.length) - 1} `.padEnd(size, '.');
          const packet = {
            cmd: 'publish',
            topic,
            payload,
            qos: usualQos,
            messageId: client.id(),
            properties,
            ...more,
          };
          return generate(packet, { protocolVersion: client.socket.version });
        });
        client.socket.send(Buffer.concat(packets));
      }
    });
    broker.advance(300);
    const got = [...writers.map(drain), ...readers.map(reader => drain(reader()))];
    const drops = Object.values(DROP).map(reason => broker.drops(reason));
    broker.close();
    // A message that waits for another reply lets those of other publishers pass. QoS 0 waits for nothing.
    const keyOfMessage = ([number, , , qos]) => 2 * senders[number] + Math.sign(qos);
    for (const { publish } of got) publish.sort((one, other) => keyOfMessage(one) - keyOfMessage(other));
    return { effects: { got, drops }, requests };
  }

  it('has the same effects as with a request for each message', { tags: 'slow' }, async () => {
    const total = { shared: 0, single: 0 };
    const same = fc.property(world, drawn => {
      const isPlain = vi.spyOn(InsertCall.prototype, 'isPlain', 'get').mockReturnValue(false);
      const single = effectsOf(drawn);
      isPlain.mockRestore();
      const shared = effectsOf(drawn);
      expect(shared.effects).toEqual(single.effects);
      total.single += single.requests;
      total.shared += shared.requests;
    });
    await fc.assert(same, { numRuns: cases(40) });
    expect(total.shared / total.single, 'the share of requests that are left').toBeLessThan(0.7);
  });
});
