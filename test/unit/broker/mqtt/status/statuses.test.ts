/** A device's status ends true on a lone node with `wills.deviceTopics`, in the retained store and for each subscriber. */
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { STATUS_CHECKS_SKIPPED, STATUS_REPEATS } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type {
  ConnectOptions,
  SubscribeOptions,
  TestClient,
} from '../../../../support/unit/broker/mqtt/test-client.js';
import { openPair } from '../../../../support/unit/broker/mqtt/two-nodes.js';

const WILL = { topic: 'state', payload: 'offline', qos: 1, retain: true };
const PERSISTENT = { clientId: 'backend', clean: false, expiry: 1000 };

let broker: Broker;
afterEach(() => broker.close());

function open(
  options: ConnectOptions = {},
  subscription: SubscribeOptions = { qos: 1 },
  filter = 'state',
): TestClient {
  broker = new Broker({ shards: 2, deviceTopics: ['state'] });
  const subscriber = broker.connect(options);
  subscriber.subscribe(filter, subscription);
  return subscriber;
}

function announce(options: ConnectOptions = {}, qos: 0 | 1 | 2 = 1): TestClient {
  broker.advance(100);
  const device = broker.connect({ shard: 1, will: WILL, ...options });
  device.publish('state', 'online', { qos, retain: true });
  return device;
}

/** The broker notices the end of a device's old connection after it has returned under another id. */
function returnBeforeWill(options: ConnectOptions = {}): TestClient {
  const old = announce(options);
  const device = announce();
  broker.advance(1000);
  old.cut();
  return device;
}

/** Returns the payloads that a subscriber gets until traffic has settled. */
function settled(subscriber: TestClient, seconds = 3): string[] {
  const payloads = subscriber.receive();
  for (let left = seconds; left > 0; left--) {
    broker.advance(1000);
    payloads.push(...subscriber.receive());
  }
  return payloads;
}

function retained(): string[] {
  const reader = broker.connect();
  reader.subscribe('state');
  return reader.receive();
}

