/** The parsers that see a stranger's first bytes return a result for any input. The decoders of MQTT and gossip have their own tests. */
import { expect, it } from 'vitest';
import { httpErrorFor } from '../../../../src/broker/transport/io/http-visitor.js';
import { ProxyHeaderParser, proxiedTls } from '../../../../src/broker/transport/io/proxy-protocol.js';
import {
  failsAtPing,
  forwardedAddress,
  handshakeResponse,
} from '../../../../src/broker/transport/io/ws/ws-handshake.js';
import { readHello, writeHello } from '../../../../src/cluster/links/frames.js';
import { parseRange } from '../../../../src/common/base/address.js';
import { mutated, pieces } from '../../../support/e2e/visitors/mutations.js';
import { BROWSER_HEADERS, PROXY_HEADERS, REQUESTS } from '../../../support/e2e/visitors/samples.js';
import { cases, randomFor } from '../../../support/seed.js';

const LOOPBACK = [parseRange('127.0.0.0/8')!];
const HELLO = {
  frameVersion: 5,
  from: 1,
  to: 2,
  shard: 0,
  incarnation: 3,
  received: 4,
  nonce: Buffer.alloc(16),
};

function parseProxyHeader(parts: readonly Buffer[]) {
  const parser = new ProxyHeaderParser();
  for (const part of parts) {
    const result = parser.push(part);
    if (result.kind === 'header') return [result.source, proxiedTls(result, '127.0.0.1', LOOPBACK)];
    if (result.kind === 'malformed') return 'malformed';
  }
  return 'more';
}

it('a mutated PROXY header has the same meaning, however it is cut', () => {
  const random = randomFor('proxy');
  for (const header of PROXY_HEADERS) expect(parseProxyHeader([header])).toBeInstanceOf(Array);
  for (let left = cases(2000); left > 0; left--) {
    const bytes = mutated(random.pick(PROXY_HEADERS), random);
    expect(parseProxyHeader(pieces(bytes, random)), bytes.toString('hex', 0, 200)).toEqual(
      parseProxyHeader([bytes]),
    );
  }
});

it('mutated headers of a WebSocket handshake get a protocol, or a refusal in printable text', () => {
  const random = randomFor('handshake');
  for (let left = cases(1000); left > 0; left--) {
    const headers = { ...BROWSER_HEADERS };
    for (const name of random.sample(Object.keys(headers), 2))
      headers[name] = mutated(Buffer.from(headers[name]), random).toString('latin1');
    const header = (name: string) => headers[name] ?? '';
    const response = handshakeResponse({ origins: [], servesPagesOf: host => host === 'localhost' }, header);
    if (typeof response === 'string') expect(response).toMatch(/^mqtt(v3\.1)?$/);
    else expect(response.reason ?? response.text).toMatch(/^[ -~]{1,400}$/);
    expect(forwardedAddress({ trustedProxies: LOOPBACK }, () => '127.0.0.1', header) ?? '::').toMatch(/[.:]/);
    expect(() => failsAtPing(header)).not.toThrow();
  }
});

it('mutated requests are no greeting of a link, and a mutated greeting is refused or read whole', () => {
  const random = randomFor('greeting');
  const hello = writeHello(HELLO);
  for (let left = cases(1000); left > 0; left--) {
    const request = mutated(random.pick(Object.values(REQUESTS)), random);
    expect(readHello(request)).toBeUndefined();
    expect(String(httpErrorFor(request, 0, request.length) ?? 'HTTP/1.1 400')).toMatch(/^HTTP\/1.1 400/);
    expect(Object.keys(readHello(mutated(hello, random)) ?? HELLO).sort()).toEqual(Object.keys(HELLO).sort());
  }
});
