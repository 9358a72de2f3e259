import { generate } from 'mqtt-packet';
import { describe, expect, it, vi } from 'vitest';
import { InsertRequest } from '../../../../../src/broker/mqtt/dispatch/insert-request.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../../src/common/base/timings.js';
import { LISTED_MEMBERS_MAX } from '../../../../../src/common/contract/member-list.js';
import { ABANDONED_MS } from '../../../../../src/common/contract/shortages.js';
import { ORDERED_GROUPS_VERSION } from '../../../../../src/storage/kv/replicated/records.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const GROUP = '$oshare/g/t/#';
const IDS = ['a', 'b', 'c'];
const DEVICES = Array.from({ length: 12 }, (_, at) => `device-${at}`);
const SLOW = { tags: 'slow' };

function stored(clientId: string, shard = 0): ConnectOptions {
  return { clientId, shard, expiry: 0xffff_fffe, clean: false };
}

function join(broker: Broker, options: ConnectOptions, qos: 0 | 1 | 2 = 2): TestClient {
  const member = broker.connect(options);
  member.subscribe(GROUP, { qos });
  return member;
}

const joinAll = (broker: Broker) => IDS.map(id => join(broker, stored(id)));

/** Lets each device publish its name. */
function report(broker: Broker, qos: 0 | 1 | 2 = 1): void {
  for (const [at, clientId] of DEVICES.entries()) {
    const device = broker.connect({ clientId, shard: at % broker.shards.length });
    device.publish('t', clientId, { qos });
    device.disconnect();
  }
}

/** Lets two minutes pass. The leader looks once a second, and takes a few looks to begin and to move a queue. */
function waitForMove(broker: Broker): void {
  for (const ms of [1000, TIMINGS.orderedMemberAwayMs, 3000]) broker.advance(ms);
}

const received = (members: readonly TestClient[]) => members.map(member => member.receive());

/** The devices of a, b and c. All releases must agree on them. */
const SHARES = [
  [6, 9, 11],
  [3, 4, 7, 8, 10],
  [0, 1, 2, 5],
].map(numbers => numbers.map(number => DEVICES[number]!));

describe('the member of a publisher in an ordered group', () => {
  it.each([0, 1, 2] as const)('depends on the client ids alone at QoS %i', qos => {
    const broker = new Broker({ shards: 3 });
    for (const isStored of [[], ['b'], IDS])
      for (const shardOf of [() => 0, (at: number) => 2 - at]) {
        const members = IDS.map((clientId, at) =>
          join(broker, { clientId, shard: shardOf(at), expiry: isStored.includes(clientId) ? 100 : 0 }),
        );
        report(broker, qos);
        expect(received(members)).toEqual(SHARES);
        for (const member of members) member.cut();
      }
    broker.close();
  });

  it.each([1, 2] as const)('stays while some or all members are away, at QoS %i', qos => {
    const broker = new Broker({ shards: 2 });
    for (const member of joinAll(broker)) {
      member.cut();
      report(broker, qos);
    }
    const members = IDS.map(id => broker.connect(stored(id, 1)));
    expect(received(members)).toEqual(SHARES.map(share => [...share, ...share, ...share]));
    broker.close();
  });

  it.each([0, 2])('also gets its will, with a delay of %i seconds', willDelayInterval => {
    const broker = new Broker({ shards: 2 });
    const members = joinAll(broker);
    for (const clientId of DEVICES) {
      const will = { topic: 't', payload: clientId, qos: 1, properties: { willDelayInterval } };
      broker.connect({ clientId, expiry: willDelayInterval * 10, will }).cut();
    }
    broker.advance(4000);
    expect(received(members).map(share => new Set(share))).toEqual(SHARES.map(share => new Set(share)));
  });

  it('gets batches with the options of its subscription, also while it is away', () => {
    const broker = new Broker({ shards: 2 });
    const first = broker.connect(stored('a', 1));
    first.subscribe(GROUP, { qos: 1, rap: true, id: 7 });
    first.cut();
    const publisher = broker.connect();
    const texts = Array.from({ length: 70 }, (_, at) => `${at}`);
    const packets = texts.map((payload, at) => ({
      cmd: 'publish',
      topic: 't',
      payload,
      qos: 2,
      messageId: at + 1,
    }));
    publisher.socket.send(
      Buffer.concat(packets.map(packet => generate({ ...packet, retain: true }, { protocolVersion: 5 }))),
    );
    broker.pump();
    expect(broker.connect(stored('a')).messages()).toMatchObject(
      texts.map(text => ({
        payload: Buffer.from(text),
        qos: 1,
        retain: true,
        properties: { subscriptionIdentifier: 7 },
      })),
    );
  });

  it.each([
    ['the message', 0, 2],
    ['the subscription', 1, 0],
  ] as const)(
    'is a connected one if %s has QoS 0, so that nothing is dropped',
    (_, published, subscribed) => {
      const broker = new Broker({ shards: 2 });
      const [a, ...others] = IDS.map(id => join(broker, stored(id), subscribed));
      a!.cut();
      report(broker, published);
      const [b, c] = received(others);
      expect([...b!, ...c!].sort()).toEqual(DEVICES.toSorted());
      expect([b, c]).toEqual(SHARES.slice(1).map(share => expect.arrayContaining(share)));
    },
  );

  it('is found among more members than are named', { tags: 'long' }, () => {
    const broker = new Broker({ shards: 2 });
    const members = Array.from({ length: LISTED_MEMBERS_MAX + 1 }, (_, at) => join(broker, stored(`m${at}`)));
    report(broker);
    const shares = received(members);
    expect(shares.flat().sort()).toEqual(DEVICES.toSorted());
    report(broker);
    expect(received(members)).toEqual(shares);
  });
});

