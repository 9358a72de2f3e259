import { afterEach, describe, expect, it, vi } from 'vitest';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { RetainService } from '../../../../src/storage/retain/service.js';
import { Broker, type BrokerOptions } from '../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

const KEEP = { clientId: 'persistent', expiry: 1000, clean: false } as const;

describe('when the thread of inboxes dies', () => {
  it('nothing is acknowledged that may be lost; other clients notice nothing', () => {
    open({ shards: 2 });
    const persistent = broker.connect({ ...KEEP, shard: 1 });
    persistent.subscribe('kept', { qos: 1 });
    const publisher = broker.connect();
    publisher.publish('kept', 'before', { qos: 1 });
    persistent.receive();
    broker.advance(100); // The store writes the acknowledgement.
    const bystanders = [broker.connect(), broker.connect({ shard: 1 })];
    for (const bystander of bystanders) bystander.subscribe('free', { qos: 1 });
    broker.kill(broker.storePeer);
    publisher.sendPublish('kept', 'lost?', { qos: 1 });
    bystanders[0]!.sendPublish('free', 'hello', { qos: 1 });
    broker.pump();
    publisher.expectNothing();
    broker.replace(broker.storePeer);
    publisher.take('disconnect', { reasonCode: 0x89 });
    persistent.take('disconnect', { reasonCode: 0x89 });
    for (const bystander of bystanders) {
      expect(bystander.closed).toBe(false);
      expect(bystander.payloads()).toEqual(['hello']);
    }
    bystanders[0]!.take('puback');
    const again = broker.connect(KEEP);
    expect(again.connack.sessionPresent).toBe(true);
    broker.connect().publish('kept', 'after', { qos: 1 });
    expect(again.receive()).toEqual(['after']);
  });

  it('a CONNECT under way is refused, and may come again', () => {
    open();
    broker.kill(broker.storePeer);
    const socket = broker.socket();
    socket.sendConnect(KEEP);
    broker.pump();
    broker.replace(broker.storePeer);
    socket.take('connack', { reasonCode: 0x88 });
    expect(broker.claims).toBe(0);
    broker.connect(KEEP);
  });

  it('a SUBSCRIBE or UNSUBSCRIBE of a persistent session under way ends the connection unanswered', () => {
    for (const act of ['sendSubscribe', 'sendUnsubscribe'] as const) {
      open();
      const client = broker.connect(KEEP);
      broker.kill(broker.storePeer);
      client[act]('t');
      broker.pump();
      client.expectNothing();
      broker.replace(broker.storePeer);
      client.take('disconnect', { reasonCode: 0x89 });
      client.expectNothing();
      broker.close();
    }
  });
});

describe('when the disk is full', () => {
  it.each([
    ['a persistent publisher has to come again', { ...KEEP, clientId: 'publisher' }, 'disconnect', 0x83],
    ['a clean publisher is refused', {}, 'puback', 0x97],
  ] as const)('%s, and learns why', (_, options, packet, reasonCode) => {
    open();
    const persistent = broker.connect(KEEP);
    persistent.subscribe('kept', { qos: 1 });
    const publisher = broker.connect(options);
    publisher.publish('kept', 'before', { qos: 1 });
    broker.hasDiskSpace = false;
    publisher.sendPublish('kept', 'x', { qos: 1 });
    broker.pump();
    publisher.take(packet, {
      reasonCode,
      properties: { reasonString: 'the disk of a node that stores messages is full' },
    });
    publisher.expectNothing();
    broker.hasDiskSpace = true;
    expect(persistent.receive()).toEqual(['before']);
  });
});

