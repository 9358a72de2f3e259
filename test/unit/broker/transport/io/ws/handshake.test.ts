/** The contract of both libraries with the requests of real clients and proxies. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect } from 'node:net';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { parseRange } from '../../../../../../src/common/base/address.js';
import { frame } from '../../../../../support/unit/broker/transport/io/byte-client.js';
import {
  IMPLEMENTATIONS,
  isOnNode,
  isSecure,
  isWeb,
  useListeners,
} from '../../../../../support/unit/broker/transport/io/listener-rig.js';
import { CLIENTS, PAHO, PROXIED } from '../../../../../support/unit/broker/transport/io/ws/requests.js';
import { pattern, pause, until } from '../../transport.contract.js';

const { open } = useListeners();
const KEY = [
  'Sec-WebSocket-Version: 13',
  `Sec-WebSocket-Key: ${'A'.repeat(22)}==`,
  'Sec-WebSocket-Protocol: mqtt',
];
const UPGRADE = ['Upgrade: websocket', 'Connection: Upgrade', ...KEY];

/** Sends a request, and returns the status of the response, or 0 if the socket closes without one. */
async function statusOf(port: number, line: string, headers: readonly string[]): Promise<number> {
  const socket = connect(port, '127.0.0.1');
  onTestFinished(() => void socket.destroy());
  socket.write(`${[line, 'Host: broker', ...headers].join('\r\n')}\r\n\r\n`);
  const [response] = await Promise.race([once(socket, 'data'), once(socket, 'close')]);
  return Number(String(response).split(' ')[1] ?? 0);
}

describe.each(IMPLEMENTATIONS.filter(isWeb))('the handshake of %s', name => {
  it('admits real browsers and libraries', async () => {
    const { listener, pair, rejected } = await open(name);
    for (const headers of Object.values(CLIENTS)) await pair({ headers });
    expect([listener.counters.accepted, rejected]).toEqual([Object.keys(CLIENTS).length, []]);
  });

  it.each(['/mqtt', '/mqtt/'])('takes the path %s with and without a trailing slash', async configured => {
    const { pair, refusal } = await open(name, { path: configured });
    for (const path of ['/mqtt', '/mqtt/', '/mqtt/?token=x']) await pair({ path });
    expect(await refusal({ path: '/mqtt//' })).toContain('is unknown');
  });

  it('takes every path with *', async () => {
    const { pair, rejected } = await open(name, { path: '*' });
    for (const path of ['/', '/mqtt', '/ws', '/services/mqtt/?token=x']) await pair({ path });
    expect(rejected).toEqual([]);
  });

  it('counts a wrong path, and logs it without its query', async () => {
    const { listener, refusal } = await open(name);
    expect(await refusal({ path: '/services/mqtt?token=secret' })).toBe(
      '127.0.0.1: the WebSocket handshake failed: The path /services/mqtt is unknown. MQTT over WebSocket is at /mqtt.',
    );
    expect((await refusal({ path: `/${'x'.repeat(5000)}` }))!.length).toBeLessThan(400);
    expect(listener.counters.handshakeFailed).toBe(2);
  });

  it('is followed by pings only if the listener has an interval, or by empty messages if a ping ends the client', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers());
    for (const [settings, headers, pings] of [
      [{}, {}, ''],
      [{ pingMs: 30_000 }, {}, '89008900'],
      [{ pingMs: 30_000 }, PAHO.C, '89008900'],
      [{ pingMs: 30_000 }, { ...PAHO.Python, ...CLIENTS.Chrome }, '89008900'],
      [{ pingMs: 30_000 }, PAHO.Python, '82008200'],
      [{ pingMs: 30_000 }, PAHO.Java, '82008200'],
    ] as const) {
      const { client, server } = await (await open(name, settings)).pair({ headers });
      let output = '';
      client.socket.on('data', (chunk: Buffer) => (output += chunk.toString('hex')));
      for (let round = 1; round <= 2; round++) {
        vi.advanceTimersByTime(30_000);
        await until(() => server.socket.pendingBytes === 0, 'the ping to leave');
      }
      server.call(socket => socket.write(Buffer.from([0xd0, 0])));
      await client.untilReceived(2);
      expect(output).toBe(`${pings}8202d000`);
      client.socket.destroy();
      await until(() => server.closes === 1, 'the close');
      expect(vi.getTimerCount()).toBe(0);
    }
  });

  it('is followed by an upload that comes in slow pieces', async () => {
    const { client, server } = await (await open(name)).pair();
    const payload = pattern(3000);
    const frame = Buffer.concat([Buffer.from([0x82, 0xfe, 3000 >> 8, 3000 & 255, 0, 0, 0, 0]), payload]);
    const ends = [1, 2, 3, 5, 8, 9, 1500, 3007, 3008];
    for (const [at, end] of ends.entries()) {
      client.socket.write(frame.subarray(ends[at - 1] ?? 0, end));
      await pause(2);
    }
    await until(() => server.receivedBytes === payload.length, 'the message');
    expect(server.bytes()).toEqual(payload);
  });
});