describe.each([
  ['clean', {}],
  ['persistent', PERSISTENT],
])('a %s subscriber', (_, options) => {
  it.each([0, 1, 2] as const)(
    'at QoS %i gets the late will of a former id, and then the true status',
    qos => {
      const subscriber = open(options, { qos });
      const device = returnBeforeWill();
      expect(settled(subscriber)).toEqual(['online', 'online', 'offline', 'online']);
      expect([retained(), broker.counter(STATUS_REPEATS)]).toEqual([['online'], 1]);
      device.cut();
      expect([settled(subscriber), retained()]).toEqual([['offline'], ['offline']]);
    },
  );

  it('gets a QoS 0 status again that has passed the will in its queue', () => {
    const subscriber = open({ ...options, properties: { receiveMaximum: 1 } });
    announce({ clientId: 'device' });
    announce({ clientId: 'device' }, 0);
    broker.advance(2000);
    expect(settled(subscriber)).toEqual(['online', 'online', 'offline', 'online']);
  });

  it('gets nothing twice while it reads slowly', () => {
    const subscriber = open({ ...options, properties: { receiveMaximum: 1 } });
    for (let left = 3; left > 0; left--) announce({ clientId: 'device' });
    subscriber.send({ cmd: 'puback', messageId: subscriber.take('publish').messageId });
    broker.advance(3000);
    expect(settled(subscriber, 8)).toEqual(['offline', 'online', 'offline', 'online']);
  });

  it('gets the repeat for each subscription, with its identifier and options', () => {
    const subscriber = open(options, { qos: 1, id: 1, rap: true });
    subscriber.subscribe('+', { qos: 0, id: 2 });
    returnBeforeWill();
    subscriber.receive();
    broker.advance(2000);
    const copies = subscriber
      .messages()
      .map(one => [one.properties.subscriptionIdentifier, one.qos, one.retain]);
    expect(copies.sort()).toEqual([
      [1, 1, true],
      [2, 0, false],
    ]);
  });

  it.each(
    [0, 1].flatMap(qos => [
      [qos, 'before'],
      [qos, 'after'],
    ]),
  )('gets no repeat behind an unretained message at QoS %i %s the late will', (qos, when) => {
    const subscriber = open(options);
    const [old, device] = [announce(), announce()];
    const steps = [() => device.publish('state', 'printing', { qos }), () => old.cut()];
    settled(subscriber);
    for (const step of when === 'before' ? steps : steps.reverse()) step();
    expect(settled(subscriber).sort()).toEqual(['offline', 'printing']);
  });

  it('gets no repeat of a status that it has looked up, behind an unretained message', () => {
    const subscriber = open(options, {}, 'other');
    const [old, device] = [announce(), announce()];
    subscriber.subscribe('state', { qos: 1 });
    device.publish('state', 'printing', { qos: 1 });
    old.cut();
    expect(settled(subscriber)).toEqual(['online', 'printing', 'offline']);
  });

  it.each([{}, { id: 9 }])('gets no repeat for an identifier that its subscription has lost (%o)', next => {
    const subscriber = open(options, { qos: 1, id: 8 });
    const device = announce();
    subscriber.subscribe('state', { qos: 1, rh: 2, ...next });
    device.publish('state', 'busy', { qos: 1, retain: true });
    expect(settled(subscriber)).toEqual(['online', 'busy']);
  });

  it('gets one repeat for each of three identifiers', () => {
    const subscriber = open(options, { qos: 1, id: 1 });
    subscriber.subscribe('+', { qos: 1, id: 2 });
    subscriber.subscribe('#', { qos: 1, id: 3 });
    returnBeforeWill();
    subscriber.receive();
    expect(settled(subscriber)).toEqual(['online', 'online', 'online']);
  });

  it.each([false, true])(
    'does not get a delayed original behind its repeat (in a group too: %s)',
    isMember => {
      const subscriber = open(options);
      const device = announce();
      const { dispatcher, turns } = broker.shards[1];
      const delayed = [];
      vi.spyOn(dispatcher, 'dispatch').mockImplementationOnce((status, source) => {
        status.waits++;
        dispatcher.retain(status, source);
        delayed.push(() => {
          dispatcher.dispatch(status, source, false);
          source.settle(status);
        });
      });
      if (isMember) subscriber.subscribe('$share/group/state', { qos: 1 });
      broker.advance(100);
      device.sendPublish('state', 'busy', { qos: 1, retain: true });
      expect(settled(subscriber, 12)).toEqual(['online', 'busy']);
      turns.atNextTick(delayed[0]);
      expect(settled(subscriber).includes('busy')).toBe(isMember);
    },
  );

  it('gets no repeat after it has unsubscribed', () => {
    const subscriber = open(options);
    returnBeforeWill();
    subscriber.unsubscribe('state');
    expect(settled(subscriber)).toEqual(['online', 'online', 'offline']);
  });

  it('gets no repeat through a shared group', () => {
    const subscriber = open(options, { qos: 1 }, '$share/group/state');
    returnBeforeWill();
    expect(settled(subscriber)).toEqual(['online', 'online', 'offline']);
  });

  it('gets one repeat of an ordinary retained message that has passed an older one', () => {
    const subscriber = open({ ...options, properties: { receiveMaximum: 1 } });
    const publisher = broker.connect();
    for (const [at, qos] of ([1, 1, 0] as const).entries())
      publisher.publish('state', `${at}`, { qos, retain: true });
    expect(settled(subscriber)).toEqual(['0', '2', '1', '2']);
  });
});

