import { afterEach, beforeEach, expect, it } from 'vitest';
import { RESUME_HOLD_MS } from '../../../../../src/broker/mqtt/thread/turns.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

let broker: Broker;
beforeEach(() => {
  broker = new Broker({ hasTimers: true });
});
afterEach(() => broker.close());

/** Lets time pass without a tick. */
function pass(ms: number): void {
  broker.pass(ms);
  broker.pump();
}

const resume = (clientId: string) => broker.connect({ clientId, expiry: 1000, clean: false });

function resumeWith(clientId: string, payloads: readonly string[]): TestClient {
  const first = resume(clientId);
  first.subscribe(clientId, { qos: 1 });
  first.cut();
  const publisher = broker.connect();
  for (const payload of payloads) publisher.publish(clientId, payload, { qos: 1 });
  return resume(clientId);
}

it('a resumed queue follows its CONNACK after the hold, with the messages that came meanwhile', () => {
  const client = resumeWith('a', ['1', '2']);
  broker.connect().publish('a', '3', { qos: 1 });
  pass(RESUME_HOLD_MS - 1);
  client.expectNothing();
  pass(1);
  expect(client.receive()).toEqual(['1', '2', '3']);
  expect(broker.timers).toEqual([]);
});

it("the client's first packet ends the hold, and is answered after the queue", () => {
  const client = resumeWith('a', ['1', '2']);
  client.send({ cmd: 'pingreq' });
  broker.pump();
  expect(client.socket.packets.splice(0).map(({ cmd }) => cmd)).toEqual(['publish', 'publish', 'pingresp']);
  pass(RESUME_HOLD_MS);
  client.expectNothing();
});

it('a packet that was sent together with the CONNECT prevents the hold', () => {
  resumeWith('a', ['1']).cut();
  const client = broker.socket();
  client.sendConnect({ clientId: 'a', expiry: 1000, clean: false });
  client.send({ cmd: 'pingreq' });
  broker.pump();
  expect(client.socket.packets.map(({ cmd }) => cmd)).toEqual(['connack', 'publish', 'pingresp']);
});

it('a session without queued messages is not held, and sets no timer', () => {
  const client = resumeWith('a', []);
  broker.connect().publish('a', 'live', { qos: 1 });
  expect(client.receive()).toEqual(['live']);
  expect(broker.timers).toEqual([]);
});

it('all clients share one timer, and each is held for its own time', () => {
  const early = ['a', 'b', 'c'].map(id => resumeWith(id, [id]));
  pass(RESUME_HOLD_MS / 2);
  const late = resumeWith('d', ['d']);
  expect(broker.timers).toHaveLength(1);
  pass(RESUME_HOLD_MS / 2);
  expect(early.flatMap(client => client.receive())).toEqual(['a', 'b', 'c']);
  late.expectNothing();
  expect(broker.timers).toHaveLength(1);
  pass(RESUME_HOLD_MS / 2);
  expect(late.receive()).toEqual(['d']);
});

it('a connection that ends during its hold leaves the queue unsent for the next one', () => {
  resumeWith('a', ['1']).cut();
  pass(RESUME_HOLD_MS);
  const client = resume('a');
  pass(RESUME_HOLD_MS);
  client.take('publish', { payload: Buffer.from('1'), dup: false });
});
