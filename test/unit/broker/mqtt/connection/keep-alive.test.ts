import { afterEach, expect, it, vi } from 'vitest';
import type { ClientConnection } from '../../../../../src/broker/mqtt/server/client-connection.js';
import { Broker, type BrokerOptions } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
const open = (options: BrokerOptions = {}) => (broker = new Broker(options));
afterEach(() => broker.close());

it.each([
  ['without a keep-alive is probed', { keepalive: 0, isProbed: true }],
  ['with a keep-alive is not probed', { keepalive: 1200, isProbed: false }],
  [
    'with a keep-alive is probed if its listener probes all clients',
    { keepalive: 1200, probesAllClients: true, isProbed: true },
  ],
  [
    'is never probed if idleProbeSeconds is 0',
    { keepalive: 0, probesAllClients: true, idleProbeSeconds: 0, isProbed: false },
  ],
])('a silent client %s', (_, { keepalive, probesAllClients = false, idleProbeSeconds = 5, isProbed }) => {
  open({ limits: { idleProbeSeconds } });
  const client = broker.connect({ keepalive });
  const probe = vi.fn();
  Object.assign(client.socket, { probe });
  Object.assign((client.socket.handler as ClientConnection).access, { probesAllClients });
  broker.advance(4000);
  expect(probe).not.toHaveBeenCalled();
  broker.advance(2000);
  if (isProbed) expect(probe).toHaveBeenNthCalledWith(1, idleProbeSeconds);
  else expect(probe).not.toHaveBeenCalled();
  expect(client.closed).toBe(false);
});

it.each([1, 4])('part of a record or message counts as activity, with a keep-alive of %i s', keepalive => {
  open();
  const client = broker.connect({ keepalive });
  const socket = Object.assign(client.socket, { arrivedBytes: 0 });
  for (let second = 0; second < 5 * keepalive; second++) {
    socket.arrivedBytes += 100;
    broker.advance(1000);
  }
  expect(client.closed).toBe(false);
  broker.advance(3000 * keepalive + 1000);
  client.take('disconnect', { reasonCode: 0x8d });
});

it('whole packets do not count a second time', () => {
  open();
  const client = broker.connect({ keepalive: 6 });
  const socket = Object.assign(client.socket, { arrivedBytes: 0 });
  broker.advance(8000);
  socket.arrivedBytes += 31;
  client.send({ cmd: 'pingreq' });
  broker.pump();
  client.take('pingresp');
  broker.advance(10_100);
  client.take('disconnect', { reasonCode: 0x8d });
});
