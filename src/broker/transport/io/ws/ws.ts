/**
 * WebSocket transports (WS and WSS). A listener uses uWebSockets.js (`ws-native.ts`) if its binary loads and it
 * supports the listener's settings, but for WSS only on request. Otherwise it uses the package `ws` (`ws-node.ts`), which
 * runs wherever Node.js does. One contract suite holds both to the same behaviour.
 *
 * Both libraries:
 * - Handshake: the path must be the configured one, with or without a trailing slash, or `/`; else the response is 404. The
 *   setting `*` takes every path. The client must offer the sub-protocol `mqtt` or `mqttv3.1` ([MQTT-6.0.0-3]), or the response
 *   is 400; the first of these that it offers is echoed ([MQTT-6.0.0-4]). A browser's Origin must be allowed by the
 *   `HandshakeRules`, or the response is 403. Each refused upgrade is counted and logged.
 * - Frames: a client may split and join MQTT packets across frames as it likes, so messages are passed up as bytes. A
 *   text frame closes the connection with 1003 ([MQTT-6.0.0-1]). A message above `messageBytesMax` closes it too.
 *   Compression is off, because it costs memory per connection and gains nothing on small binary packets.
 * - Output: the packets of one write share a message. A client whose handshake looks like that of Paho C gets a message
 *   for each packet instead, still in one write.
 * - Pings are sent for `pingMs` and after `followDelivery`, and never within a packet, because esp-mqtt would lose its
 *   place in the stream.
 * - If the client closes while the socket is paused, `onClose` waits for `resume` as it would on TCP, with uWS at most for
 *   `endTimeoutMs`. The client's last packets, such as the DISCONNECT that discards the will, may still be unhandled.
 *
 * uWebSockets.js only:
 * - Gathering (`ws-gathering.ts`): clients send each packet in its own frame, and many frames are read at a time. Consecutive
 *   frames of one client are delivered in one piece, at the latest when the turn ends and before its output is written. A
 *   separate setImmediate would run after that write and delay input by a turn, which makes the writes smaller. A frame per
 *   packet still costs more than TCP, because the library makes an ArrayBuffer and a call into JavaScript for each.
 * - Reading cannot be stopped, because this build of uWS pauses only HTTP bodies. Input for a paused socket is buffered
 *   here and delivered by `resume`, up to `heldBytesMax` per socket and `heldTotalBytesMax` per listener. While the node
 *   has memory, a socket may exceed those up to its handler's `burstBytesMax`. Beyond that the client is closed with 1013
 *   (try again later).
 * - uWS copies output that the kernel does not take into its own buffer, whose size is `pendingBytes`. That buffer has
 *   no limit (`maxBackpressure: 0`), because uWS would otherwise drop messages silently.
 * - Several threads may listen on one port, because uWS sets SO_REUSEPORT. The kernel would then also admit a second
 *   broker of the same user, so a node's first listener sets `exclusive`, which checks that nothing listens there yet.
 * - On WSS, uWS discards what it has decrypted if the same read has the end of TLS, even after a close frame.
 * - Out of file descriptors, uWS spins at full speed while a connection waits, so the listener closes its port until
 *   there are some. That is rare, because there are fewer connection slots than descriptors, and every accepted
 *   socket takes a slot, even if it never becomes a WebSocket. Before the upgrade uWS does not identify sockets,
 *   so their slots are pooled: the next upgraded socket is admitted if the pool has an ADMITTED slot.
 * - The native `WebSocket` must not be touched after its close handler has run. Each socket drops it there.
 * - A thread that ends while uWS has open sockets crashes the whole process. `destroy` therefore resolves only when the
 *   app and all its sockets are closed, and an exit hook closes them after `process.exit` or an uncaught error.
 *   `Worker.terminate` and running out of heap run no hook, so the thread must destroy the listener before `terminate`.
 * - uWS makes its own TLS handshakes and has no call for ticket keys. Its handshakes are therefore not paced, and its
 *   sessions resume only on the thread that began them.
 *   A handshake must end within about ten seconds, and the cause of its failure is not reported. BoringSSL ignores a client's request
 *   for short records, so the small slices of `tls-slices.ts` are shorter here.
 * - uWS cannot reset a socket, so the kernel keeps the output of a closed one until the client sends, or for minutes.
 * - The bytes of an unfinished message are not reported, so only whole messages count as activity. They count in no
 *   budget either. Before a login, only the node's memory limit bounds their sum (`connect-budget.ts`).
 * - The parser refuses HTTP/1.0. No handler sees such a request, so the log can only name that as a possible cause.
 * - Headers that arrive in pieces are read only up to UWS_HTTP_MAX_HEADERS_SIZE, which uWS reads when it is loaded.
 *
 * With `ws`, a WebSocket is a layer over a socket of TCP or TLS (`ws-framed-socket.ts`). A payload is passed up as it
 * arrives, so the limits on unfinished packets apply to it. A pause leaves input in the kernel, and threads share a port
 * by `fd`, as on TCP. Only `ws` supports client certificates, PROXY headers, `onePacketPerMessage` and the further
 * settings of TLS, so a listener that needs them uses it on every platform.
 *
 * The table in `tcp.ts` gives the costs.
 */
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Accept, Listener } from '../../transport.js';
import type { TcpImplementation, TcpListenOptions } from '../tcp/tcp.js';
import type { TlsOptions } from '../tls/tls-context.js';
import type { TlsFiles } from '../tls/tls-files.js';
import { isUwsInstalled, loadUws } from './uws.js';
import { type HandshakeRules, HEADER_BYTES_MAX, type ProxyTrust } from './ws-handshake.js';

