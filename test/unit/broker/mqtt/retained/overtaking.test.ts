/** A retained message at QoS 0 passes the queue, and comes again behind the older messages of its topic. */
import { afterEach, describe, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { PublishOptions, TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
let publisher: TestClient;
let viewer: TestClient;

afterEach(() => broker.close());

describe.for([undefined, 100])('behind a full window, with the session expiry %s', expiry => {
  function fillWindow(): void {
    broker = new Broker();
    publisher = broker.connect();
    viewer = broker.connect({ expiry, properties: { receiveMaximum: 1 } });
    viewer.subscribe('#', { qos: 1 });
    send('window', 'full', { qos: 1 });
  }

  function send(topic: string, payload: string, options: PublishOptions): void {
    publisher.publish(topic, payload, options);
    broker.advance(100);
  }

  const read = () =>
    Array.from({ length: 10 }, () => {
      broker.advance(100);
      return viewer.receive();
    })
      .flat()
      .slice(1);

  it.each([
    ['a value after a retained message', true, 'new'],
    ['a value after another message', false, 'new'],
    ['a deletion', true, ''],
  ])('%s comes again', (_, retain, payload) => {
    fillWindow();
    for (const old of ['first', 'second']) send('t', old, { qos: 1, retain });
    send('t', payload, { retain: true });
    expect(read()).toEqual([payload, 'first', 'second', payload]);
  });

  it.each([true, false])('a value does not come again after a newer message (RETAIN %s)', retain => {
    fillWindow();
    send('t', 'old', { qos: 1, retain: true });
    send('t', 'passes', { retain: true });
    send('t', 'new', { qos: 1, retain });
    expect(read()).toEqual(['passes', 'old', 'new']);
  });

  it('a value that has passed only other topics costs no repair', () => {
    fillWindow();
    send('other', 'old', { qos: 1, retain: true });
    send('t', 'passes', { retain: true });
    expect([viewer.receive(), broker.shards[0]!.sessions.repairs.all.size]).toEqual([
      ['full', 'passes', 'old'],
      0,
    ]);
    expect(read()).toEqual([]);
  });
});

it.each([undefined, 100])(
  'a dropped value comes although a newer message has overtaken the queue (expiry %s)',
  expiry => {
    broker = new Broker({ limits: { queueMessagesMax: expiry ? 2 : 1 } });
    publisher = broker.connect();
    viewer = broker.connect({ expiry, properties: { receiveMaximum: 1 } });
    viewer.subscribe('t', { qos: 1 });
    for (const payload of ['in flight', 'queued', 'dropped', 'passes']) {
      publisher.publish('t', payload, payload === 'passes' ? {} : { qos: 1, retain: true });
      broker.advance(100);
    }
    const got = Array.from({ length: 10 }, () => {
      broker.advance(100);
      return viewer.receive();
    });
    expect(got.flat()).toEqual(['in flight', 'passes', 'queued', 'dropped']);
  },
);
