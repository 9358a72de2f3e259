import { afterEach, describe, expect, it } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { WHOLE_TENANT } from '../../../../../src/common/contract/spans.js';
import { INBOX_COMMAND } from '../../../../../src/storage/inbox/format/commands.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { B, openPair, receiversOf, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

let opened: Broker[] = [];
afterEach(() => {
  for (const broker of opened.splice(0)) broker.close();
});

function open(options: BrokerOptions = {}): Broker {
  const broker = new Broker(options);
  opened = [broker];
  return broker;
}

const KEEP = { expiry: 1000, clean: false } as const;

/** Sessions that subscribe and go. */
function sleepers(broker: Broker, count: number, filter: string): string[] {
  const clientIds = Array.from({ length: count }, (_, i) => `sleeper-${i}`);
  for (const clientId of clientIds) {
    const client = broker.connect({ ...KEEP, clientId });
    client.subscribe(filter, { qos: 2 });
    client.cut();
  }
  return clientIds;
}

const inserts = ({ asked }: Broker) => asked.get(OP.INBOX_INSERT) ?? 0;

describe('a message for stored sessions', () => {
  it.each([1, 2] as const)(
    'is handed to the store once at QoS %i, however many they are and wherever',
    { tags: 'long' },
    qos => {
      const broker = open({ shards: 3 });
      const clientIds = sleepers(broker, 20, 't/+');
      const online = [0, 1, 2].map(shard => broker.connect({ ...KEEP, shard }));
      for (const client of online) client.subscribe(['t/#', 't/1'], { qos: 2 });
      const publisher = broker.connect({ ...KEEP, clientId: 'publisher' });
      const before = inserts(broker);
      publisher.publish('t/1', 'a', { qos });
      publisher.publish('t/1', 'b', { qos });
      expect(inserts(broker) - before).toBe(2);
      for (const client of online) expect(client.receive()).toEqual(['a', 'b']);
      for (const clientId of clientIds)
        expect(broker.connect({ ...KEEP, clientId }).receive()).toEqual(['a', 'b']);
    },
  );

  it('is handed over with the members that shared groups chose, at QoS 2 of a persistent publisher', () => {
    const broker = open();
    sleepers(broker, 1, 't');
    const member = broker.connect(KEEP);
    member.subscribe('$share/g/t', { qos: 2 });
    const away = broker.connect({ ...KEEP, clientId: 'away' });
    away.subscribe('$share/h/t', { qos: 2 });
    away.cut();
    const publisher = broker.connect(KEEP);
    const before = inserts(broker);
    publisher.publish('t', 'x', { qos: 2 });
    expect(inserts(broker) - before).toBe(1);
    expect(member.receive()).toEqual(['x']);
    for (const clientId of ['away', 'sleeper-0'])
      expect(broker.connect({ ...KEEP, clientId }).receive()).toEqual(['x']);
  });

  it('is not handed over at QoS 0, nor where nobody stored subscribes', () => {
    const broker = open();
    sleepers(broker, 2, 't');
    const live = broker.connect();
    live.subscribe('#', { qos: 1 });
    const publisher = broker.connect();
    const before = inserts(broker);
    publisher.publish('t', 'zero', { qos: 0 });
    publisher.publish('other', 'one', { qos: 1 });
    expect(live.receive()).toEqual(['zero', 'one']);
    expect(inserts(broker)).toBe(before);
  });

  it('comes to a connected one once: live at QoS 0, by its inbox at QoS 1 and 2', () => {
    const broker = open({ shards: 2 });
    for (const shard of [0, 1]) {
      const client = broker.connect({ ...KEEP, shard, clientId: `online-${shard}` });
      client.subscribe(['t', '+'], { qos: 2 });
      const publisher = broker.connect();
      broker.hold(broker.storePeer);
      for (const qos of [0, 1, 2] as const) publisher.sendPublish('t', `${qos}`, { qos });
      broker.pump();
      expect(client.payloads()).toEqual(['0']);
      broker.release(broker.storePeer);
      broker.pump();
      expect(client.receive()).toEqual(['1', '2']);
      publisher.socket.packets.length = 0;
      client.disconnect();
    }
  });

  it('may be any message while the stored subscriptions are unknown', () => {
    const broker = open();
    const publisher = broker.connect();
    publisher.publish('t', 'x', { qos: 1 });
    expect(receiversOf(broker, 't').spans).toBeNull();
    broker.kill(broker.storePeer);
    broker.kill(broker.matchPeer);
    broker.replace(broker.matchPeer);
    broker.pump();
    publisher.sendPublish('t', 'y', { qos: 1 });
    broker.pump();
    expect(receiversOf(broker, 't').spans).toBe(WHOLE_TENANT);
    publisher.expectNothing();
    broker.replace(broker.storePeer);
    publisher.take('disconnect', { reasonCode: 0x89 });
    broker.connect().publish('t', 'z', { qos: 1 });
    expect(receiversOf(broker, 't').spans).toBeNull();
  });
});

describe('a connection whose session was taken from it', () => {
  it('ends, so that its client comes back for it', () => {
    const broker = open();
    const client = broker.connect({ ...KEEP, clientId: 'listener' });
    client.subscribe('t', { qos: 1 });
    const { inbox, raft } = broker.store;
    // The range's leader does the same when this node is cut off and declared dead.
    inbox.requests.submit(command => command.u8(INBOX_COMMAND.DETACH_STORE).u53(raft.id).u53(0).u53(1).u8(0));
    broker.advance(1000);
    expect(client.closed).toBe(true);
  });
});

describe('among nodes, a message for stored sessions', () => {
  function pair(wants: number) {
    const made = openPair();
    opened = [made.a, made.b];
    const publisher = made.a.connect({ clientId: 'publisher' });
    publisher.publish('t', 'before');
    setReceivers(made.a, 't', { hosts: [new HostTarget(B, wants)] });
    return { ...made, publisher };
  }

  const acknowledged = ({ socket }: TestClient) =>
    socket.packets.filter(({ cmd }) => cmd === 'puback').length;

  it('is inserted by the node that it was published at, and by no other', () => {
    const { a, b, publisher, carry } = pair(WANTS.LIVE | WANTS.QUEUED);
    setReceivers(a, 't', { spans: WHOLE_TENANT });
    sleepers(b, 2, 't');
    const live = b.connect();
    live.subscribe('t', { qos: 2 });
    const before = [inserts(a), inserts(b)];
    for (const qos of [1, 2] as const) publisher.sendPublish('t', `${qos}`, { qos });
    a.pump();
    carry();
    expect(live.receive()).toEqual(['1', '2']);
    expect([inserts(a), inserts(b)]).toEqual([before[0]! + 2, before[1]]);
    publisher.socket.packets.length = 0;
  });

  it('is not forwarded to a node that has only stored subscribers, except at QoS 0', () => {
    const { a, there, publisher } = pair(WANTS.ONLINE);
    publisher.sendPublish('t', 'one', { qos: 1 });
    a.pump();
    expect([there.frames.length, acknowledged(publisher)]).toEqual([0, 1]);
    publisher.publish('t', 'zero');
    expect(there.frames).toHaveLength(1);
    publisher.socket.packets.length = 0;
  });
});
