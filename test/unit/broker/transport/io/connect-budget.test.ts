/** The input of clients without an accepted CONNECT is bounded on each transport. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { generate } from 'mqtt-packet';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ConnectBudget } from '../../../../../src/broker/transport/connect-budget.js';
import { HIDDEN_INPUT } from '../../../../../src/broker/transport/hidden-input.js';
import { measureReadBytes } from '../../../../../src/broker/transport/io/socket-table.js';
import { TLS_MEMORY } from '../../../../../src/broker/transport/io/tls/tls-memory.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  useListeners,
} from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { slotsFor } from '../../../../support/unit/broker/transport/io/options.js';
import { until } from '../transport.contract.js';

const { open } = useListeners();
const LARGE = generate({
  cmd: 'connect',
  clientId: 'large',
  username: 'u'.repeat(65_000),
  password: Buffer.alloc(65_000),
});
/** The smallest budget holds so many of those. */
const FITTING = 12;

/** With `isWaiting`, no login ever ends. */
async function openBroker(name: string, isWaiting = false) {
  const accept = { kind: 'accept', tenant: 'default', user: '' } as const;
  const authenticator = { authenticate: () => (isWaiting ? new Promise<never>(() => {}) : accept) };
  const broker = new Broker({ hasRealSockets: true, memoryBytes: 2 ** 20, authenticator });
  const shard = broker.shards[0]!;
  const pumping = setInterval(() => broker.pump(), 1);
  onTestFinished(() => clearInterval(pumping));
  const { dial } = await open(name, {}, shard.accept);
  const connections = () => [...shard.server.connections.all()];
  /** Connects a client, and waits until the broker has read its bytes or has closed it. */
  async function send(bytes: Buffer) {
    const client = await dial();
    client.send(bytes);
    const isRead = () =>
      connections().some(one => one.socket.remotePort === port && one.receivedBytes === bytes.length);
    const port = client.socket.localPort;
    await until(() => isRead() || client.ended || client.socket.destroyed, 'the input');
    return client;
  }
  return { budget: shard.io.connectBudget, connections, send };
}

describe.each(IMPLEMENTATIONS)('the newcomers on %s', name => {
  it('lose their oldest unfinished CONNECTs, and a further client gets in', async () => {
    const { budget, connections, send } = await openBroker(name);
    const small = await send(LARGE.subarray(0, 1));
    const ports = [];
    for (let i = 0; i < FITTING + 3; i++) ports.push((await send(LARGE.subarray(0, -1))).socket.localPort);
    const open = connections().map(({ socket }) => socket.remotePort);
    expect(open).toEqual([small.socket.localPort, ...ports.slice(-FITTING)]);
    const client = await send(LARGE);
    await client.untilReceived(4);
    expect(client.received.toString('hex')).toBe('20020000');
    for (const connection of connections()) if (connection.session === null) connection.close();
    expect([budget.bytes, budget.hiddenBytesMax]).toEqual([0, 0]);
  });

  it('keep their places while they wait for a login, and a further large one is refused', async () => {
    const { connections, send } = await openBroker(name, true);
    for (let i = 0; i < FITTING; i++) await send(LARGE);
    const waiting = connections();
    await send(LARGE);
    await send(generate({ cmd: 'connect', clientId: 'small' }));
    expect([
      connections()
        .slice(0, -1)
        .every((one, at) => one === waiting[at]),
      connections().length,
    ]).toEqual([true, FITTING + 1]);
  });
});

describe.each(IMPLEMENTATIONS.filter(name => !isOnNode(name)))('the newcomers on %s', name => {
  it('may not fill the buffer of a paused socket', async () => {
    const { connections, send } = await openBroker(name, true);
    const client = await send(generate({ cmd: 'connect', clientId: 'early' }));
    client.send(Buffer.alloc(400_000));
    await until(() => connections().length === 0, 'the close');
  });

  it('are evicted for their hidden input, unlike an accepted client', async () => {
    const { budget, connections, send } = await openBroker(name);
    await (await send(LARGE)).untilReceived(4);
    await send(LARGE.subarray(0, 1));
    expect(budget.hiddenBytesMax).toBe(2 ** 20);
    budget.evictHidden();
    expect(connections().map(({ identity }) => identity?.clientId)).toEqual(['large']);
  });
});

