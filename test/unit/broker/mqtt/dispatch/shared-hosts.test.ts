import { afterEach, describe, expect, it, vi } from 'vitest';
import { WINDOW_MESSAGES } from '../../../../../src/broker/mqtt/delivery/group-moves.js';
import { TopicGroup } from '../../../../../src/broker/mqtt/message/topic-group.js';
import {
  DROP,
  LINK_DROPS,
  MOVING_MESSAGES,
  QUEUE_BUDGET_BYTES,
} from '../../../../../src/common/base/metrics.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { listMember } from '../../../../../src/common/contract/member-list.js';
import type { Broker, BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { B, openPair, receiversOf, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

const LIVE = WANTS.LIVE | WANTS.QUEUED;

let opened: Broker[] = [];
afterEach(() => {
  for (const broker of opened) broker.close();
});

/** Sets up two nodes, such that messages published on `a` go to a group that also has members on `b`. */
function open(weight: number, wants: number = LIVE, key = '$share/g/t', options: { b?: BrokerOptions } = {}) {
  const pair = openPair(options);
  opened = [pair.a, pair.b];
  const publisher = pair.a.connect({ clientId: 'publisher' });
  const announce = (lists: readonly string[] = []) => {
    publisher.publish('t', 'before', { qos: 0 });
    const { groups } = receiversOf(pair.a, 't');
    let group = groups.find(one => one.key === key);
    if (group === undefined) {
      group = new TopicGroup(key, 't', key.startsWith('$o'), 0);
      setReceivers(pair.a, 't', { groups: [...groups, group] });
    }
    group.addHost(B, { wants, weight, name: 'b', lists });
  };
  return { ...pair, publisher, announce };
}

function send(publisher: TestClient, count: number, qos: 0 | 1 | 2): void {
  for (let i = 1; i <= count; i++) publisher.sendPublish('t', `${i}`, qos === 0 ? { qos } : { qos, id: i });
  publisher.broker.pump();
}

const acks = ({ socket }: TestClient) => socket.packets.filter(({ cmd }) => cmd === 'puback').length;

describe('a shared group with members on another node', () => {
  it.each([0, 1] as const)('gives every member its share at QoS %i', qos => {
    const { a, b, publisher, announce, carry } = open(3, LIVE, '$share/g/t', { b: { shards: 2 } });
    const members = [a.connect(), b.connect({ shard: 0 }), b.connect({ shard: 1 }), b.connect({ shard: 1 })];
    for (const member of members) member.subscribe('$share/g/t', { qos });
    announce();
    for (const member of members) member.receive();
    send(publisher, 80, qos);
    carry();
    const received = members.map(member => member.receive());
    expect(received.flat()).toHaveLength(80);
    for (const { length } of received) expect(length).toBe(20);
    if (qos === 1) expect(acks(publisher)).toBe(80);
  });

  it('sends what it has for members there in one frame, which is answered once', () => {
    const { a, b, there, back, publisher, announce, carry } = open(3);
    const members = [b.connect(), b.connect(), b.connect()];
    for (const member of members) member.subscribe('$share/g/t', { qos: 2 });
    announce();
    const ids = [1, 2, 1, 1, 2, 1].map((qos, n) => publisher.sendPublish('t', `${n}`, { qos }));
    a.pump();
    expect(there.frames).toHaveLength(1);
    const answers = vi.spyOn(back, 'send');
    carry();
    expect(answers).toHaveBeenCalledOnce();
    expect(publisher.socket.packets.filter(({ cmd }) => /^pub(ack|rec)$/.test(cmd))).toHaveLength(ids.length);
    expect(members.map(member => member.receive())).toEqual([
      ['2', '5'],
      ['0', '3'],
      ['1', '4'],
    ]);
  });

  it('reports which messages of a frame a node has no capacity for', () => {
    const { a, b, there, publisher, announce, carry } = open(1);
    const full = b.connect({ properties: { receiveMaximum: 3 } });
    const roomy = a.connect();
    for (const member of [full, roomy]) member.subscribe('$share/g/t', { qos: 1 });
    announce();
    roomy.receive();
    send(publisher, 20, 0);
    expect(there.frames).toHaveLength(1);
    carry();
    expect(full.receive()).toHaveLength(10);
    expect(roomy.receive()).toHaveLength(10);
    send(publisher, 20, 1);
    expect(there.frames).toHaveLength(1);
    carry();
    expect(full.receive()).toHaveLength(3);
    expect(roomy.receive()).toHaveLength(17);
    expect(acks(publisher)).toBe(20);
  });

  it.each([0, 1, 2] as const)(
    'gives nothing of QoS %i to a node that has gone, though the topic still has it',
    qos => {
      const { a, there, publisher, announce } = open(1);
      const member = a.connect();
      member.subscribe('$share/g/t', { qos });
      announce();
      member.receive();
      there.isGone = true;
      send(publisher, 20, qos);
      expect(member.receive()).toHaveLength(20);
    },
  );

  it('gives a message to a local member if that node has no capacity', () => {
    const { a, b, publisher, announce, carry } = open(1);
    const full = b.connect({ properties: { receiveMaximum: 1 } });
    const roomy = a.connect();
    for (const member of [full, roomy]) member.subscribe('$share/g/t', { qos: 1 });
    announce();
    roomy.receive();
    send(publisher, 20, 1);
    carry();
    expect(full.receive()).toHaveLength(1);
    expect(roomy.receive()).toHaveLength(19);
    expect(acks(publisher)).toBe(20);
  });

  it('queues there when no member has capacity', () => {
    const { b, publisher, announce, carry } = open(1);
    const only = b.connect({ properties: { receiveMaximum: 1 } });
    only.subscribe('$share/g/t', { qos: 1 });
    announce();
    send(publisher, 10, 1);
    for (let i = 0; i < 3; i++) carry();
    expect(acks(publisher)).toBe(10);
    expect(only.receive()).toHaveLength(10);
  });

  it.each([1, 2] as const)(
    'gives an MQTT 5 publisher no plain success at QoS %i before a member has taken it',
    qos => {
      const { a, b, publisher, announce, carry } = open(1);
      b.connect();
      announce();
      send(publisher, 3, qos);
      a.advance(5000);
      expect(publisher.socket.packets).toEqual([]);
      // The node refuses the offer to a member with capacity, and then the offer to any member.
      carry();
      carry();
      expect(publisher.socket.packets.splice(0).map(({ reasonCode }) => reasonCode)).toEqual([
        0x10, 0x10, 0x10,
      ]);
    },
  );

  it.each([4, 5] as const)(
    'lets an MQTT %i publisher go on after 750 ms, and skips the silent node',
    version => {
      const { a, there, announce } = open(1);
      const publisher = a.connect({ version });
      if (version === 5) a.connect().subscribe('t', { qos: 0 });
      const here = a.connect();
      here.subscribe('$share/g/t', { qos: 1 });
      announce();
      here.receive();
      send(publisher, 10, 1);
      const { length } = there.frames;
      expect(length).toBeGreaterThan(0);
      expect(acks(publisher)).toBeLessThan(10);
      a.advance(900);
      expect(acks(publisher)).toBe(10);
      send(publisher, 10, 1);
      expect(there.frames).toHaveLength(length);
      expect(acks(publisher)).toBe(20);
      // That node goes, with what it had: others get it.
      a.shards[0]!.hostLost(B);
      a.pump();
      expect(here.receive()).toHaveLength(20);
    },
  );

  it.each([0, 900])('gives the refused messages of a shared frame to others intact, after %i ms', waitMs => {
    const { a, b, there, announce, carry } = open(100);
    const [full, roomy] = [b.connect({ properties: { receiveMaximum: 2 } }), a.connect()];
    for (const member of [full, roomy]) member.subscribe('$share/g/t', { qos: 1 });
    const devices = Array.from({ length: 6 }, () => a.connect());
    announce();
    carry();
    for (const member of [full, roomy]) member.receive();
    for (const [at, device] of devices.entries()) device.sendPublish('t', `report ${at}`, { qos: 1 });
    a.pump();
    expect(there.frames).toHaveLength(1);
    if (waitMs > 0) a.advance(waitMs);
    // This input takes the memory of the acknowledged messages.
    for (const device of devices) device.publish('elsewhere', 'x'.repeat(100));
    carry();
    const received = [full.receive(), roomy.receive()];
    expect(received[0]).toHaveLength(2);
    expect(received.flat().sort()).toEqual(devices.map((_, at) => `report ${at}`));
    expect(devices.map(acks)).toEqual([1, 1, 1, 1, 1, 1]);
  });

  it('gives to persistent members that are away only when nobody is live anywhere', () => {
    const { a, b, publisher, announce, carry } = open(1);
    const sleeper = a.connect({ clientId: 'sleeper', expiry: 100 });
    sleeper.subscribe('$share/g/t', { qos: 1 });
    sleeper.disconnect();
    const live = b.connect();
    live.subscribe('$share/g/t', { qos: 1 });
    announce();
    send(publisher, 5, 1);
    carry();
    expect(live.receive()).toHaveLength(5);
    // A new match thread knows of nobody on that node.
    a.kill(a.matchPeer);
    a.replace(a.matchPeer);
    a.advance(300);
    send(publisher, 5, 1);
    carry();
    expect(acks(publisher)).toBe(10);
    const back = a.connect({ clientId: 'sleeper', expiry: 100, clean: false });
    expect(back.receive()).toHaveLength(5);
  });

  it('keeps a publisher with its member of an ordered group while the link to it is full', () => {
    const key = '$oshare/g/t';
    const { a, b, there, publisher, announce, carry } = open(1, LIVE, key);
    const members = [a.connect({ clientId: 'idle' }), b.connect({ clientId: 'remote' })];
    for (const member of members) member.subscribe(key, { qos: 1 });
    announce([listMember('remote', 0)]);
    for (const member of members) member.receive();
    there.isFull = there.isOverfull = true;
    send(publisher, 3, 1);
    expect(acks(publisher)).toBe(0);
    there.isFull = there.isOverfull = false;
    a.shards[0]!.onLinkDrained(B);
    a.pump();
    carry();
    expect(members.map(member => member.receive())).toEqual([[], ['1', '2', '3']]);
  });

  it('keeps one publisher with one member, also if the other node does not name its members', () => {
    const key = '$oshare/g/t';
    const { a, b, publisher, announce, carry } = open(2, LIVE, key);
    const members = [a.connect(), b.connect(), b.connect()];
    for (const member of members) member.subscribe(key, { qos: 1 });
    announce();
    const publishers = [publisher, ...Array.from({ length: 30 }, (_, i) => a.connect({ clientId: `p${i}` }))];
    for (const member of members) member.receive();
    const had = new Set<number>();
    for (const one of publishers) {
      send(one, 4, 1);
      carry();
      const received = members.map(member => member.receive());
      expect(received.filter(({ length }) => length > 0)).toEqual([['1', '2', '3', '4']]);
      had.add(received.findIndex(({ length }) => length > 0));
    }
    expect(had.size).toBe(3);
  });
});

describe('the backlog of a clean member', () => {
  const numbers = (count: number) => Array.from({ length: count }, (_, at) => `${at + 1}`);

  /** The only member on `a` has been sent one of `count` messages. Then a member on `b` joins. */
  function openBehind(count: number, key = '$share/g/t') {
    const pair = open(1, LIVE, key);
    const behind = pair.a.connect({ properties: { receiveMaximum: 1 } });
    behind.subscribe(key, { qos: 1 });
    send(pair.publisher, count, 1);
    const other = pair.b.connect();
    other.subscribe(key, { qos: 1 });
    pair.announce();
    setReceivers(pair.a, 't', { groups: receiversOf(pair.a, 't').groups });
    const receiveAll = () => {
      while (pair.there.frames.length > 0) pair.carry();
      return other.receive();
    };
    return { ...pair, behind, other, receiveAll };
  }

  it.each(['$share/g/t', '$oshare/g/t'])(
    'of %s moves whole, at the pace of the link',
    { tags: 'long' },
    key => {
      const count = WINDOW_MESSAGES + 20;
      const { a, there, behind, receiveAll } = openBehind(count, key);
      there.isFull = there.isOverfull = true;
      behind.cut();
      a.advance(1000);
      expect(there.frames).toEqual([]);
      there.isFull = there.isOverfull = false;
      a.shards[0]!.onLinkDrained(B);
      a.advance(1000);
      expect(there.frames).toHaveLength(WINDOW_MESSAGES);
      expect(a.counter(MOVING_MESSAGES)).toBe(count);
      expect(a.counter(QUEUE_BUDGET_BYTES)).toBeGreaterThan(0);
      expect(receiveAll()).toEqual(numbers(count));
      a.advance(100);
      expect([a.counter(MOVING_MESSAGES), a.counter(QUEUE_BUDGET_BYTES)]).toEqual([0, 0]);
    },
  );

  it('waits for a link that is lost for a while', () => {
    const { a, there, behind, receiveAll } = openBehind(3);
    there.isGone = true;
    behind.cut();
    a.advance(2000);
    there.isGone = false;
    a.advance(1000);
    expect(receiveAll()).toEqual(numbers(3));
  });

  it('is dropped and counted if that link stays lost for a minute', { tags: 'long' }, () => {
    const { a, there, behind } = openBehind(3);
    there.isGone = true;
    behind.cut();
    for (let part = 0; part < 3; part++) a.advance(20_000);
    expect([a.drops(DROP.STORE_UNAVAILABLE), a.counter(MOVING_MESSAGES)]).toEqual([3, 0]);
  });

  it('keeps a stopping thread busy until it has moved', () => {
    const { a, there, receiveAll } = openBehind(3);
    there.isFull = true;
    a.shards[0]!.server.drain('drop-will');
    a.advance(2000);
    expect(a.shards[0]!.idle).toBe(false);
    there.isFull = false;
    a.shards[0]!.onLinkDrained(B);
    expect(receiveAll()).toEqual(numbers(3));
    expect(a.shards[0]!.idle).toBe(true);
  });

  it('goes to an idle member on another node', () => {
    const { a, behind, receiveAll } = openBehind(20);
    a.advance(2100);
    expect(receiveAll()).toEqual(numbers(20).slice(1));
    expect(behind.receive()).toContain('1');
  });

  it('stays in its order if the idle member has left before the offer arrives', () => {
    const { a, behind, other, carry } = openBehind(20);
    a.advance(2100);
    carry();
    other.cut();
    carry();
    expect(behind.receive().filter(text => text !== 'before')).toEqual(numbers(20));
  });
});

it('acknowledges no message for a group while its only link is overfull', () => {
  const { a, b, there, publisher, announce, carry } = open(1);
  const member = b.connect();
  member.subscribe('$share/g/t', { qos: 1 });
  announce();
  there.isFull = there.isOverfull = true;
  send(publisher, 3, 1);
  expect(acks(publisher)).toBe(0);
  there.isFull = there.isOverfull = false;
  a.shards[0]!.onLinkDrained(B);
  carry();
  expect([acks(publisher), member.receive()]).toEqual([3, ['1', '2', '3']]);
});

it('keeps a QoS 0 burst for a group in an overfull link, and blames the link for the rest', () => {
  const { a, b, there, publisher, announce, carry } = open(1);
  const member = b.connect();
  member.subscribe('$share/g/t');
  announce();
  there.isFull = there.isOverfull = true;
  send(publisher, 1, 0);
  there.excess = 40 * 2 ** 20;
  send(a.connect(), 1, 0);
  carry();
  expect([member.receive(), a.counter(LINK_DROPS)]).toEqual([['1'], 1]);
});

describe('a persistent member on another node', () => {
  const MEMBER = { clientId: 'member', expiry: 1000, clean: false };

  /** The brokers have a store each, which shows who has stored a message. */
  function openStored(shard = 0) {
    const pair = open(1, LIVE, '$share/g/t', { b: { shards: 2 } });
    const [here, member] = [pair.a.connect(MEMBER), pair.b.connect({ ...MEMBER, shard })];
    for (const one of [here, member]) one.subscribe('$share/g/t', { qos: 2 });
    here.cut();
    pair.b.advance(100);
    pair.announce();
    return { ...pair, stored: () => ({ here: pair.a.connect(MEMBER).receive(), there: member.receive() }) };
  }

  it.each([0, 1])('is named by its thread %i for QoS 2, which the node of the publisher stores', shard => {
    const { publisher, carry, stored } = openStored(shard);
    for (const [n, qos] of [2, 1, 2, 2].entries()) publisher.sendPublish('t', `${n}`, { qos });
    publisher.broker.pump();
    carry();
    expect(stored()).toEqual({ here: ['0', '2', '3'], there: ['1'] });
  });

  it.each([1, 2] as const)('has QoS %i stored before it is acknowledged, though that node is silent', qos => {
    const { a, publisher, carry, stored } = openStored();
    send(publisher, 1, qos);
    a.advance(2000);
    expect(publisher.socket.packets).toEqual([]);
    a.advance(2000);
    expect(publisher.socket.packets).toHaveLength(1);
    carry();
    expect(stored()).toEqual({ here: ['1'], there: qos === 1 ? ['1'] : [] });
  });
});
