/** By default, a topic that clients share ends as it would on a broker with one thread. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { STATUS_CHECKS_SKIPPED, STATUS_REPEATS } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const PERSISTENT = { clean: false, expiry: 1000 };

let broker;
afterEach(() => broker.close());

function open(options = {}, brokerOptions = {}) {
  broker = new Broker({ shards: 2, ...brokerOptions });
  const pump = broker.connect({ clientId: 'pump', shard: 0, ...options });
  pump.subscribe('pump', { qos: 2 });
  return pump;
}

function panel(options = {}, will = {}) {
  broker.advance(100);
  return broker.connect({
    shard: 1,
    ...options,
    will: { topic: 'pump', payload: 'STOP', qos: 2, retain: true, ...will },
  });
}

function run(client, qos = 2) {
  client.publish('pump', 'RUN', { qos, retain: true });
  broker.advance(100);
  return client;
}

/** Returns what a subscriber gets until traffic has settled, and what is retained then. */
function outcome(subscriber) {
  const payloads = [];
  for (let left = 8; left > 0; left--) {
    payloads.push(...subscriber.receive());
    broker.advance(1000);
  }
  const reader = broker.connect();
  reader.subscribe('pump');
  return [payloads.join(' '), ...reader.receive()];
}

describe.each([
  ['clean', {}],
  ['persistent', PERSISTENT],
])('with %s sessions', (_, options) => {
  it.each([0, 2])(
    'a will with a delay of %i s is not undone by the command of a younger client',
    willDelayInterval => {
      const pump = open(options);
      const older = panel({ clientId: 'older', ...options }, { properties: { willDelayInterval } });
      run(panel());
      older.cut();
      expect(outcome(pump)).toEqual(['RUN STOP', 'STOP']);
    },
  );

  it('a will is retained after a younger client has left in order', () => {
    const pump = open(options);
    const older = panel({ clientId: 'older', ...options });
    run(panel()).disconnect();
    older.cut();
    expect(outcome(pump)).toEqual(['RUN STOP', 'STOP']);
  });

  it('the last of two wills is repeated behind the other, which it has passed', () => {
    const pump = open({ ...options, properties: { receiveMaximum: 1 } });
    const panels = [panel({}, { payload: 'first' }), panel({}, { payload: 'second', qos: 0 })];
    run(panels[0]);
    for (const one of panels) one.cut();
    expect(outcome(pump)).toEqual(['RUN second first second', 'second']);
  });

  it('the last of two wills is repeated behind an older command that they have passed', () => {
    const pump = open({ ...options, properties: { receiveMaximum: 1 } });
    const panels = [panel({}, { payload: 'first', qos: 0 }), panel({}, { payload: 'second', qos: 0 })];
    run(run(panels[0]));
    for (const one of panels) one.cut();
    expect(outcome(pump)).toEqual(['RUN first second RUN second', 'second']);
  });

  it('a command is repeated behind an older will that it has passed', () => {
    const pump = open({ ...options, properties: { receiveMaximum: 1 } });
    run(panel()).cut();
    run(panel(), 0);
    expect(outcome(pump)).toEqual(['RUN RUN STOP RUN', 'RUN']);
  });
});

it.each([
  ['before', 1000, ['RUN STOP', 'STOP']],
  ['after', 3000, ['RUN STOP RUN', 'RUN']],
])(
  'a stored will that the broker has delayed meets a command from %s its due time',
  (_, waitMs, expected) => {
    const pump = open();
    const other = panel();
    panel({ clientId: 'older', ...PERSISTENT }, { properties: { willDelayInterval: 2 } }).cut();
    const { sweeper } = broker.store.inbox;
    sweeper.publish = () => undefined;
    broker.advance(waitMs);
    run(other);
    broker.advance(3000);
    delete sweeper.publish;
    expect(outcome(pump)).toEqual(expected);
  },
);

describe('a disconnected subscriber that needs a repeat of a command', () => {
  /** Delays the store's answer to the check, so that `publishWills` happens between the lookup and the repeat. */
  function raceRepeat(publishWills) {
    const pump = open(PERSISTENT);
    const panels = [panel(), panel()];
    panels[1].sendPublish('pump', 'SLOW', { qos: 1, retain: true });
    panels[1].sendPublish('pump', 'RUN', { qos: 0, retain: true });
    broker.pump();
    expect(pump.receive()).toEqual(['RUN', 'SLOW']);
    pump.cut();
    const { checks } = broker.shards[0].sessions.statuses;
    const compare = vi.spyOn(checks, 'compare').mockImplementationOnce(() => undefined);
    while (compare.mock.calls.length === 0) broker.advance(100);
    publishWills(panels);
    broker.pump();
    checks.compare(...compare.mock.calls[0]);
    broker.advance(1000);
    broker = broker.crashed();
    return outcome(broker.connect({ clientId: 'pump', ...PERSISTENT }));
  }

  it('gets a will again that the repeat has followed', () => {
    expect(raceRepeat(panels => panels[1].cut())).toEqual(['STOP RUN STOP', 'STOP']);
  });

  it('gets no repeat behind the wills that a shutdown has made due', () => {
    const shutDown = () => {
      for (const { server } of broker.shards) server.drain('keep-will');
    };
    expect(raceRepeat(shutDown)).toEqual(['STOP STOP', 'STOP']);
  });
});

it.each([false, true])(
  'a node looks up no retained value that it has delivered, in a cluster: %s',
  isInCluster => {
    const pump = open({}, { isInCluster });
    broker.advance(1000);
    broker.asked.clear();
    run(broker.connect(), 0);
    broker.advance(2000);
    expect([pump.receive(), broker.asked.get(OP.RETAIN_LOOKUP)]).toEqual([['RUN'], undefined]);
  },
);

it('in a cluster, queued retained values take no memory of a check for each subscriber, and leave nothing behind', () => {
  broker = new Broker({ shards: 1, isInCluster: true, memoryBytes: 512 * 1024 });
  for (let left = 20; left > 0; left--) broker.connect({ expiry: 100 }).subscribe('plant/#');
  const gateway = broker.connect();
  for (let at = 0; at < 15; at++) gateway.publish(`plant/${at}`, 'x', { retain: true });
  broker.advance(1000);
  const { topics, watches } = broker.shards[0].sessions.statuses;
  expect([topics.isEmpty, topics.usedBytes, watches.bytes]).toEqual([true, 0, 0]);
  expect([STATUS_CHECKS_SKIPPED, STATUS_REPEATS].map(one => broker.counter(one))).toEqual([0, 0]);
  for (let at = 0; at < 40; at++) gateway.publish(`plant/${at}`, 'x', { retain: true });
  expect(broker.counter(STATUS_CHECKS_SKIPPED)).toBeGreaterThan(0);
});
