import { afterEach, describe, expect, it, vi } from 'vitest';
import { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { AssertionError } from '../../../../../src/common/base/assert.js';
import { CONNECTION_ERROR } from '../../../../../src/common/base/connection-error.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;

function throwOnce(method: string, error: Error): void {
  vi.spyOn(ClientConnection.prototype, method).mockImplementationOnce(() => {
    throw error;
  });
}

describe("an exception in a client's input", () => {
  afterEach(() => broker.close());

  it.each([
    ['as it arrives', false],
    ['after a pause', true],
  ])('ends only that client, with its will, %s', (_, isEarly) => {
    broker = new Broker({ containsErrors: true });
    const bystander = broker.connect();
    bystander.subscribe('#');
    const client = broker.socket();
    const bug = new TypeError('a bug');
    throwOnce('onPingreq', bug);
    client.sendConnect({ clientId: 'unlucky', will: { topic: 'will', payload: 'gone' } });
    if (!isEarly) broker.pump();
    client.send({ cmd: 'pingreq' });
    broker.pump();
    client.take('connack');
    expect(client.take('disconnect').reasonCode).toBe(0x83);
    expect(bystander.take('publish').topic).toBe('will');
    expect(broker.errors.splice(0)).toMatchObject([[CONNECTION_ERROR, { err: bug, clientId: 'unlucky' }]]);
    broker.connect().publish('later', 'x');
    broker.pump();
    expect(bystander.take('publish').topic).toBe('later');
  });

  it('ends a client that has no session yet', () => {
    broker = new Broker({ containsErrors: true });
    const client = broker.socket();
    throwOnce('onPacket', new RangeError('a bug'));
    client.sendConnect({ clientId: 'unlucky' });
    broker.pump();
    expect(broker.shards[0]!.server.connections.size).toBe(0);
    expect(broker.errors.splice(0)).toHaveLength(1);
    broker.connect();
  });
});

it('a broken invariant still stops the thread', () => {
  broker = new Broker({ containsErrors: true });
  const client = broker.connect();
  throwOnce('onPingreq', new AssertionError('shared state is broken'));
  expect(() => {
    client.send({ cmd: 'pingreq' });
    broker.pump();
  }).toThrow('shared state is broken');
});
