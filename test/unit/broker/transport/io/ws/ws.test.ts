import { once } from 'node:events';
import { connect as dial } from 'node:net';
import { Worker } from 'node:worker_threads';
import { afterAll, afterEach, describe, expect, it } from 'vitest';
import { listenWs, type WsListenOptions } from '../../../../../../src/broker/transport/io/ws/ws.js';
import type { ClientSocket, Listener } from '../../../../../../src/broker/transport/transport.js';
import { makeCertificates, removeCertificates } from '../../../../../support/e2e/certificates.js';
import {
  type ByteClient,
  type ConnectOptions,
  connectBytes,
  frame,
} from '../../../../../support/unit/broker/transport/io/byte-client.js';
import { WEB_SOCKET_LIBRARIES } from '../../../../../support/unit/broker/transport/io/libraries.js';
import { wsOptions } from '../../../../../support/unit/broker/transport/io/options.js';
import { pattern, pause, Recorder, transportContract, until } from '../../transport.contract.js';

const certificates = makeCertificates();
afterAll(() => removeCertificates(certificates));
const files = { keyFile: certificates.keyFile, certificateFile: certificates.certFile };
const LIBRARIES = {
  'uWebSockets.js': {
    halfClose: false,
    sharesDescriptor: false,
    closesSlowly: true,
    resetCode: 'WS_CLOSED_ABNORMALLY',
    heldBytesMax: 512 * 1024,
  },
  ws: { halfClose: false, sharesDescriptor: true, resetCode: 'ECONNRESET', heldBytesMax: 512 * 1024 },
} as const;

for (const library of WEB_SOCKET_LIBRARIES) {
  transportContract(`ws by ${library}`, {
    ...LIBRARIES[library],
    transport: 'ws',
    listen: (settings, accept) => listenWs(wsOptions(settings), accept, library),
    connect: port => connectBytes({ port, webSocket: true }),
  });

  describe('with TLS', { tags: 'long' }, () =>
    transportContract(`wss by ${library}`, {
      ...LIBRARIES[library],
      losesLastBytes: library === 'uWebSockets.js',
      transport: 'wss',
      listen: (settings, accept) => listenWs({ ...wsOptions(settings), tls: files }, accept, library),
      connect: port => connectBytes({ port, webSocket: true, tls: { ca: certificates.ca } }),
    }),
  );
}

const clients: ByteClient[] = [];
async function connect(options: ConnectOptions): Promise<ByteClient> {
  const client = await connectBytes({ webSocket: true, ...options });
  clients.push(client);
  return client;
}
afterEach(() => {
  for (const client of clients.splice(0)) client.socket.destroy();
});

function upgradeRequest(path: string, lines: readonly string[]): string {
  const common = ['Host: x', 'Upgrade: websocket', 'Connection: Upgrade', 'Sec-WebSocket-Version: 13'];
  const all = [`GET ${path} HTTP/1.1`, ...common, `Sec-WebSocket-Key: ${'A'.repeat(22)}==`, ...lines];
  return `${all.join('\r\n')}\r\n\r\n`;
}

/** Sends the pieces one after the other, and returns what is answered first. */
async function ask(port: number, pieces: readonly string[]): Promise<string> {
  const socket = dial(port, '127.0.0.1');
  try {
    await once(socket, 'connect');
    socket.setNoDelay(true);
    const answer = once(socket, 'data');
    for (const piece of pieces) {
      socket.write(piece, 'latin1');
      if (pieces.length > 1) await pause(2);
    }
    return String((await answer)[0]);
  } finally {
    socket.destroy();
  }
}