describe.each([{}, PERSISTENT])("another node's resend of a status: %j", session => {
  function begin() {
    const { a, b, carry } = openPair();
    onTestFinished(() => b.close());
    broker = a;
    const subscriber = broker.connect(session);
    subscriber.subscribe('state');
    const [{ sessions, dispatcher }] = broker.shards;
    const onLive = vi.spyOn(sessions.statuses, 'onLive');
    const device = broker.connect({ will: WILL });
    const settle = () => {
      for (let tick = 0; tick < 80; tick++) {
        a.advance(100);
        carry();
      }
      return subscriber.receive();
    };
    /** Returns the function that resends the status. */
    const publish = (payload: string, { isLost = false, earlierMs = 0 } = {}) => {
      if (isLost) onLive.mockReturnValueOnce([]);
      device.publish('state', payload, { retain: true });
      const [live] = onLive.mock.lastCall;
      const status = Object.assign(live.compactCopy().cloneForRepublish(), {
        topic: live.topic,
        publishedAtMs: live.publishedAtMs - earlierMs,
      });
      return () => {
        status.deduplicationId = dispatcher.deduplicationIds.nextResent();
        dispatcher.toThisThread(status, status.topic, null);
      };
    };
    return { publish, settle, statuses: sessions.statuses };
  }

  it('arrives once, however often it is sent', () => {
    const { publish, settle } = begin();
    settle();
    const resend = publish('missed', { isLost: true });
    resend();
    expect(settle()).toEqual(['missed']);
    resend();
    expect(settle()).toEqual([]);
  });

  it('skips a session that got the status live during its SUBSCRIBE', () => {
    const { publish, settle } = begin();
    const resend = publish('online');
    expect(settle()).toEqual(['online']);
    resend();
    expect(settle()).toEqual([]);
  });

  it('skips a session to which a check has sent it', () => {
    const { publish, settle } = begin();
    settle();
    publish('older');
    const resend = publish('missed', { isLost: true });
    expect(settle()).toEqual(['older', 'missed']);
    resend();
    expect(settle()).toEqual([]);
  });

  it('does not follow a later status', () => {
    const { publish, settle } = begin();
    settle();
    const resend = publish('missed', { isLost: true });
    publish('later');
    expect(settle()).toEqual(['later']);
    resend();
    expect(settle()).toEqual([]);
  });

  it('arrives if the store has preferred it to a later message', () => {
    const { publish, settle } = begin();
    publish('checked');
    expect(settle()).toEqual(['checked']);
    publish('missed', { isLost: true, earlierMs: 9000 })();
    expect(settle()).toEqual(['missed']);
  });

  it('arrives although the thread has no memory for a check', () => {
    const { publish, settle, statuses } = begin();
    settle();
    vi.spyOn(statuses.watches, 'admits').mockReturnValue(false);
    publish('missed', { isLost: true })();
    expect(settle()).toEqual(['missed']);
  });
});

it('a thread that is short of memory counts the checks that it skips, and frees the others', () => {
  broker = new Broker({ shards: 2, deviceTopics: ['state'], isInCluster: true });
  const subscriber = broker.connect(PERSISTENT);
  subscriber.subscribe('#');
  const publisher = broker.connect();
  broker.shards[0]!.io.pressure.mayReadAhead = false;
  for (let at = 0; at < 800; at++)
    publisher.publish(`long/${at}${'/level-of-a-long-topic'.repeat(10)}`, 'x', { retain: true });
  expect(settled(subscriber)).toHaveLength(800);
  expect(broker.counter(STATUS_CHECKS_SKIPPED)).toBeGreaterThan(0);
  returnBeforeWill();
  expect(settled(subscriber).at(-1)).toBe('online');
});

