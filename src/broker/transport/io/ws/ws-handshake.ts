import { type AddressRange, parseAddress, rangeContains } from '../../../../common/base/address.js';
import { plainAddress } from '../../../../common/base/ip.js';
import { RECORD_BYTES_MAX } from '../tls/tls-slices.js';

/** Decides the response to a WebSocket upgrade request, for both WebSocket libraries. */

/** The limit on a request's headers, in bytes. It is generous because a browser sends all of the site's cookies. */
export const HEADER_BYTES_MAX = 64 * 1024;

const LOGGED_LENGTH_MAX = 200;
/** A longer chain of proxies is followed only this far. */
const PROXIES_MAX = 16;

export interface HandshakeRules {
  /** The allowed origins, compared exactly, or `*` for all. */
  readonly origins: readonly string[];
  /**
   * Decides on the host of a web page if `origins` is empty. The host is empty for a page that hides it. Without this
   * function, all pages are served.
   */
  readonly servesPagesOf?: ((host: string) => boolean) | undefined;
}

/** Returns all lines of a request's header, joined by commas, or '' if it has none. The name is in lower case. */
export type HeaderOf = (name: string) => string;

export interface HttpRefusal {
  readonly status: string;
  /** The sentence for the client. */
  readonly text: string;
  /** The sentence for the log, if it differs. */
  readonly reason?: string;
}

/** Returns the sub-protocol to use, or the refusal. All Sec-WebSocket-Protocol lines form one list (RFC 6455, 11.3.4). */
export function handshakeResponse(rules: HandshakeRules, header: HeaderOf): string | HttpRefusal {
  const protocol = chosenProtocol(header('sec-websocket-protocol'));
  if (protocol === undefined) return REFUSALS.protocol;
  return allowsOrigin(rules, header) ? protocol : wrongOrigin(header('origin'));
}

function allowsOrigin({ origins, servesPagesOf }: HandshakeRules, header: HeaderOf): boolean {
  const origin = header('origin');
  // A request without Origin is not a browser's.
  if (origin === '') return true;
  if (origins.length > 0) return origins.includes(origin) || origins.includes('*');
  const url = URL.parse(origin);
  // An installed application has a scheme of its own, which no web site can use.
  if (url !== null && !['http:', 'https:'].includes(url.protocol)) return true;
  // Paho sends the address that it has dialled as its Origin. Any other program could leave the header out.
  if (url !== null && !isBrowser(header)) return true;
  return servesPagesOf?.(url?.hostname ?? '') ?? true;
}

function wrongOrigin(origin: string): HttpRefusal {
  const reason = `The origin ${shownInLog(origin)} is not allowed. To allow it, add it to the listener's key origins.`;
  return { status: '403 Forbidden', text: 'This origin is not allowed.', reason };
}

function shownInLog(text: string): string {
  return text.slice(0, LOGGED_LENGTH_MAX).replace(/[^!-~]/g, '?');
}

/**
 * Returns the fixed size of a client's TLS records, if it has one. A browser takes any record, and the libraries of some old pages
 * fail at a packet that is divided among messages.
 */
export function recordBytesFor(fixedBytes: number | undefined, header: HeaderOf): number | undefined {
  return fixedBytes ?? (isBrowser(header) ? RECORD_BYTES_MAX : undefined);
}

/**
 * Returns whether a client may be Paho C, which leaves the further packets of a message unread. It does not name itself,
 * but it sends an Origin although it is no browser, and offers no extension. MQTT.js on Node.js does the opposite.
 */
export function needsSinglePackets(header: HeaderOf): boolean {
  return header('origin') !== '' && !isBrowser(header) && header('sec-websocket-extensions') === '';
}

/**
 * Returns whether a ping would end a client's connection: Paho for Java fails at the frame, and Paho for Python answers
 * without a mask. Neither names itself, but their keys are random UUIDs, as text and as bytes.
 *
 * They get an empty message instead. That does not suit all clients: Paho C leaves a packet that directly follows one unread
 * until the next frame.
 */