describe.each(IMPLEMENTATIONS.filter(name => !isOnNode(name)))('the accepted clients on %s', name => {
  const UNFINISHED = Buffer.alloc(600_000);

  it('count with their hidden input, and are closed for it without a ping, unlike idle and busy ones', async () => {
    await until(() => HIDDEN_INPUT.bytesMax === 0, 'earlier connections to go');
    const { connections, send } = await openBroker(name);
    const uploading = await send(generate({ cmd: 'connect', clientId: 'up' }));
    const talking = await send(LARGE);
    for (const client of [talking, uploading]) await client.untilReceived(4);
    expect(HIDDEN_INPUT.bytesMax).toBe(2 * 2 ** 20);
    // This begins a masked binary frame of 960 KiB.
    uploading.socket.write(Buffer.concat([Buffer.from('82ff00000000000f000000000000', 'hex'), UNFINISHED]));
    for (let n = 0; n < 500; n++)
      talking.send(generate({ cmd: 'publish', topic: 't', payload: 'x'.repeat(2000) }));
    talking.send(generate({ cmd: 'pingreq' }));
    await talking.untilReceived(6);
    // The Node.js with which CI runs this library has no `node:ffi`, so the clients stand in for the kernel.
    const sent = new Map([uploading, talking].map(({ socket }) => [socket.localPort, socket.bytesWritten]));
    const relieve = () => HIDDEN_INPUT.relieve(2 ** 26, 2 ** 26, () => (_, __, port) => sent.get(port));
    expect([relieve(), relieve()]).toEqual([1, 0]);
    await until(() => connections().length === 1, 'the close');
    expect([connections()[0]!.identity!.clientId, HIDDEN_INPUT.bytesMax]).toEqual(['large', 2 ** 20]);
  });
});

it.runIf(process.platform === 'linux').each(['127.0.0.1', '::'])(
  'the kernel tells how much a server on %s has read from a socket',
  async host => {
    const server = createServer({ pauseOnConnect: true }).listen(0, host);
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const client = connect(server.address().port, '127.0.0.1');
    onTestFinished(() => void client.destroy());
    const [accepted] = await once(server, 'connection');
    const read = (port = accepted.remotePort) => measureReadBytes()(accepted.localPort, '127.0.0.1', port);
    await new Promise(written => client.write(Buffer.alloc(1234), written));
    expect([read(), read(1)]).toEqual([0, undefined]);
    await once(accepted.resume(), 'data');
    expect(read()).toBe(1234);
  },
);

it('unfinished HTTP requests count in the budget', async () => {
  const budget = new ConnectBudget(0, { connectBytesMax: 0 });
  const { listener, rejected, pair } = await open('ws ws', { budget });
  for (let i = 0; i < 20; i++) {
    const socket = connect(listener.port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    await once(socket, 'connect');
    socket.write(`GET /mqtt HTTP/1.1\r\nCookie: ${'x'.repeat(60_000)}`);
  }
  await until(() => rejected.length === 2, 'the evictions');
  expect(rejected[0]).toMatch(/have not logged in hold too much memory$/);
  await pair({ headers: { cookie: 'x'.repeat(20_000) } });
  await listener.destroy();
  expect(budget.bytes).toBe(0);
});

describe.each(IMPLEMENTATIONS.filter(isSecure).filter(isOnNode))('a connection on %s', name => {
  it('counts against the memory limit until it closes', async () => {
    const { listener, pair } = await open(name);
    await until(() => TLS_MEMORY.connections === 0, 'earlier connections to go');
    await pair();
    expect(TLS_MEMORY.growthBytes).toBeGreaterThanOrEqual(32 * 1024);
    await listener.destroy();
    expect(TLS_MEMORY).toEqual({ connections: 0, bytes: 0, growthBytes: 0 });
  });

  it('gets no handshake if the memory has run out since its acceptance', async () => {
    const admission = slotsFor(1);
    const slots = {
      take: () => admission.take(),
      release: admission.release.bind(admission),
      isExhausted: true,
    };
    const { refusal } = await open(name, { slots });
    expect(await refusal()).toBe('127.0.0.1: the TLS handshake failed: this node is short of memory');
  });
});