describe('after a lookup whose wait for writes has timed out', () => {
  function subscribeSlowly(clients: TestClient[], filters: string[]): void {
    const barrier = vi.spyOn(broker.store.writeBarrier, 'after').mockImplementation(run => run('timed-out'));
    broker.hold(broker.storePeer);
    for (const client of clients)
      client.send({
        cmd: 'subscribe',
        messageId: 9,
        subscriptions: filters.map(topic => ({ topic, qos: 2 })),
      });
    broker.advance(1000);
    broker.release(broker.storePeer);
    for (const client of clients) client.take('suback');
    broker.pump();
    barrier.mockRestore();
  }

  it.each([
    ['state', 0],
    ['+', 1],
  ])('the filter %s is looked up %i more times, and nothing is repeated', (filter, scans) => {
    const subscriber = open({}, { qos: 1 }, 'other');
    announce({}, 2);
    broker.asked.clear();
    subscribeSlowly([subscriber], [filter]);
    expect(settled(subscriber, 8)).toEqual(['online']);
    // The other two are the first lookup and the check of its message.
    expect(broker.asked.get(OP.RETAIN_LOOKUP)).toBe(2 + scans);
  });

  it('a thread that is short of memory counts the scan that it skips, and frees the others', () => {
    open();
    announce();
    broker.shards[0]!.io.pressure.mayReadAhead = false;
    const filters = Array.from({ length: 100 }, (_, at) => `+/${at}${'/level-of-a-long-filter'.repeat(10)}`);
    const skippedWith = (count: number) => {
      const clients = Array.from({ length: count }, () => broker.connect({ shard: 0 }));
      subscribeSlowly(clients, filters);
      for (const client of clients.slice(count / 2)) client.cut();
      broker.advance(3000);
      return broker.counter(STATUS_CHECKS_SKIPPED);
    };
    expect([skippedWith(30), skippedWith(30)]).toEqual([0, 0]);
    expect(skippedWith(40)).toBeGreaterThan(0);
  });
});

it.each([false, true])(
  'a repeat is dropped if a message has passed it on its way through the queue (RETAIN: %s)',
  retain => {
    const subscriber = open(PERSISTENT);
    const device = returnBeforeWill();
    subscriber.receive();
    const { router } = broker.shards[0];
    // The repeat is the next message whose topic this thread sets.
    vi.spyOn(router, 'setTopic').mockImplementationOnce((...given) => {
      broker.hold(broker.storePeer);
      router.setTopic(...given);
    });
    broker.advance(2000);
    device.publish('state', 'printing', { retain });
    broker.release(broker.storePeer);
    expect([settled(subscriber), broker.counter(STATUS_REPEATS)]).toEqual([['printing'], 1]);
  },
);

describe('a resumed session', () => {
  it('gets the QoS 0 status that has replaced the will in its queue', () => {
    open(PERSISTENT).cut();
    announce({ clientId: 'device' }, 0);
    announce({ clientId: 'device' }, 0);
    expect(settled(broker.connect({ ...PERSISTENT, shard: 1 }))).toEqual(['offline', 'online']);
  });

  it('gets that status also after a restart of its node', () => {
    open(PERSISTENT).cut();
    announce({ clientId: 'device' }, 0);
    announce({ clientId: 'device' }, 0).disconnect();
    broker.advance(3000);
    broker = broker.crashed();
    broker.advance(2000);
    expect(settled(broker.connect(PERSISTENT))).toEqual(['offline', 'online']);
  });

  it('gets the true status if it has left right after a late will', () => {
    const subscriber = open(PERSISTENT);
    returnBeforeWill();
    expect(subscriber.receive().at(-1)).toBe('offline');
    subscriber.cut();
    expect(settled(broker.connect({ ...PERSISTENT, shard: 1 }))).toEqual(['online']);
  });

  it.each([0, 1])(
    'gets no repeat of a status at QoS %i that has followed its end within a millisecond',
    qos => {
      const subscriber = open(PERSISTENT);
      const device = announce({}, qos);
      expect(subscriber.receive()).toEqual(['online']);
      subscriber.cut();
      device.publish('state', 'busy', { qos, retain: true });
      broker.advance(2000);
      expect(settled(broker.connect(PERSISTENT))).toEqual(qos === 0 ? [] : ['busy']);
    },
  );

  it('gets a status again that has passed others of the same millisecond', () => {
    const subscriber = open(PERSISTENT);
    const device = broker.connect({ will: WILL });
    for (const [at, qos] of [1, 1, 0].entries()) device.sendPublish('state', `${at}`, { qos, retain: true });
    broker.pump();
    expect(subscriber.receive()).toEqual(['2', '0', '1']);
    subscriber.cut();
    expect(settled(broker.connect(PERSISTENT))).toEqual(['2']);
  });

  it('gets a QoS 2 status anew that it may have discarded behind a resent will', () => {
    const subscriber = open(PERSISTENT, { qos: 2 });
    broker.connect({ will: WILL }).cut();
    announce({}, 2);
    subscriber.cut();
    const resumed = broker.connect(PERSISTENT);
    broker.advance(2000);
    expect(resumed.messages().map(({ payload, dup }) => `${payload} ${dup}`)).toEqual([
      'offline true',
      'online true',
      'online false',
    ]);
  });

  it('leaves its repeat to no other session, even with the same or a longer client id', () => {
    const subscriber = open(PERSISTENT);
    returnBeforeWill();
    subscriber.cut();
    const fresh = broker.connect({ ...PERSISTENT, clean: true });
    const neighbour = broker.connect({ ...PERSISTENT, clientId: 'backend!' });
    neighbour.subscribe('state', { qos: 1, rh: 2 });
    expect([settled(fresh), settled(neighbour)]).toEqual([[], []]);
  });
});