export interface WsListenOptions
  extends TcpListenOptions,
    Omit<TlsOptions, 'tls'>,
    ProxyTrust,
    HandshakeRules {
  /** The URL's path, such as `/mqtt`, or `*` for all; otherwise literal, without uWS's pattern signs. */
  readonly path: string;
  /** Largest WebSocket message; at least the largest MQTT packet, as most clients send one packet a message. */
  readonly messageBytesMax: number;
  /** Bytes held for one paused socket. */
  readonly heldBytesMax: number;
  /** Bytes held for all paused sockets of this listener together. */
  readonly heldTotalBytesMax: number;
  /** Returns the memory that the node has left. Without it, no socket exceeds those two limits. */
  readonly measureFreeBytes?: () => number;
  /** Sends each packet whole as a message of its own to all clients, some of which wrongly expect that [MQTT-6.0.0-2]. */
  readonly onePacketPerMessage?: boolean;
  /** The interval of WebSocket pings to each client, which keep a proxy from cutting idle connections. 0 sends none. */
  readonly pingMs?: number;
  /** Refuses a port that is already in use. Only the first of several listeners on one port sets this. */
  readonly exclusive: boolean;
  /** The certificate files for WSS, or undefined for plain WS. */
  readonly tls: TlsFiles | undefined;
}

export type WebSocketLibrary = 'uWebSockets.js' | 'ws';

export interface WebSocketChoice {
  readonly library: WebSocketLibrary;
  /** The reason why uWebSockets.js, the faster library, is not used although it is installed. */
  readonly reason: string | undefined;
}

/** The kinds of key that BoringSSL, the TLS library of uWebSockets.js, supports. */
const NATIVE_KEYS = ['rsa', 'ed25519', 'prime256v1', 'secp384r1', 'secp521r1'];

interface Identity {
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
}

/** Chooses uWebSockets.js if it loads on this machine, and can use the certificate of WSS. */
export function chooseWebSockets(identity: Identity = {}): WebSocketChoice {
  const reason = identityFault(identity) ?? (isUwsInstalled() ? loadFailure() : undefined);
  return { library: reason === undefined && isUwsInstalled() ? 'uWebSockets.js' : 'ws', reason };
}

function identityFault({ certFile, keyFile }: Identity): string | undefined {
  if (certFile === undefined || keyFile === undefined) return undefined;
  try {
    const odd = [certFile, keyFile].find(path => !isPlainPem(readFileSync(path, 'latin1')));
    if (odd !== undefined) return `uWebSockets.js cannot read ${odd} as it was saved`;
    const { publicKey } = new X509Certificate(readFileSync(certFile));
    const kind = publicKey.asymmetricKeyDetails?.namedCurve ?? publicKey.asymmetricKeyType!;
    return NATIVE_KEYS.includes(kind)
      ? undefined
      : `uWebSockets.js does not support the ${kind} key of ${certFile}`;
  } catch {
    // Opening the listener reports a file that cannot be used.
    return undefined;
  }
}

/** uWebSockets.js lets its TLS library read a PEM file, which rejects unusual encodings and line ends. */
function isPlainPem(text: string): boolean {
  const lines = text.split('\n').filter(line => /^-----BEGIN [^\r]+-----\r?$/.test(line));
  return lines.length > 0 && lines.length === text.split('-----BEGIN').length - 1;
}

let failure: string | undefined | null = null;

/**
 * Returns why uWebSockets.js cannot be loaded, if so. It has binaries only for some versions of Node.js, systems and
 * glibc.
 */
function loadFailure(): string | undefined {
  if (failure !== null) return failure;
  failure = undefined;
  process.env.UWS_HTTP_MAX_HEADERS_SIZE ??= String(HEADER_BYTES_MAX);
  try {
    loadUws();
  } catch (error) {
    const lines = (error instanceof Error ? error.message : String(error)).trim().split('\n');
    const line = lines.find(text => /GLIBC|Cannot find module/.test(text)) ?? lines.at(-1);
    failure = `uWebSockets.js does not load here: ${line}`;
  }
  return failure;
}

/**
 * Accepts WebSocket connections in this thread. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED or
 * SHOAL_TLS_CERTIFICATE.
 */
export async function listenWs(
  options: WsListenOptions,
  accept: Accept,
  library: WebSocketLibrary = chooseWebSockets().library,
  implementation: TcpImplementation = 'handle',
): Promise<Listener> {
  if (library === 'ws') {
    const { listenWsNode } = await import('./ws-node.js');
    return listenWsNode(options, accept, implementation);
  }
  const { listenWsNative } = await import('./ws-native.js');
  return listenWsNative(options, accept);
}
