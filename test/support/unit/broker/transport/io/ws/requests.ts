/** The headers that real clients and proxies send with an upgrade, besides those that RFC 6455 requires. */

const PAGE = { Origin: 'https://app.example', Pragma: 'no-cache', 'Cache-Control': 'no-cache' };
const DEFLATE = { 'Sec-WebSocket-Extensions': 'permessage-deflate; client_max_window_bits' };

export const CLIENTS = {
  Chrome: {
    ...PAGE,
    ...DEFLATE,
    'User-Agent':
      'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36',
    'Accept-Encoding': 'gzip, deflate, br, zstd',
    Cookie: '_ga=GA1.1.7; cart={"items":[1,2]}',
  },
  Firefox: {
    ...PAGE,
    'User-Agent': 'Mozilla/5.0 (X11; Linux x86_64; rv:133.0) Gecko/20100101 Firefox/133.0',
    connection: 'keep-alive, Upgrade',
    'Sec-WebSocket-Extensions': 'permessage-deflate',
    'Sec-Fetch-Mode': 'websocket',
    Accept: '*/*',
  },
  'Safari behind a proxy that removes extensions': {
    ...PAGE,
    'User-Agent':
      'Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 Version/17.6 Safari/605.1.15',
    connection: 'upgrade',
    'X-Forwarded-For': '203.0.113.9',
    'X-Forwarded-Proto': 'https',
    Forwarded: 'for="[2001:db8::1]:4711";proto=https',
  },
  'MQTT.js': DEFLATE,
  'MQTT.js with an origin': { ...DEFLATE, Origin: PAGE.Origin },
  'a client without further headers': {},
  'Paho C': { Origin: 'http://localhost:8080' },
  'Paho C behind a CDN': {
    Origin: 'https://localhost:443',
    'User-Agent': 'Amazon CloudFront',
    Via: '1.1 edge',
  },
} as const;

/** These keys were captured from the libraries. */
export const PAHO = {
  Java: { 'sec-websocket-key': 'NDdjMzM0OWItM2E1MS00Zg==' },
  Python: { 'sec-websocket-key': '3yo8oaBfT8ypksgXkqdS6w==', Origin: 'http://localhost:8080' },
  C: { 'sec-websocket-key': 'IeS7ZeNWAL/rIHYPD2uebQ==', Origin: 'http://localhost:8080' },
} as const;

const KEY = 'dGhlIHNhbXBsZSBub25jZQ==';
const OFFER = ['Sec-WebSocket-Version: 13', `Sec-WebSocket-Key: ${KEY}`, 'Sec-WebSocket-Protocol: mqtt'];

/** All headers but Host, in the style of each proxy. Proxies change their case and their order, and add their own. */
export const PROXIED = {
  nginx: ['Upgrade: websocket', 'Connection: upgrade', 'X-Forwarded-For: 203.0.113.9', ...OFFER],
  Envoy: [
    'sec-websocket-version: 13',
    `sec-websocket-key: ${KEY}`,
    'connection: Upgrade',
    'upgrade: websocket',
    'sec-websocket-protocol: mqtt',
    'x-request-id: 0b6f3c1e-5d7a-4c52-9a77-2f1d8e4b6a90',
    'x-b3-sampled: 0',
    'content-length: 0',
  ],
  Cloudflare: [
    'Connection: Upgrade',
    'CF-RAY: 8f1c2b3a4d5e6f70-FRA',
    'CF-Visitor: {"scheme":"https"}',
    'CF-Connecting-IP: 2001:db8::1',
    'cdn-loop: cloudflare; loops=1',
    'Upgrade: websocket',
    ...OFFER,
  ],
  'Apache httpd': [...OFFER, 'X-Forwarded-Host: example.com', 'Upgrade: WebSocket', 'Connection: Upgrade'],
} as const;
