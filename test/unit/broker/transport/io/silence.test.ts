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
import { PAHO } from '../../../../support/unit/broker/transport/io/ws/requests.js';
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
  'a probe is one ping in each interval (%s)',
  async name => {
    const { client, server } = await (await open(name)).pair();
    const frames: Buffer[] = [];
    client.socket.on('data', bytes => frames.push(bytes));
    for (let i = 0; i < 3; i++) server.socket.probe!(3600);
    server.socket.write(Buffer.from('a'));
    await client.untilReceived(1);
    expect(Buffer.concat(frames).toString('hex')).toBe('8900820161');
  },
);

it.each(IMPLEMENTATIONS.filter(name => !isOnNode(name)))(
  'neither a probe nor the search for long queues pings Paho (%s)',
  async name => {
    const { client, server } = await (await open(name)).pair({ headers: PAHO.Python });
    const frames: Buffer[] = [];
    client.socket.on('data', bytes => frames.push(bytes));
    const queuedBytes = () =>
      server.socket.queuesIn!({ find: () => ({ sendBytes: 1e6, receiveBytes: 0 }) })!.sendBytes;
    server.socket.probe!(3600);
    expect(queuedBytes()).toBe(0);
    server.socket.write(Buffer.from('d000', 'hex'));
    await client.untilReceived(2);
    expect([Buffer.concat(frames).toString('hex'), queuedBytes()]).toEqual(['82008202d000', 2]);
    client.send(Buffer.from('a'));
    await until(() => server.receivedBytes === 1, 'the byte');
    expect(queuedBytes()).toBe(0);
  },
);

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
