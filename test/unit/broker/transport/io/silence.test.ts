import { connect } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { lacksProc } from '../../../../support/requirements.js';
import { hasKeepAliveTimer } from '../../../../support/unit/broker/transport/io/keep-alive-timer.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { until } from '../transport.contract.js';

const { open } = useListeners();
const ON_NODE = IMPLEMENTATIONS.filter(isOnNode);

describe.skipIf(lacksProc())('TCP keep-alive', { tags: 'long' }, () => {
  it.each(ON_NODE)('is off until the peer is probed (%s)', async name => {
    const { listener, pair } = await open(name);
    const { client, server } = await pair();
    // The kernel shows only one timer. These bytes acknowledge the handshake, and so end that of retransmissions.
    client.send(Buffer.from('a'));
    await until(() => server.receivedBytes === 1, 'the byte');
    expect(hasKeepAliveTimer(listener.port)).toBe(false);
    server.socket.probe!(60);
    await until(() => hasKeepAliveTimer(listener.port), 'the timer');
  });
});

it.each(IMPLEMENTATIONS.filter(name => !isOnNode(name)))(
  'a probe is one empty message in each interval, unless there is output (%s)',
  async name => {
    const { client, server } = await (await open(name)).pair();
    const frames: Buffer[] = [];
    client.socket.on('data', bytes => frames.push(bytes));
    for (const probes of [1, 3, 0]) {
      server.socket.write(Buffer.from('a'));
      for (let i = 0; i < probes; i++) server.socket.probe!(3600);
    }
    await client.untilReceived(3);
    expect(Buffer.concat(frames).toString('hex')).toBe('8201618201618200820161');
  },
);

it.each(IMPLEMENTATIONS.filter(isWeb))('measuring the output sends no ping (%s)', async name => {
  const { client, server } = await (await open(name)).pair();
  const frames: Buffer[] = [];
  client.socket.on('data', bytes => frames.push(bytes));
  server.socket.undeliveredBytes!();
  server.socket.queuesIn!({ find: () => ({ sendBytes: 1e6, receiveBytes: 0 }) });
  server.socket.write(Buffer.from('a'));
  await client.untilReceived(1);
  expect(Buffer.concat(frames).toString('hex')).toBe('820161');
});

describe('arrivedBytes', () => {
  it.each(ON_NODE.filter(isWeb))('grows with part of a message, but not with a ping (%s)', async name => {
    const { client, server } = await (await open(name)).pair();
    const before = server.socket.arrivedBytes!;
    const pong = new Promise(resolve => client.socket.once('data', resolve));
    client.sendFrame(9, Buffer.from('ping'));
    await pong;
    expect(server.socket.arrivedBytes).toBe(before);
    client.sendFrame(2, Buffer.from('part'), false);
    await until(() => server.receivedBytes === 4, 'the part');
    // Without TLS, no input is held back.
    if (isSecure(name)) expect(server.socket.arrivedBytes).toBeGreaterThan(before);
    else expect(server.socket.arrivedBytes).toBeUndefined();
  });

  it.each(ON_NODE.filter(isSecure))('grows with part of a record (%s)', async name => {
    const { client, server } = await (await open(name)).pair();
    client.send(Buffer.from('a'));
    await until(() => server.receivedBytes === 1, 'the byte');
    const before = server.socket.arrivedBytes!;
    (client.socket as unknown as { _parent: typeof client.socket })._parent.write(
      Buffer.from('1703030020ff', 'hex'),
    );
    await until(() => server.socket.arrivedBytes === before + 6, 'the part');
    expect(server.closes).toBe(0);
  });
});

it.each(ON_NODE.filter(isSecure))(
  'a handshake has the time-out that is set when it begins (%s)',
  async name => {
    let timeoutMs = 600_000;
    const { listener, rejected, pair } = await open(name, { handshakeTimeoutMs: () => timeoutMs });
    await pair();
    timeoutMs = 20;
    const socket = connect(listener.port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    socket.write(Buffer.of(0x16, 3, 1));
    await until(() => rejected.length > 0, 'the time-out');
    expect(rejected).toEqual(['127.0.0.1: the TLS handshake failed: it has timed out']);
  },
);