describe.each(WEB_SOCKET_LIBRARIES)('ws by %s', library => {
  /** True if the listener buffers a paused peer's input. Otherwise the kernel does. */
  const holds = library === 'uWebSockets.js';
  let listener: Listener;
  let recorders: Recorder[] = [];
  const open = async (options: Partial<WsListenOptions> = {}) => {
    recorders = [];
    const accept = (socket: ClientSocket) => {
      const recorder = new Recorder(socket);
      recorders.push(recorder);
      return recorder;
    };
    listener = await listenWs({ ...wsOptions(), ...options }, accept, library);
    return listener.port;
  };
  const accepted = async (options: Partial<WsListenOptions> = {}) => {
    const client = await connect({ port: await open(options) });
    await until(() => recorders.length === 1, 'the peer');
    return { client, server: recorders[0]! };
  };

  afterEach(async () => {
    await listener.destroy();
    for (const recorder of recorders) expect([recorder.closes, recorder.reentered]).toEqual([1, 0]);
  });

  it('wants mqtt or mqttv3.1 offered, and echoes what it chose [MQTT-6.0.0-3] [MQTT-6.0.0-4]', async () => {
    const port = await open();
    for (const protocols of ['mqtt', 'mqttv3.1', 'mqtt, mqttv3.1', 'mqttv3.1,mqtt']) {
      // The client checks that the first of its offer is chosen.
      await connect({ port, protocols });
    }
    for (const protocols of ['', 'chat', 'MQTT', 'mqttx, xmqtt']) {
      await expect(connect({ port, protocols })).rejects.toMatchObject({ status: 400 });
    }
    expect(listener.counters).toMatchObject({ accepted: 4, handshakeFailed: 4 });
  });

  it('drains a write that blocks again within onDrain', async () => {
    const { client, server } = await accepted();
    client.socket.removeAllListeners('data').resume();
    const slice = Buffer.alloc(64 * 1024);
    let rounds = 0;
    server.onDrain = () => {
      if (++rounds < 3) while (server.socket.write(slice) === 0);
    };
    server.onDrain();
    await until(() => rounds === 3, 'the second drain');
  });

  it('reports the drain of a write that a pong has followed', async () => {
    const { client, server } = await accepted();
    client.socket.removeAllListeners('data').pause();
    let isDrained = false;
    server.onDrain = () => (isDrained = true);
    expect(server.socket.write(Buffer.alloc(16 * 2 ** 20))).toBeGreaterThan(0);
    client.sendFrame(9, Buffer.from('ping'));
    client.send(Buffer.from('x'));
    await until(() => server.receivedBytes === 1, 'the byte behind the ping');
    client.socket.resume();
    await until(() => isDrained, 'the drain');
  });

  // uWebSockets.js closes at once, and reports that after a time limit.
  it.skipIf(holds)('reports the drain to a paused handler whose client has sent a close frame', async () => {
    const { client, server } = await accepted();
    client.socket.removeAllListeners('data').pause();
    expect(server.socket.write(Buffer.alloc(16 * 2 ** 20))).toBeGreaterThan(0);
    server.onBytes = () => server.socket.pause();
    server.onDrained = () => server.socket.resume();
    client.socket.write(Buffer.concat([frame(2, Buffer.from('x')), frame(8, Buffer.alloc(0))]));
    await until(() => server.receivedBytes === 1, 'the byte before the close frame');
    client.socket.on('end', () => client.socket.end()).resume();
    await until(() => server.closes === 1, 'the close');
    expect([server.drains, server.cause]).toEqual([1, undefined]);
  });

  it('buffers few pongs for a client that does not read', async () => {
    const { client, server } = await accepted();
    client.socket.removeAllListeners('data').pause();
    const pendingBytes = server.socket.write(Buffer.alloc(16 * 2 ** 20));
    client.socket.write(Buffer.concat(Array(10_000).fill(frame(9, pattern(125)))));
    client.send(Buffer.from('x'));
    await until(() => server.receivedBytes + server.closes > 0, 'the byte behind the pings, or the close');
    expect(server.socket.pendingBytes - pendingBytes).toBeLessThan(300_000);
  });

  it('takes sub-protocols in several lines as one list', async () => {
    const port = await open();
    const lines = [
      'Sec-WebSocket-Protocol: chat',
      'Sec-WebSocket-Protocol: mqtt',
      'Sec-WebSocket-Protocol: x',
    ];
    expect(await ask(port, [upgradeRequest('/mqtt', lines)])).toMatch(
      /^HTTP\/1.1 101 .*sec-websocket-protocol: mqtt\r\n/is,
    );
  });

  it('takes a handshake with 16 KiB of headers, also in pieces', async () => {
    const port = await open();
    const cookies = Array.from({ length: 16 }, (_, i) => `Cookie: c${i}=${'x'.repeat(1024)}`);
    const request = upgradeRequest('/mqtt', ['Sec-WebSocket-Protocol: mqtt', ...cookies]);
    expect(await ask(port, [request])).toMatch(/^HTTP\/1.1 101 /);
    const pieces = request.match(/.{1,1400}/gs)!;
    expect(await ask(port, pieces)).toMatch(/^HTTP\/1.1 101 /);
  });

  it('answers other protocols with an explanation', async () => {
    const port = await open();
    expect(await ask(port, ['GET /mqtt HTTP/1.1\r\nHost: x\r\n\r\n'])).toMatch(
      /^HTTP\/1.1 426 Upgrade Required\r\n.*upgrade: websocket\r\n.*MQTT over WebSocket/is,
    );
    const connect = Buffer.from('\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01a').toString('latin1');
    expect(await ask(port, [connect])).toMatch(/^HTTP\/1.1 [45]\d\d .*\r\n\r\n.*HTTP/s);
  });

  it('listens on its path and on / only', async () => {
    const port = await open({ path: '/broker/mqtt' });
    await connect({ port, path: '/broker/mqtt' });
    await connect({ port, path: '/broker/mqtt?token=x' });
    await connect({ port, path: '/' });
    for (const path of ['/mqtt', '/broker/mqtt/x', '//']) {
      await expect(connect({ port, path })).rejects.toMatchObject({ status: 404 });
    }
    const url = `http://127.0.0.1:${port}`;
    expect((await fetch(`${url}/broker/mqtt`)).status).toBe(426);
    expect((await fetch(`${url}/x`)).status).toBe(404);
  });

  it('keeps browsers of other origins out', async () => {
    const port = await open({ origins: ['https://app.example'] });
    await connect({ port, headers: { origin: 'https://app.example' } });
    await connect({ port });
    for (const origin of ['https://app.example.evil', 'http://app.example', 'null']) {
      await expect(connect({ port, headers: { origin } })).rejects.toMatchObject({ status: 403 });
    }
  });

  it('asks about the pages of web sites unless origins are listed, and about no other client', async () => {
    const servesPagesOf = (host: string) => host === 'own.example';
    const port = await open({ servesPagesOf });
    const paho = { origin: `https://localhost:${port}` };
    const behindProxy = { origin: 'https://broker.example:443' };
    const page = (origin: string) => ({ origin, 'user-agent': 'Mozilla/5.0' });
    for (const headers of [{}, page('http://own.example:3000'), page('file://'), paho, behindProxy])
      await connect({ port, headers });
    for (const headers of [page('https://other.example'), page('null'), page(paho.origin)])
      await expect(connect({ port, headers })).rejects.toMatchObject({ status: 403 });
  });

  it('serves every page with the origin *', async () => {
    const port = await open({ servesPagesOf: () => false, origins: ['*'] });
    await connect({ port, headers: { origin: 'https://other.example' } });
  });

  it('believes a proxy about the client only when told to', async () => {
    const headers = { 'x-forwarded-for': '6.6.6.6, ::ffff:203.0.113.9' };
    await connect({ port: await open(), headers });
    await until(() => recorders.length === 1, 'the peer');
    expect(recorders[0]!.socket.remoteAddress).toBe('127.0.0.1');
    await listener.destroy();
    await connect({ port: await open({ trustForwardedFor: true }), headers });
    await until(() => recorders.length === 1, 'the peer');
    expect(recorders[0]!.socket).toMatchObject({ remoteAddress: '203.0.113.9', remotePort: 0 });
    const lines = [
      'X-Forwarded-For: 6.6.6.6',
      'X-Forwarded-For: 7.7.7.7:80',
      'X-Forwarded-For: [2001:db8::1]:443',
    ];
    await ask(listener.port, [upgradeRequest('/mqtt', ['Sec-WebSocket-Protocol: mqtt', ...lines])]);
    await until(() => recorders.length === 2, 'the peer behind two proxies');
    expect(recorders[1]!.socket.remoteAddress).toBe('2001:db8::1');
  });

  it('refuses text frames with 1003 [MQTT-6.0.0-1]', async () => {
    const { client, server } = await accepted();
    client.send(Buffer.from('fine'));
    client.sendFrame(1, Buffer.from('text'));
    client.send(Buffer.from('late'));
    await until(() => server.closes === 1, 'onClose');
    expect(server.cause).toEqual({ kind: 'protocol', reason: 'a WebSocket text frame' });
    expect(server.bytes().toString()).toBe('fine');
    await client.until(() => client.closeCode === 1003, 'the close frame');
  });

  it('joins fragments, answers pings, and skips empty messages', async () => {
    const { client, server } = await accepted();
    client.sendFrame(2, Buffer.from('ab'), false);
    client.sendFrame(9, Buffer.from('ping'));
    client.sendFrame(0, Buffer.from('cd'), false);
    client.sendFrame(0, Buffer.from('ef'), true);
    client.sendFrame(2, Buffer.alloc(0));
    client.send(Buffer.from('gh'));
    await until(() => server.receivedBytes === 8, 'the bytes');
    expect(server.bytes().toString()).toBe('abcdefgh');
    expect(server.received.every(chunk => chunk.length > 0)).toBe(true);
  });

  it('closes on messages above the limit, also in fragments', async () => {
    const { client, server } = await accepted({ messageBytesMax: 1000 });
    client.send(pattern(1000));
    await until(() => server.receivedBytes === 1000, 'a message at the limit');
    client.sendFrame(2, pattern(600), false);
    client.sendFrame(0, pattern(600), true);
    await until(() => server.closes === 1, 'onClose');
    expect(server.cause).toMatchObject({
      kind: 'protocol',
      reason: expect.stringMatching(/too big|size exceeded/),
    });
    expect(server.receivedBytes).toBe(holds ? 1000 : 1600);
  });

  it('takes a message of 17 MB in frames of 1 kB', async () => {
    const { client, server } = await accepted({ messageBytesMax: 2 ** 25 });
    const part = pattern(1000);
    client.socket.cork();
    for (let at = 0; at < 17_000; at++) client.sendFrame(at === 0 ? 2 : 0, part, at === 16_999);
    client.socket.uncork();
    await until(() => server.receivedBytes === 17_000_000 || server.closes > 0, 'the message');
    expect([server.receivedBytes, server.cause]).toEqual([17_000_000, undefined]);
  });

  it('takes the end of TCP without a close frame for a lost connection', async () => {
    const { client, server } = await accepted();
    client.socket.end();
    await until(() => server.closes === 1, 'onClose');
    expect(server.cause).toEqual({ kind: 'error', code: 'WS_CLOSED_ABNORMALLY' });
  });

  it('sends no periodic ping while a packet may be unfinished', async () => {
    const { client, server } = await accepted();
    for (const hasUnwrittenOutput of [true, false]) {
      Object.assign(server, { hasUnwrittenOutput });
      server.socket.ping();
      server.socket.write(Buffer.from('a'));
    }
    await client.untilReceived(2);
    expect(client.pingPositions).toEqual([1]);
  });

  it.runIf(holds)('cuts off a client that floods a paused peer, and lets the others be', async () => {
    const { client, server } = await accepted({ heldBytesMax: 100_000 });
    const calm = await connect({ port: listener.port });
    await until(() => recorders.length === 2, 'the second peer');
    server.call(socket => socket.pause());
    recorders[1]!.call(socket => socket.pause());
    calm.send(pattern(50_000));
    for (let i = 0; i < 12; i++) client.send(pattern(10_000));
    await until(() => server.closes === 1, 'onClose');
    expect(server.cause?.kind).toBe('limit');
    expect(server.receivedBytes).toBe(0);
    await client.until(() => client.closeCode === 1013, 'the close frame');
    recorders[1]!.call(socket => socket.resume());
    await until(() => recorders[1]!.receivedBytes === 50_000, 'what was held');
  });

  it.runIf(holds)('holds no more than its limit for all paused peers together', async () => {
    const { client, server } = await accepted({ heldBytesMax: 100_000, heldTotalBytesMax: 120_000 });
    const other = await connect({ port: listener.port });
    await until(() => recorders.length === 2, 'the second peer');
    for (const recorder of recorders) recorder.call(socket => socket.pause());
    client.send(pattern(90_000));
    await until(() => listener.heldBytes === 90_000, 'the first bytes to be held');
    other.send(pattern(40_000));
    await until(() => recorders[1]!.closes === 1, 'onClose');
    expect(recorders[1]!.cause?.kind).toBe('limit');
    server.call(socket => socket.resume());
    await until(() => server.receivedBytes === 90_000, 'what was held');
    // Delivered and discarded bytes no longer count against the limit.
    const third = await connect({ port: listener.port });
    await until(() => recorders.length === 3, 'the third peer');
    recorders[2]!.call(socket => socket.pause());
    third.send(pattern(95_000));
    await until(() => listener.heldBytes === 95_000, 'the last bytes to be held');
    recorders[2]!.call(socket => socket.resume());
    await until(() => recorders[2]!.receivedBytes === 95_000, 'what was held');
  });

  it('delivers what a client sent before it closed, also when that was held', async () => {
    const port = await open();
    for (const paused of [false, true]) {
      const client = await connect({ port });
      await until(() => recorders.length === (paused ? 2 : 1), 'the peer');
      const server = recorders.at(-1)!;
      // Calls on a closing peer do nothing.
      server.onBytes = () => server.call(socket => [socket.write(Buffer.from('x')), socket.pendingBytes]);
      if (paused) server.call(socket => socket.pause());
      client.socket.cork();
      client.send(pattern(100));
      client.send(pattern(50));
      client.finish();
      client.socket.uncork();
      if (paused) {
        if (holds) await client.until(() => client.closeCode !== undefined, 'the close frame');
        await pause(20);
        expect([server.receivedBytes, server.closes]).toEqual([0, 0]);
        server.call(socket => socket.resume());
      }
      await until(() => server.closes === 1, 'onClose');
      expect(server.receivedBytes).toBe(150);
      expect(server.cause).toBeUndefined();
    }
  });

  it.runIf(holds)('discards the held input of a closed client if the peer is never resumed', async () => {
    const port = await open({ endTimeoutMs: 60 });
    const closing = async () => {
      const before = recorders.length;
      const client = await connect({ port });
      await until(() => recorders.length > before, 'the peer');
      recorders[before]!.call(socket => socket.pause());
      client.send(pattern(100));
      client.finish();
      await client.until(() => client.closeCode !== undefined, 'the close frame');
      return recorders[before]!;
    };
    const destroyed = await closing();
    destroyed.call(socket => socket.destroy());
    const ended = await closing();
    ended.call(socket => socket.end());
    await until(() => destroyed.closes + ended.closes === 2, 'onClose');
    const left = await closing();
    await until(() => left.closes === 1, 'the time limit');
    await closing();
    await listener.destroy();
    expect(recorders.map(recorder => [recorder.receivedBytes, recorder.closes])).toEqual([
      [0, 1],
      [0, 1],
      [0, 1],
      [0, 1],
    ]);
  });

  it('survives bytes that are no WebSocket frames', async () => {
    const port = await open();
    for (let i = 0; i < 60; i++) {
      const client = await connect({ port });
      client.socket.write(pattern(1 + ((i * 37) % 200), i * 5));
      if (i % 3 === 0) client.socket.end();
      else client.socket.destroy();
    }
    await until(() => listener.connections === 0, 'all to go');
    await connect({ port });
  });
});