describe('when the store has no quorum', () => {
  const WITHHELD_MS = 10_000;
  /** Its own store is one that cannot write: nobody votes. */
  const withhold = () => {
    open();
    const persistent = broker.connect(KEEP);
    persistent.subscribe(['kept', '$share/g/group'], { qos: 2 });
    broker.engine.isFull = true;
    return persistent;
  };
  const giveBack = () => {
    broker.engine.isFull = false;
    broker.advance(5_000);
  };

  it.each([
    ['kept', 1, false],
    ['kept', 2, false],
    ['group', 1, false],
    ['retained', 1, true],
  ] as const)(
    'MQTT 5 publishers to "%s" (QoS %i) are told 0x97 after ten seconds, older ones nothing until it is kept',
    { tags: 'long' },
    (topic, qos, retain) => {
      const persistent = withhold();
      const cmd = qos === 1 ? 'puback' : 'pubrec';
      const publishers = [broker.connect(), broker.connect({ version: 4 }), broker.connect({ version: 3 })];
      for (const publisher of publishers)
        publisher.sendPublish(topic, `v${publisher.socket.version}`, { qos, retain, id: 7 });
      broker.advance(WITHHELD_MS - 1_000);
      for (const publisher of publishers) publisher.expectNothing();
      broker.advance(2_000);
      const [newest, ...older] = publishers;
      newest!.take(cmd, { messageId: 7, reasonCode: 0x97 });
      broker.advance(3 * WITHHELD_MS);
      for (const publisher of publishers) publisher.expectNothing();
      giveBack();
      for (const publisher of older) publisher.take(cmd, { messageId: 7 });
      newest!.expectNothing();
      // A retried message may be stored twice, which QoS 1 allows. A refused message is not stored.
      const received = new Set(persistent.receive());
      if (!retain) expect([...received].sort()).toEqual(['v3', 'v4']);
      for (const publisher of publishers) publisher.socket.packets.length = 0;
    },
  );

  it('a QoS 2 message that could not be retained reaches a client that subscribes before it is resent', () => {
    open();
    const message = ['t', 'x', { qos: 2, retain: true, id: 7 }];
    const lost = vi.spyOn(RetainService.prototype, 'handle').mockImplementation(function (peer, _, callId) {
      this.reply(peer, callId, STATUS.UNAVAILABLE);
    });
    const first = broker.connect(KEEP);
    first.sendPublish(...message);
    broker.pump();
    lost.mockRestore();
    first.take('disconnect');
    const reader = broker.connect();
    reader.subscribe('t');
    const second = broker.connect(KEEP);
    second.sendPublish(...message);
    broker.pump();
    second.take('pubrec');
    expect(reader.payloads()).toEqual(['x']);
  });

  it('a QoS 2 message that is refused after its client has gone is not duplicated by the resend', () => {
    open();
    const persistent = broker.connect(KEEP);
    persistent.subscribe('t', { qos: 2 });
    const device = { clientId: 'device', expiry: 100, clean: false };
    const first = broker.connect(device);
    const inbox = broker.store.inbox.requests;
    const handle = inbox.handle.bind(inbox);
    // As when one range has it, and another has no leader: that one holds up the answer, and the end of the connection.
    const spy = vi
      .spyOn(inbox, 'handle')
      .mockImplementation((peer, op, callId, body) =>
        op === OP.INBOX_DETACH ? undefined : handle(peer, op, op === OP.INBOX_INSERT ? 0 : callId, body),
      );
    first.sendPublish('t', 'x', { qos: 2, id: 7 });
    broker.pump();
    first.cut();
    const refuse = wanted => {
      const [peer, , callId] = spy.mock.calls.find(([, op]) => op === wanted);
      inbox.reply(peer, callId, STATUS.NO_QUORUM);
      broker.advance(100);
    };
    for (const op of [OP.INBOX_INSERT, OP.INBOX_DETACH]) refuse(op);
    spy.mockRestore();
    const second = broker.connect(device);
    second.sendPublish('t', 'x', { qos: 2, id: 7, dup: true });
    broker.pump();
    second.take('pubrec');
    expect(persistent.receive()).toEqual(['x']);
  });

  it.each([false, true])('a deferred message does not overtake a refused one (client gone: %s)', isGone => {
    open();
    const persistent = broker.connect(KEEP);
    persistent.subscribe('t', { qos: 1 });
    const publisher = broker.connect({ expiry: 100, will: { topic: 't', payload: 'will', qos: 1 } });
    const inbox = vi.spyOn(broker.store.inbox.requests, 'handle').mockReturnValueOnce();
    const retain = vi.spyOn(broker.store.retain, 'handle').mockReturnValueOnce();
    publisher.sendPublish('t', 'refused', { qos: 1 });
    publisher.sendPublish('t', 'held', { qos: 2, retain: true });
    publisher.sendPublish('t', 'behind', { qos: 1 });
    broker.pump();
    if (isGone) publisher.cut();
    for (const [spy, service, status] of [
      [inbox, broker.store.inbox.requests, STATUS.NO_QUORUM],
      [retain, broker.store.retain, STATUS.OK],
    ]) {
      const [peer, , callId] = spy.mock.calls[0];
      service.reply(peer, callId, status);
      broker.advance(100);
    }
    expect(persistent.payloads()).toEqual(isGone ? ['will'] : []);
    if (!isGone) publisher.take('disconnect');
  });

  it.each([false, true])(
    'a message that waits for its routes does not overtake a refused one (client gone: %s)',
    isGone => {
      open();
      const persistent = broker.connect(KEEP);
      persistent.subscribe(['t', 'new'], { qos: 1 });
      broker.connect().subscribe('new'); // The receivers of the two topics differ.
      const publisher = broker.connect({ expiry: 100 });
      publisher.publish('t', 'known', { qos: 1 });
      const inbox = vi.spyOn(broker.store.inbox.requests, 'handle').mockReturnValueOnce();
      broker.hold(broker.matchPeer);
      for (const topic of ['t', 'new', 't']) publisher.sendPublish(topic, 'x', { qos: 1 });
      broker.pump();
      if (isGone) publisher.cut();
      const [peer, , callId] = inbox.mock.calls[0];
      broker.store.inbox.requests.reply(peer, callId, STATUS.NO_QUORUM);
      broker.advance(100);
      broker.release(broker.matchPeer);
      broker.pump();
      expect(persistent.receive()).toEqual(['known']);
      if (!isGone) publisher.take('disconnect');
    },
  );

  it('a subscription is accepted, and gets what is retained when that can be read', () => {
    open();
    broker.connect().sendPublish('t', 'kept', { qos: 1, retain: true });
    broker.pump();
    const { retain } = broker.store;
    const look = vi.spyOn(retain, 'handle').mockReturnValueOnce();
    const reader = broker.connect();
    reader.subscribe('t');
    expect(reader.payloads()).toEqual([]);
    const [peer, , callId] = look.mock.calls[0];
    retain.reply(peer, callId, STATUS.NO_QUORUM);
    broker.advance(100);
    expect(reader.payloads()).toEqual(['kept']);
  });

  it('a CONNECT of a persistent session is refused, and others are served', () => {
    withhold();
    const socket = broker.socket();
    socket.sendConnect({ clientId: 'other', expiry: 100 });
    broker.advance(WITHHELD_MS + 1_000);
    socket.take('connack', { reasonCode: 0x88 });
    const live = broker.socket();
    live.sendConnect({ clientId: 'live' });
    broker.advance(2_000); // The lookup of its stored session takes this long.
    live.take('connack', { reasonCode: 0 });
    live.subscribe('free', { qos: 1 });
    live.publish('free', 'x', { qos: 1 });
    expect(live.receive()).toEqual(['x']);
    giveBack();
  });

  it('a subscription that cannot be stored is not acknowledged', () => {
    const persistent = withhold();
    persistent.sendSubscribe('t', { qos: 1 });
    broker.advance(WITHHELD_MS + 1_000);
    persistent.take('disconnect', { reasonCode: 0x89 });
    persistent.expectNothing();
    giveBack();
  });
});

