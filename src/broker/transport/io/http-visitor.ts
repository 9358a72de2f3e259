/** Matches an HTTP request, which a browser or a health probe may send to an MQTT port by mistake. */
const REQUEST = /^(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS|CONNECT|TRACE) \S/;
/** First byte of a CONNECT, with which every MQTT client begins. */
const CONNECT = 0x10;
const TEXT = 'This port speaks MQTT, not HTTP. MQTT over WebSocket has a port of its own.\n';
const RESPONSE = Buffer.from(
  `HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: ${TEXT.length}\r\nConnection: close\r\n\r\n${TEXT}`,
);

/** Returns an HTTP error response if a client's first bytes are an HTTP request, otherwise undefined. */
export function httpErrorFor(bytes: Buffer, start: number, end: number): Buffer | undefined {
  if (bytes[start] === CONNECT) return undefined;
  return REQUEST.test(bytes.toString('latin1', start, Math.min(end, start + 16))) ? RESPONSE : undefined;
}