describe('ws in several threads', () => {
  const WORKER = new URL('../../../../../support/unit/broker/transport/io/ws/ws-worker.mjs', import.meta.url);
  const errors: string[] = [];
  const start = async (name: string, port: number) => {
    const { slots: _, handshakeTimeoutMs: __, ...common } = wsOptions({ port });
    const options = { ...common, exclusive: port === 0, reusePort: true };
    const worker = new Worker(WORKER, { workerData: { options, name } });
    worker.on('error', error => errors.push(error.message));
    // Unlike once(), which would reject for the error that comes first.
    const exit = new Promise<number>(resolve => worker.on('exit', resolve));
    const [message] = await once(worker, 'message');
    return { worker, exit, port: message.port as number };
  };

  it('shares a port, and outlives threads that end in whatever way', { tags: 'long' }, async () => {
    const a = await start('a', 0);
    const b = await start('b', a.port);
    const threads = { a, b };
    const greet = async () => {
      const client = await connect({ port: a.port });
      await client.untilReceived(1);
      return client;
    };
    const names = new Set<string>();
    let last = await greet();
    for (let i = 0; i < 200 && names.size < 2; i++) {
      last = await greet();
      names.add(last.received.toString());
    }
    expect([...names].sort()).toEqual(['a', 'b']);

    const victim = last.received.toString() as 'a' | 'b';
    const survivor = victim === 'a' ? 'b' : 'a';
    last.send(Buffer.from('throw'));
    await threads[victim].exit;
    expect(errors.splice(0)).toEqual(['thrown on purpose']);
    for (let i = 0; i < 10; i++) expect((await greet()).received.toString()).toBe(survivor);

    const c = await start('c', a.port);
    for (;;) {
      const client = await greet();
      if (client.received.toString() !== 'c') continue;
      client.send(Buffer.from('exit'));
      break;
    }
    expect(await c.exit).toBe(3);
    threads[survivor].worker.postMessage('destroy');
    expect(await threads[survivor].exit).toBe(0);
  });
});