describe('when a persistent publisher goes while its messages wait', () => {
  it('they are all stored, in their order', () => {
    open();
    const persistent = broker.connect(KEEP);
    persistent.subscribe('t', { qos: 1 });
    const publisher = broker.connect({ expiry: 100 });
    broker.hold(broker.matchPeer);
    for (const qos of [2, 1]) publisher.sendPublish('t', `${qos}`, { qos });
    publisher.cut();
    broker.release(broker.matchPeer);
    broker.pump();
    expect(persistent.receive()).toEqual(['2', '1']);
  });
});

describe('when the match thread dies', () => {
  it('live subscriptions are resent to its successor, topics matched anew, also $-topics', () => {
    open({ shards: 2, isInCluster: true });
    const [near, far] = [broker.connect(), broker.connect({ shard: 1 })];
    for (const client of [near, far]) client.subscribe(['t', '$own/t', '$share/g/s'], { qos: 1 });
    const publisher = broker.connect();
    const check = (payload: string) => {
      for (const topic of ['t', '$own/t']) publisher.publish(topic, payload, { qos: 1 });
      expect([near.receive(), far.receive()]).toEqual([
        [payload, payload],
        [payload, payload],
      ]);
      publisher.publish('s', payload, { qos: 1 });
      publisher.publish('s', payload, { qos: 1 });
      expect([near.receive(), far.receive()]).toEqual([[payload], [payload]]);
    };
    check('before');
    broker.kill(broker.matchPeer);
    publisher.publish('t', 'cached', { qos: 1 });
    expect([near.receive(), far.receive()]).toEqual([['cached'], ['cached']]);
    publisher.sendPublish('new', 'waits', { qos: 1, id: 1 });
    far.sendSubscribe('new', { qos: 1 });
    near.sendUnsubscribe('$own/t');
    broker.pump();
    publisher.expectNothing();
    broker.replace(broker.matchPeer);
    near.take('unsuback');
    far.take('suback');
    publisher.take('puback', { messageId: 1 });
    far.payloads();
    near.subscribe('$own/t', { qos: 1 });
    check('after');
    publisher.publish('new', 'x', { qos: 1 });
    expect(far.payloads()).toEqual(['x']);
  });

  it('routes of persistent sessions are still there', () => {
    open();
    const first = broker.connect(KEEP);
    first.subscribe('t', { qos: 1 });
    first.cut();
    broker.kill(broker.matchPeer);
    broker.replace(broker.matchPeer);
    broker.connect().publish('t', 'x', { qos: 1 });
    expect(broker.connect(KEEP).receive()).toEqual(['x']);
  });
});

