import { expect, it } from 'vitest';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isWeb,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { PAHO } from '../../../../support/unit/broker/transport/io/ws/requests.js';
import { until } from '../transport.contract.js';

const { open } = useListeners();
const PONG = 10;

it.runIf(process.platform === 'linux').each(IMPLEMENTATIONS.filter(isOnNode))(
  'the output that the kernel holds is undelivered (%s)',
  async name => {
    const { client, server } = await (await open(name)).pair();
    client.socket.pause();
    await until(() => {
      if (server.socket.pendingBytes === 0) server.socket.write(Buffer.alloc(16_000));
      return server.socket.undeliveredBytes!() > 50_000;
    }, 'the backlog');
    client.socket.resume();
    await until(() => server.socket.undeliveredBytes!() === 0, 'the delivery');
  },
);

it.each(IMPLEMENTATIONS.filter(isWeb))('output is undelivered until a pong confirms it (%s)', async name => {
  const { client, server } = await (await open(name)).pair();
  const { socket } = server;
  const confirm = (bytes: number) =>
    client.sendFrame(PONG, Buffer.from(bytes.toString(16).padStart(12, '0'), 'hex'));
  const received: Buffer[] = [];
  client.socket.on('data', bytes => received.push(bytes));
  socket.followDelivery!();
  socket.write(Buffer.alloc(4));
  await until(() => Buffer.concat(received).toString('hex').endsWith('8906000000000004'), 'the first ping');
  confirm(4);
  socket.write(Buffer.alloc(5000));
  await client.untilReceived(5004);
  // A proxy may hold what the kernel has delivered.
  await until(() => socket.undeliveredBytes!() === 5000, 'the first pong');
  confirm(5004);
  await until(() => socket.undeliveredBytes!() === 0, 'the second pong');
});

it.each(IMPLEMENTATIONS.filter(isWeb))('Paho is not pinged for that (%s)', async name => {
  const { client, server } = await (await open(name)).pair({ headers: PAHO.Python });
  const received: Buffer[] = [];
  client.socket.on('data', bytes => received.push(bytes));
  server.socket.followDelivery!();
  for (const count of [2, 4]) {
    server.socket.undeliveredBytes!();
    server.socket.write(Buffer.from('d000', 'hex'));
    await client.untilReceived(count);
  }
  expect(Buffer.concat(received).toString('hex')).toBe('8202d0008202d000');
});
