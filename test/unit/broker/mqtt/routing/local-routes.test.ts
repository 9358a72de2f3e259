import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { wantsOf as wantsOfSubscription } from '../../../../../src/broker/mqtt/routing/local-routes.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { readMatched, writeMatch } from '../../../../../src/common/contract/routes.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { B, openPair, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

let broker: Broker;
beforeEach(() => {
  broker = new Broker();
});
afterEach(() => broker.close());

/** Returns this shard's WANTS bits for a topic as the match thread knows them and announces them to other nodes. */
function wantsOf(topic: string): number[] {
  const [question, answer] = [new ByteWriter(), new ByteWriter()];
  writeMatch(question, DEFAULT_TENANT, topic);
  broker.routesService.index.match(new ByteReader(question.copy()), answer);
  return readMatched(new ByteReader(answer.copy())).routes.map(({ wants }) => wants);
}

const { LIVE, QUEUED, ONLINE, STORED } = WANTS;

describe('the match thread learns the WANTS bits of connected sessions', () => {
  it('by the first subscription', () => {
    broker.connect().subscribe('zero', { qos: 0 });
    broker.connect().subscribe('two', { qos: 2 });
    expect([wantsOf('zero'), wantsOf('two')]).toEqual([[LIVE], [LIVE | QUEUED]]);
  });

  it('by a later one, of another session or the same', () => {
    broker.connect().subscribe(['t', 'u'], { qos: 0 });
    broker.connect().subscribe('t', { qos: 1 });
    const client = broker.connect();
    client.subscribe('u', { qos: 0 });
    client.subscribe('u', { qos: 1 });
    expect([wantsOf('t'), wantsOf('u')]).toEqual([[LIVE | QUEUED], [LIVE | QUEUED]]);
  });

  it('and so does its replacement', () => {
    broker.connect().subscribe('t', { qos: 1 });
    broker.kill(broker.matchPeer);
    broker.replace(broker.matchPeer);
    broker.pump();
    expect(wantsOf('t')).toEqual([LIVE | QUEUED]);
  });

  it('and which of them are stored, also when they come back', () => {
    const client = broker.connect({ clientId: 'c', expiry: 100 });
    client.subscribe('one', { qos: 1 });
    client.subscribe('zero', { qos: 0 });
    expect([wantsOf('one'), wantsOf('zero')]).toEqual([[ONLINE | STORED], [ONLINE | LIVE]]);
    client.cut();
    expect(wantsOf('one')).toEqual([]);
    broker.connect({ clientId: 'c', expiry: 100, clean: false });
    expect([wantsOf('one'), wantsOf('zero')]).toEqual([[ONLINE | STORED], [ONLINE | LIVE]]);
    broker.connect().subscribe('one', { qos: 0 });
    expect(wantsOf('one')).toEqual([ONLINE | STORED | LIVE]);
  });
});

describe('a connected persistent session that subscribes at QoS 0', () => {
  it.each([0, 1, 2] as const)('receives a QoS %i message from another node', qos => {
    const { a, b, carry } = openPair();
    const subscriber = b.connect({ clientId: 'lamp', expiry: 100 });
    subscriber.subscribe('t', { qos: 0 });
    const publisher = a.connect();
    publisher.publish('t', 'loads the table', { qos: 0 });
    setReceivers(a, 't', { hosts: [new HostTarget(B, wantsOfSubscription(true, 0))] });

    publisher.sendPublish('t', 'on', { qos });
    a.pump();
    carry();
    expect(subscriber.messages().map(message => [message.qos, `${message.payload}`])).toEqual([[0, 'on']]);
    a.close();
    b.close();
  });
});

describe('the changes of one turn', () => {
  it('give each SUBSCRIBE its own results', () => {
    broker.close();
    broker = new Broker({ limits: { sharedGroupMembersMax: 1 } });
    const clients = [broker.connect(), broker.connect(), broker.connect()];
    const filters = [['a', '$share/g/t'], ['b', '$share/g/t', 'c'], ['$share/h/t']];
    for (const [at, client] of clients.entries()) client.sendSubscribe(filters[at]!);
    broker.pump();
    expect(clients.map(client => client.take('suback').granted)).toEqual([[0, 0], [0, 0x97, 0], [0]]);
  });

  it('keep their order, also for the replacement of the match thread', () => {
    const [client, other] = [broker.connect(), broker.connect()];
    client.subscribe(['back', 'gone']);
    broker.kill(broker.matchPeer);
    other.sendSubscribe('new');
    client.sendUnsubscribe('back', 'gone');
    other.sendSubscribe('back');
    broker.replace(broker.matchPeer);
    expect(['new', 'back', 'gone'].map(wantsOf)).toEqual([[LIVE], [LIVE], []]);
    expect(other.socket.packets.map(({ cmd }) => cmd)).toEqual(['suback', 'suback']);
  });
});