describe('the messages of one turn for an ordered group', () => {
  it('share one request for each member', () => {
    const broker = new Broker();
    const members = joinAll(broker);
    const devices = DEVICES.map(clientId => broker.connect({ clientId }));
    devices[0]!.publish('t', 'routed', { qos: 1 });
    received(members);
    const write = vi.spyOn(InsertRequest.prototype, 'write');
    for (const device of devices) device.sendPublish('t', device.clientId, { qos: 1 });
    broker.pump();
    expect(write).toHaveBeenCalledTimes(IDS.length);
    write.mockRestore();
    expect(received(members)).toEqual(SHARES);
  });

  it('keep the order of a publisher whose messages cannot share a request', () => {
    const broker = new Broker();
    const member = join(broker, stored('a'));
    const publisher = broker.connect();
    publisher.publish('t', 'routed', { qos: 1 });
    for (const at of [0, 1, 2]) publisher.sendPublish('t', `${at}`, { qos: 1, retain: at === 1 });
    broker.pump();
    expect(member.receive()).toEqual(['routed', '0', '1', '2']);
  });
});

describe('an absent member of an ordered group', () => {
  it(
    'keeps its queue and its publishers until another member has been connected for two minutes',
    SLOW,
    () => {
      const broker = new Broker({ shards: 2 });
      for (const member of joinAll(broker)) member.cut();
      report(broker);
      waitForMove(broker);
      const b = broker.connect(stored('b'));
      for (const ms of [1000, TIMINGS.orderedMemberAwayMs - 2000]) broker.advance(ms);
      report(broker);
      expect(b.receive()).toEqual([...SHARES[1]!, ...SHARES[1]!]);
      const c = broker.connect(stored('c'));
      expect(c.receive()).toEqual([...SHARES[2]!, ...SHARES[2]!]);
      broker.advance(5000);
      expect(received([b, c]).flat()).toEqual([...SHARES[0]!, ...SHARES[0]!]);
      report(broker);
      expect(received([b, c]).flat().sort()).toEqual(DEVICES.toSorted());
    },
  );

  it('stays without publishers across a crash, and gets them back when it connects', SLOW, () => {
    const first = new Broker();
    const [a, ...others] = joinAll(first);
    a!.cut();
    report(first);
    waitForMove(first);
    expect(received(others).flat()).toHaveLength(DEVICES.length);
    first.advance(2000);
    const broker = first.crashed();
    report(broker);
    const members = IDS.map(id => broker.connect(stored(id)));
    expect(received(members).map(share => share.length > 0)).toEqual([false, true, true]);
    report(broker);
    expect(received(members)).toEqual(SHARES);
  });

  it('keeps its publishers for two minutes if it queues QoS 0', SLOW, () => {
    const broker = new Broker({ features: { queueQos0: true } });
    const [a, ...others] = joinAll(broker);
    a!.cut();
    report(broker, 0);
    expect(received(others)).toEqual(SHARES.slice(1));
    waitForMove(broker);
    report(broker, 0);
    expect(received(others).flat()).toHaveLength(DEVICES.length);
    expect(broker.connect(stored('a')).receive()).toEqual(SHARES[0]);
  });

  it('has no publishers once it is abandoned', () => {
    const first = new Broker({ limits: { sessionExpirySecondsMax: 0xffff_fffe } });
    join(first, stored('a')).cut();
    first.serve(ABANDONED_MS);
    const broker = first.crashed();
    const b = join(broker, stored('b'));
    report(broker);
    expect(b.receive()).toEqual(DEVICES);
  });
});

describe('the publishers of a member of an ordered group', () => {
  const LEAVES: [string, (broker: Broker, member: TestClient) => unknown][] = [
    ['unsubscribes', (_, member) => member.sendUnsubscribe(GROUP)],
    ['starts a new session', broker => broker.socket().sendConnect({ ...stored('a'), clean: true })],
  ];

  it.each(LEAVES)('move when it %s, also if their thread has not heard of that', (_, leave) => {
    const broker = new Broker();
    const [a, ...others] = joinAll(broker);
    const device = broker.connect({ clientId: SHARES[0]![0]! });
    device.publish('t', 'before', { qos: 1 });
    expect(a!.receive()).toEqual(['before']);
    broker.hold(broker.matchPeer);
    leave(broker, a!);
    broker.pump();
    device.publish('t', 'meanwhile', { qos: 1 });
    broker.release(broker.matchPeer);
    broker.advance(2000);
    device.publish('t', 'after', { qos: 1 });
    expect(received(others).flat().sort()).toEqual(['after', 'meanwhile']);
    expect(broker.drops(DROP.SESSION_GONE)).toBe(0);
  });

  it('stay with it when another member joins, unless they go to that one', () => {
    const broker = new Broker();
    const members = [...joinAll(broker), join(broker, stored('d'))];
    report(broker);
    const shares = received(members);
    const taken = shares.pop()!;
    expect(taken).not.toEqual([]);
    expect(shares).toEqual(SHARES.map(share => share.filter(device => !taken.includes(device))));
  });
});

it('a range of the previous format leaves the publishers to the connected members, until it is upgraded', () => {
  const broker = new Broker({ isWithoutRanges: true });
  broker.found({ version: ORDERED_GROUPS_VERSION - 1 });
  const [a, ...others] = joinAll(broker);
  a!.cut();
  report(broker);
  expect(received(others).flat()).toHaveLength(DEVICES.length);
  for (const { rangeId } of broker.store.raft.replicas)
    broker.store.raft.raise(rangeId, ORDERED_GROUPS_VERSION, 9, 1);
  broker.advance(100);
  report(broker);
  expect(received([broker.connect(stored('a')), ...others])).toEqual(SHARES);
});