describe('when an mqtt thread dies', () => {
  it('its clients come back with their sessions; messages for its group members go to others', () => {
    open({ shards: 3 });
    const persistent = broker.connect({ ...KEEP, shard: 1 });
    persistent.subscribe('t', { qos: 1 });
    const lost = broker.connect({ shard: 1 });
    lost.subscribe('$share/g/s', { qos: 1 });
    const heir = broker.connect({ shard: 2 });
    heir.subscribe('$share/g/s', { qos: 1 });
    const publisher = broker.connect();
    publisher.publish('s', 'warm', { qos: 1 });
    publisher.publish('s', 'warm', { qos: 1 });
    heir.receive();
    broker.kill(2);
    for (let id = 1; id <= 4; id++) publisher.sendPublish('s', `${id}`, { qos: 1, id });
    publisher.sendPublish('t', 'kept', { qos: 1, id: 5 });
    broker.pump();
    broker.replace(2);
    expect(heir.receive().sort()).toEqual(['1', '2', '3', '4']);
    expect(publisher.socket.packets.splice(0).map(({ messageId }) => messageId)).toEqual([1, 2, 3, 4, 5]);
    const again = broker.connect({ ...KEEP, shard: 1 });
    expect(again.connack.sessionPresent).toBe(true);
    expect(again.receive()).toEqual(['kept']);
    persistent.socket.closed = lost.socket.closed = true;
  });

  it('answers that it is owed do not reach its successor', () => {
    open({ shards: 2 });
    const member = broker.connect({ shard: 1, ...KEEP });
    member.subscribe('$share/g/s', { qos: 1 });
    const publisher = broker.connect();
    publisher.publish('s', 'warm', { qos: 1 });
    broker.hold(broker.storePeer);
    for (let id = 1; id <= 5; id++) publisher.sendPublish('s', 'x', { qos: 1, id });
    broker.pump();
    broker.kill(1); // while shard 1 waits for the inbox on its behalf
    broker.replace(1);
    const client = broker.socket();
    client.sendConnect({ clientId: 'new', expiry: 5 });
    broker.pump();
    client.expectNothing();
    broker.release(broker.storePeer);
    broker.pump();
    client.take('connack', { reasonCode: 0 });
    publisher.socket.closed = true;
    expect(member.receive().length).toBe(6);
  });
});
