import { afterEach, describe, expect, it } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { WAIT, WAIT_TIMEOUTS } from '../../../../../src/common/base/metrics.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { WHOLE_TENANT } from '../../../../../src/common/contract/spans.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { B, openPair, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';

const WILL = { topic: 't', payload: 'offline', qos: 0, retain: false };

let opened: Broker[] = [];
afterEach(() => {
  for (const broker of opened) broker.close();
});

/** Opens two nodes. Node b has a QoS 0 subscriber of `t` on its second thread, and node a knows that. */
function open(isStored = false) {
  const pair = openPair({ b: { shards: 2 } });
  const { a, b } = pair;
  opened = [a, b];
  b.advance(0);
  const subscriber = b.connect({ shard: 1 });
  subscriber.subscribe('t');
  a.connect().publish('t', 'for the route');
  setReceivers(a, 't', { hosts: [new HostTarget(B, WANTS.LIVE)], spans: isStored ? WHOLE_TENANT : null });
  return { ...pair, subscriber };
}

/** Begins a connection, and returns a function that says whether it has been accepted. */
function reconnect(broker: Broker, shard = 0) {
  const client = broker.socket(shard);
  client.sendConnect({ clientId: 'p' });
  broker.pump();
  return () => client.socket.packets.some(({ cmd }) => cmd === 'connack');
}

describe('the end of a publisher’s connection', () => {
  it.each(['message', 'will'])('waits until a %s has reached every thread of the other node', kind => {
    const { a, b, carry, subscriber } = open();
    const first = a.connect({ clientId: 'p', ...(kind === 'will' ? { will: WILL } : { version: 4 }) });
    if (kind === 'message') first.publish('t', 'offline', { qos: 1 });
    first.cut();
    const isAccepted = reconnect(a);
    for (const slow of [b.matchPeer, 2]) b.hold(slow);
    for (const slow of [b.matchPeer, 2]) {
      carry();
      expect(isAccepted()).toBe(false);
      b.release(slow);
    }
    carry();
    expect(subscriber.payloads()).toEqual(['offline']);
    expect(isAccepted()).toBe(true);
  });

  it('waits for a silent node only as long as an acknowledgement does', () => {
    const { a } = open();
    a.connect({ clientId: 'p', will: WILL });
    const isAccepted = reconnect(a);
    a.advance(700);
    expect(isAccepted()).toBe(false);
    a.advance(100);
    expect(isAccepted()).toBe(true);
  });

  it('delays the stop of its node no longer than that', () => {
    const { a } = open();
    a.connect({ will: WILL });
    a.shards[0].server.drain('keep-will');
    a.pump();
    expect(a.shards[0].idle).toBe(false);
    a.advance(800);
    expect(a.shards[0].idle).toBe(true);
  });

  it.each(['thread', 'store'])('waits for a slow %s of its own node', kind => {
    const broker = new Broker({ shards: 3 });
    opened = [broker];
    broker.connect({ shard: 2 }).subscribe('t');
    const first = broker.connect({ clientId: 'p' });
    const slow = kind === 'store' ? broker.storePeer : 3;
    broker.hold(slow);
    first.publish('t', 'x', { retain: true });
    const isAccepted = reconnect(broker, 1);
    expect(isAccepted()).toBe(false);
    broker.release(slow);
    broker.pump();
    expect(isAccepted()).toBe(true);
  });
});

it.each(['thread', 'store', 'node'])('reports time-outs until a slow %s has the message', kind => {
  const { a, b, carry } = open();
  const sender = kind === 'thread' ? b : a;
  const [slow, peer] = kind === 'store' ? [a, a.storePeer] : [b, 2];
  const publisher = sender.connect();
  slow.hold(peer);
  publisher.publish('t', 'x', { retain: kind === 'store' });
  const { sessions, counters } = sender.shards[0];
  const outcomes: string[] = [];
  for (const scope of ['thread', 'thread', 'cluster', 'cluster']) {
    if (outcomes.length === 3) slow.release(peer);
    sessions.flusher[scope](outcome => outcomes.push(outcome));
    for (const broker of [b, a]) {
      carry();
      broker.advance(800);
    }
  }
  expect(outcomes).toEqual(['timed-out', 'timed-out', 'timed-out', 'complete']);
  expect(counters.values[WAIT_TIMEOUTS + WAIT.FLUSH]).toBe(3);
});

it('flushes the cluster through every thread of another node', { tags: 'long' }, () => {
  const { a, b, there, carry } = open();
  there.peers = [B];
  let isFlushed = false;
  a.shards[0].sessions.flusher.cluster(() => (isFlushed = true));
  b.hold(2);
  carry();
  expect(isFlushed).toBe(false);
  b.release(2);
  carry();
  expect(isFlushed).toBe(true);
});

it('keeps the lifetime of a stored topic’s message', () => {
  const { a, b, carry, subscriber } = open(true);
  b.wallMs += 3_600_000;
  b.advance(0);
  a.connect().sendPublish('t', 'x', { qos: 1, properties: { messageExpiryInterval: 60 } });
  a.pump();
  carry();
  expect(subscriber.messages()).toMatchObject([{ properties: { messageExpiryInterval: 60 } }]);
});