export function failsAtPing(header: HeaderOf): boolean {
  const key = Buffer.from(header('sec-websocket-key'), 'base64');
  if (/^[\da-f]{8}-[\da-f]{4}-4/.test(key.toString('latin1'))) return true;
  return needsSinglePackets(header) && /^.{12}4...[89ab]/.test(key.toString('hex'));
}

function isBrowser(header: HeaderOf): boolean {
  return header('user-agent').startsWith('Mozilla/');
}

export const REFUSALS = {
  protocol: { status: '400 Bad Request', text: 'Sec-WebSocket-Protocol must offer mqtt or mqttv3.1.' },
  noHttp: {
    status: '400 Bad Request',
    text: 'This port is for MQTT over WebSocket, but the request is not HTTP.',
  },
  plain: {
    status: '426 Upgrade Required',
    text: 'This is the address of MQTT over WebSocket.',
    reason: 'The request is not a valid upgrade. A proxy must pass on the headers Upgrade and Connection.',
  },
} as const satisfies Record<string, HttpRefusal>;

/** Returns the paths that a listener serves: its own with and without a trailing slash, and `/`. Undefined stands for all. */
export function servedPaths(path: string): ReadonlySet<string> | undefined {
  if (path === '*') return undefined;
  const bare = path.replace(/\/$/, '');
  return new Set([bare || '/', `${bare}/`, '/']);
}

/** `requested` must come without its query, which may hold a token. */
export function wrongPath(path: string, requested: string): HttpRefusal {
  const text = `MQTT over WebSocket is at ${path}.`;
  return { status: '404 Not Found', text, reason: `The path ${shownInLog(requested)} is unknown. ${text}` };
}

/** The first sub-protocol offered that we speak ([MQTT-6.0.0-3], [MQTT-6.0.0-4]). */
function chosenProtocol(offer: string): string | undefined {
  return offer
    .split(',')
    .map(name => name.trim())
    .find(name => name === 'mqtt' || name === 'mqttv3.1');
}

export interface ProxyTrust {
  /** Trusts the peer, whatever its address, to name the client in the last entry of X-Forwarded-For. */
  readonly trustForwardedFor?: boolean;
  /** The proxies whose entries in X-Forwarded-For are trusted. */
  readonly trustedProxies?: readonly AddressRange[];
}

/**
 * Returns the client's address if a trusted proxy has named it. Each proxy appends the address of its own peer, so the
 * entries are read from the end, for as long as their writer is trusted. The client may have invented earlier ones.
 */
export function forwardedAddress(
  { trustForwardedFor = false, trustedProxies = [] }: ProxyTrust,
  peerAddress: () => string,
  header: HeaderOf,
): string | undefined {
  if (!trustForwardedFor && trustedProxies.length === 0) return undefined;
  const isListed = (address: string) => trustedProxies.some(range => rangeContains(range, address));
  const entries = header('x-forwarded-for').split(',').slice(-PROXIES_MAX);
  let address = trustForwardedFor ? addressIn(entries.pop()!) : undefined;
  while (entries.length > 0 && isListed(address ?? peerAddress())) {
    const next = addressIn(entries.pop()!);
    if (parseAddress(next) === undefined) break;
    address = next;
  }
  return address || undefined;
}

/** Returns an entry of X-Forwarded-For without any port. */
function addressIn(text: string): string {
  const entry = text.trim();
  return plainAddress(
    /^\[([^\]]+)\](?::\d+)?$/.exec(entry)?.[1] ?? /^([^:]+):\d+$/.exec(entry)?.[1] ?? entry,
  );
}

/** Returns the line for the log. A browser hides a refusal from its page, so only the log can explain it. */
export function upgradeFailure({ text, reason = text }: Omit<HttpRefusal, 'status'>): string {
  return `the WebSocket handshake failed: ${reason}`;
}