describe.each(IMPLEMENTATIONS.filter(name => isWeb(name) && !isSecure(name)))('behind a proxy, %s', name => {
  it.each([
    [['127.0.0.1', '10.0.0.0/8'], false, '192.0.2.6, 203.0.113.9, 10.0.0.2', '203.0.113.9'],
    [['127.0.0.1', '10.0.0.0/8'], false, '10.0.0.7, [2001:db8::1]:443, 10.0.0.2:80', '2001:db8::1'],
    [['127.0.0.1', '10.0.0.0/8'], false, '192.0.2.6, unknown, 10.0.0.2', '10.0.0.2'],
    [['127.0.0.1', '10.0.0.0/8'], false, '10.0.0.3, 10.0.0.2', '10.0.0.3'],
    [['127.0.0.1'], false, '', '127.0.0.1'],
    [['10.0.0.0/8'], false, '203.0.113.9, 10.0.0.2', '127.0.0.1'],
    [['10.0.0.0/8'], true, '192.0.2.6, 203.0.113.9, 10.0.0.2', '203.0.113.9'],
  ])(
    'with trustedProxies %j and trustForwardedFor %s takes from %j the address %s',
    async (ranges, trustForwardedFor, chain, address) => {
      const { pair } = await open(name, {
        trustedProxies: ranges.map(text => parseRange(text)!),
        trustForwardedFor,
      });
      const { server } = await pair({ headers: { 'X-Forwarded-For': chain } });
      expect(server.socket.remoteAddress).toBe(address);
    },
  );

  it('admits the requests of real proxies', async () => {
    const { listener, rejected } = await open(name);
    for (const [proxy, headers] of Object.entries(PROXIED))
      expect(await statusOf(listener.port, 'GET /mqtt HTTP/1.1', headers), proxy).toBe(101);
    expect(rejected).toEqual([]);
  });

  it('takes a request that comes in slow pieces', async () => {
    const { listener } = await open(name);
    const socket = connect({ port: listener.port, host: '127.0.0.1', noDelay: true });
    onTestFinished(() => void socket.destroy());
    const response = once(socket, 'data');
    const request = `${['GET /mqtt HTTP/1.1', 'Host: broker', ...UPGRADE].join('\r\n')}\r\n\r\n`;
    const ends = [1, 4, 15, 19, 22, 60, request.length - 3, request.length - 1, request.length];
    for (const [at, end] of ends.entries()) {
      socket.write(request.slice(ends[at - 1] ?? 0, end));
      await pause(2);
    }
    expect(String(await response)).toMatch(/^HTTP\/1.1 101 /);
  });

  it('does not count health checks', async () => {
    const { listener, rejected } = await open(name);
    const statuses = [
      await statusOf(listener.port, 'GET /mqtt HTTP/1.1', []),
      await statusOf(listener.port, 'GET /health HTTP/1.1', []),
    ];
    expect([statuses, rejected, listener.counters.handshakeFailed]).toEqual([[426, 404], [], 0]);
  });

  // nginx opens the tunnel for any response 101, so such a setup works with uWebSockets.js.
  it('serves a request that has lost its Upgrade header, or logs the remedy', async () => {
    const { listener, rejected } = await open(name);
    const status = await statusOf(listener.port, 'GET /mqtt HTTP/1.1', ['Connection: close', ...KEY]);
    expect([status, rejected]).toEqual(
      isOnNode(name) ? [426, [expect.stringContaining('headers Upgrade and Connection')]] : [101, []],
    );
  });

  it('serves HTTP/1.0, or logs the remedy once', async () => {
    const { listener, rejected, pair } = await open(name);
    const upgrade = () => statusOf(listener.port, 'GET /mqtt HTTP/1.0', UPGRADE);
    const statuses = [await upgrade(), await upgrade()];
    await pair();
    expect([statuses, rejected]).toEqual(
      isOnNode(name)
        ? [[101, 101], []]
        : [[505, 505], [expect.stringMatching(/^127.0.0.1: .*proxy_http_version 1.1/)]],
    );
  });

  it('serves _ and . in the name of a header', async () => {
    const { listener, rejected } = await open(name);
    const statuses = await Promise.all(
      ['api_key', 'app.version'].map(header =>
        statusOf(listener.port, 'GET /mqtt HTTP/1.1', [`${header}: 1`, ...UPGRADE]),
      ),
    );
    expect([statuses, rejected, listener.counters.handshakeFailed]).toEqual([[101, 101], [], 0]);
  });

  it.each([
    ['a length', 'Content-Length: 2', '{}'],
    ['chunks', 'Transfer-Encoding: chunked', '2\r\n{}\r\n0\r\n\r\n'],
  ])(
    'refuses a POST that asks for HTTP/2, and whose body with %s follows later',
    async (_, framing, body) => {
      const { listener, pair } = await open(name);
      const socket = connect(listener.port, '127.0.0.1').on('error', () => {});
      onTestFinished(() => void socket.destroy());
      const upgrade = ['Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAMAAABk'];
      socket.write(`${['POST /mqtt HTTP/1.1', 'Host: broker', ...upgrade, framing].join('\r\n')}\r\n\r\n`);
      expect(String((await once(socket, 'data'))[0])).toMatch(/^HTTP\/1.1 4\d\d/);
      socket.end(body);
      await pair();
    },
  );

  it('counts an upgrade with a malformed key', async () => {
    const { listener } = await open(name);
    const headers = UPGRADE.map(line => line.replace('AAAA', ''));
    expect(await statusOf(listener.port, 'GET /mqtt HTTP/1.1', headers)).toBeGreaterThanOrEqual(400);
    expect(listener.counters.handshakeFailed).toBe(1);
  });
});