describe('the retained status', () => {
  it('outlasts the delayed will of a former id', () => {
    const subscriber = open();
    returnBeforeWill({ expiry: 100, will: { ...WILL, properties: { willDelayInterval: 2 } } });
    expect([settled(subscriber, 6).slice(2), retained()]).toEqual([['offline', 'online'], ['online']]);
  });

  it('is replaced by the will of a client that has lived on beside its publisher', () => {
    const subscriber = open();
    const first = announce();
    announce();
    broker.advance(16_000);
    first.publish('reading', '1');
    first.cut();
    expect([settled(subscriber).slice(2), retained()]).toEqual([['offline'], ['offline']]);
  });

  it.each([0, 2])(
    'is replaced by a will with a delay of %i s if its publisher has left',
    willDelayInterval => {
      const subscriber = open();
      const first = announce({ expiry: 100, will: { ...WILL, properties: { willDelayInterval } } });
      announce().disconnect();
      broker.advance(1000);
      first.cut();
      expect([settled(subscriber, 6).slice(2), retained()]).toEqual([['offline'], ['offline']]);
    },
  );

  it('is not repeated behind a will that the store has refused', () => {
    const subscriber = open();
    const device = announce();
    broker.advance(100);
    broker.hasDiskSpace = false;
    device.cut();
    broker.hasDiskSpace = true;
    expect([settled(subscriber), retained()]).toEqual([['online', 'offline'], ['online']]);
  });

  it.each([0, 1])('takes a will at QoS %i that is published while the store restarts', qos => {
    const subscriber = open();
    const device = announce({ will: { ...WILL, qos } });
    broker.advance(100);
    broker.kill(broker.storePeer);
    device.cut();
    broker.replace(broker.storePeer);
    expect([settled(subscriber), retained()]).toEqual([['online', 'offline'], ['offline']]);
  });

  it('is not repeated to its publisher, if that has No Local', () => {
    open();
    const old = announce();
    const device = announce();
    device.subscribe('state', { nl: true, rh: 2 });
    old.cut();
    expect(settled(device)).toEqual(['offline']);
  });
});

it('a subscriber gets a will that the store has kept and its thread has dropped as a duplicate', () => {
  const subscriber = open({ shard: 0 });
  const device = announce();
  broker.advance(100);
  vi.spyOn(broker.shards[0].dispatcher.deduplicationIds, 'isRepeated').mockReturnValueOnce(true);
  device.cut();
  expect(subscriber.receive()).toEqual(['online']);
  expect([settled(subscriber, 12), retained()]).toEqual([['offline'], ['offline']]);
});
