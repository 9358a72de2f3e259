/** The first bytes that ordinary clients, proxies and scanners send to a port. */
import { generate, type Packet } from 'mqtt-packet';
import { u16, u32 } from '../client/bytes.js';

const hex = (text: string) => Buffer.from(text.replaceAll(' ', ''), 'hex');
const request = (line: string, headers: readonly string[], body = '') =>
  Buffer.from(`${[line, ...headers].join('\r\n')}\r\n\r\n${body}`, 'latin1');

const HOST = 'Host: localhost';
const BODY = '{"celsius":21.5}';
const CHUNKS = `10\r\n${BODY}\r\n0\r\nChecksum: none\r\n\r\n`;
const LENGTH = ['Content-Type: application/json', `Content-Length: ${BODY.length}`];
const H2C = ['Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAMAAABk'];
const WEB_SOCKET = [
  HOST,
  'Upgrade: websocket',
  'Connection: Upgrade',
  'Sec-WebSocket-Version: 13',
  'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
  'Sec-WebSocket-Protocol: mqtt',
];
export const BROWSER_HEADERS = {
  origin: 'http://localhost:3000',
  'user-agent': 'Mozilla/5.0',
  'sec-websocket-protocol': 'mqttv3.1, mqtt',
  'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==',
  'x-forwarded-for': '[2001:db8::1]:4711, 203.0.113.9:80, 127.0.0.1',
};

export const UPGRADE = request('GET /mqtt HTTP/1.1', WEB_SOCKET);

export const PROXY_HEADERS = [
  Buffer.from('PROXY TCP4 192.0.2.7 192.0.2.1 4096 1883\r\n'),
  Buffer.from('PROXY TCP6 2001:db8::7 2001:db8::1 4096 1883\r\n'),
  Buffer.from('PROXY UNKNOWN\r\n'),
  hex('0d0a0d0a000d0a515549540a 2000 0000'),
  // Version 2 over IPv4, with the common name of a verified certificate.
  hex('0d0a0d0a000d0a515549540a 2111 001a c0000207 c0000201 1000 075b 20000b 07 00000000 220003 616263'),
];

export const REQUESTS: Readonly<Record<string, Buffer>> = {
  'HTTP/1.0': request('GET / HTTP/1.0', []),
  'a health check': request('HEAD /healthz HTTP/1.1', [HOST]),
  'a scraper': request('GET /metrics HTTP/1.1', [HOST, 'Accept-Encoding: gzip']),
  'a POST': request('POST /api/v1/publish HTTP/1.1', [HOST, ...LENGTH], BODY),
  'a POST that waits': request(
    'POST /api/v5/login HTTP/1.1',
    [HOST, 'Expect: 100-continue', ...LENGTH],
    BODY,
  ),
  'a PUT in chunks': request('PUT /mqtt HTTP/1.1', [HOST, 'Transfer-Encoding: chunked'], CHUNKS),
  "a GET of Java's HttpClient": request('GET /mqtt HTTP/1.1', [HOST, ...H2C, 'Content-Length: 0']),
  "a POST of Java's HttpClient": request('POST /readings HTTP/1.1', [HOST, ...H2C, ...LENGTH], BODY),
  'an upgrade in chunks': request(
    'GET /mqtt HTTP/1.1',
    [...WEB_SOCKET, 'Transfer-Encoding: chunked'],
    CHUNKS,
  ),
  'a browser': request('GET /mqtt?token=%E2%82%AC HTTP/1.1', [
    ...WEB_SOCKET.slice(0, -2),
    ...Object.entries(BROWSER_HEADERS).map(([name, value]) => `${name}: ${value}`),
    'Cookie: a=%; shoalmq=x',
  ]),
  'a request for a proxy': request('GET http://[::1]:1/%zz/../x HTTP/1.1', [
    HOST,
    'Authorization: Basic Og==',
  ]),
  'a tunnel': request('CONNECT localhost:1 HTTP/1.1', [HOST]),
  'a question about options': request('OPTIONS * HTTP/1.1', [HOST]),
  'two requests at once': Buffer.concat([request('GET /dashboard/ HTTP/1.1', [HOST]), UPGRADE]),
};

export const OTHER_PROTOCOLS: Readonly<Record<string, Buffer>> = {
  // The preface, empty settings, and the headers of "POST /".
  'HTTP/2': Buffer.concat([
    Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
    hex('000000 04 00 00000000  000006 01 04 00000001 838684 410178  000005 00 01 00000001 0000000000'),
  ]),
  SSH: Buffer.from('SSH-2.0-OpenSSH_9.2\r\n'),
  Redis: Buffer.from('*1\r\n$4\r\nPING\r\n'),
  PostgreSQL: Buffer.concat([u32(8), u32(80_877_103)]),
  'Remote Desktop': hex('0300 0013 0ee0 0000 0000 00 0100 0800 0300 0000'),
  DNS: Buffer.concat([u16(17), hex('0001 0100 0001 0000 0000 0000 00 0002 0001')]),
  'empty lines': Buffer.from('\r\n\r\n'),
  nothing: Buffer.alloc(0),
};

/** Returns a session that uses every packet that a client may send, and that needs no answer. */
function session(protocolVersion: 3 | 4 | 5): Buffer {
  const userProperties = { site: 'north' };
  const message = {
    cmd: 'publish',
    topic: 'visit/a',
    payload: BODY,
    qos: 1,
    dup: false,
    retain: false,
  } as const;
  const packets: Packet[] = [
    {
      cmd: 'connect',
      protocolId: protocolVersion === 3 ? 'MQIsdp' : 'MQTT',
      protocolVersion,
      clientId: `visitor${protocolVersion}`,
      username: 'ann',
      password: Buffer.from('secret'),
      will: { topic: 'visit/will', payload: Buffer.from('gone'), qos: 1, retain: true },
      properties: { sessionExpiryInterval: 1, topicAliasMaximum: 2, maximumPacketSize: 999, userProperties },
    },
    {
      cmd: 'subscribe',
      messageId: 1,
      subscriptions: ['visit/+', '$share/group/visit/#', '$queue/crew'].map(topic => ({ topic, qos: 2 })),
      properties: { subscriptionIdentifier: 7 },
    },
    { ...message, messageId: 2, properties: { topicAlias: 1, messageExpiryInterval: 9, userProperties } },
    { ...message, messageId: 3, qos: 2, retain: true, properties: { responseTopic: 'r', contentType: 'c' } },
    { ...message, messageId: 4, topic: '$delayed/1/visit/b' },
    { ...message, qos: 0, topic: 'spBv1.0/group/NBIRTH/node' },
    ...(['pubrel', 'puback', 'pubrec', 'pubcomp'] as const).map(cmd => ({ cmd, messageId: 3 })),
    { cmd: 'unsubscribe', messageId: 5, unsubscriptions: ['visit/+'] },
    { cmd: 'pingreq' },
    { cmd: 'disconnect', reasonCode: 4 },
  ];
  return Buffer.concat(packets.map(packet => generate(packet, { protocolVersion })));
}

export const SESSIONS: Readonly<Record<string, Buffer>> = {
  'MQTT 3.1': session(3),
  'MQTT 3.1.1': session(4),
  'MQTT 5': session(5),
};