describe.each(IMPLEMENTATIONS.filter(name => isWeb(name) && isOnNode(name) && !isSecure(name)))(
  'the first request to %s',
  name => {
    function send(port: number, bytes: string | Buffer) {
      const socket = connect(port, '127.0.0.1').on('error', () => {});
      onTestFinished(() => void socket.destroy());
      socket.write(bytes);
      return socket;
    }

    it.each([
      ['a page', 'GET / HTTP/1.1\r\nHost: broker'],
      ['a page without a host', 'GET / HTTP/1.1'],
      ['an unknown expectation', 'GET / HTTP/1.1\r\nHost: broker\r\nExpect: more'],
      ['a tunnel', 'CONNECT broker:1883 HTTP/1.1\r\nHost: broker'],
    ])('ends the connection if it asks for %s, and few further ones are parsed', async (_, head) => {
      let parsed = 0;
      const count = () => parsed++;
      subscribe('http.server.request.start', count);
      onTestFinished(() => void unsubscribe('http.server.request.start', count));
      const { listener } = await open(name);
      const socket = send(listener.port, `${head}\r\n\r\n`.repeat(1000));
      const responses = (await socket.toArray()).join('');
      expect(responses.match(/HTTP\/1.1 \d+/g)).toEqual(['HTTP/1.1 426']);
      expect(parsed).toBeLessThan(50);
    });

    it('may be followed by frames in the same read', async () => {
      const { listener, recorders } = await open(name);
      const request = `${['GET /mqtt HTTP/1.1', 'Host: broker', ...UPGRADE].join('\r\n')}\r\n\r\n`;
      send(listener.port, Buffer.concat([Buffer.from(request), frame(2, pattern(5000))]));
      await until(() => recorders[0]?.receivedBytes === 5000, 'the payload');
      expect(recorders[0]!.bytes()).toEqual(pattern(5000));
    });
  },
);
