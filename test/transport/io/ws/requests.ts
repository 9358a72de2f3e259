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
