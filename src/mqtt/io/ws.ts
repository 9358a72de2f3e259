/**
 * WebSocket (WS and WSS): on uWebSockets.js (`ws-native.ts`) where its binary loads and the listener wants nothing that
 * it lacks, else on the package `ws` (`ws-node.ts`), which runs wherever Node.js does. One contract suite holds both to
 * the same behaviour; `ws-peer.ts` and `ws-gathering.ts` are what they share.
 *
 * Of both:
 * - Handshake: the path must be the configured one or `/`, the client must offer the sub-protocol `mqtt` or `mqttv3.1`
 *   ([MQTT-6.0.0-3]), and the first of these that it offers is echoed ([MQTT-6.0.0-4]); otherwise 400. With an
 *   origin list, a browser's Origin must be on it; otherwise 403. Requests for other paths get 404.
 * - Frames: MQTT packets are split and joined across frames as the client likes, so messages are passed up as
 *   bytes. A text frame closes with 1003 ([MQTT-6.0.0-1]); a message above `messageBytesMax` is closed by the
 *   library itself. Pings are answered by the library, which also owns fragmentation. Compression is off: it would cost
 *   memory for each connection and gains nothing on small binary packets.
 *   Clients put each packet into a frame of its own, and many frames are read at a time: those that one client sent
 *   in a row are put together in its handler's memory and handed up in one piece, the last of them when the turn ends,
 *   before its output is written. (A setImmediate of our own ran behind that: what came while a turn was being written
 *   then missed the next one, and fan-out over WebSocket wrote 34 messages at a time where TCP wrote 51. It writes 48
 *   now, for 0.14 µs of CPU a delivery instead of 0.20; `load fan-out -S 1000 --ws`, 2-core AMD EPYC, Node.js 20.20.)
 *   What is left of 200 pairs with a frame for each packet, 0.8 µs a message where TCP takes 0.25: 53 % Node, libc and
 *   uWS making an ArrayBuffer and a call into JavaScript for each frame, 24 % kernel, 19 % JavaScript.
 * - When the client closes while its peer is paused, `onClose` waits for `resume`, as it would on TCP: what it said last
 *   may be under way still (the DISCONNECT that withdraws the will), but no longer than `endTimeoutMs`.
 *
 * Of uWebSockets.js:
 * - Reading cannot be stopped: this build of uWS pauses HTTP bodies only, not WebSockets. So what arrives while
 *   a peer is paused is held here and delivered by `resume`, up to `heldBytesMax` for each peer and
 *   `heldTotalBytesMax` for the listener; beyond that the client is cut off with 1013 (try again later). A
 *   publisher that keeps to its Receive Maximum never gets there; one that floods QoS 0 into a full broker does.
 * - Writing: uWS copies what the kernel does not take into its own buffer, without a bound
 *   (`maxBackpressure: 0`, it would drop silently otherwise); `pendingBytes` is what lies there.
 * - Several threads may listen on one port: uWS sets SO_REUSEPORT. The other side of that coin is that a second
 *   broker of the same user is not refused by the kernel, so the first listener of a node asks for `exclusive`,
 *   which looks whether anybody answers there.
 * - Known limits of this uWS: a client that sends its last bytes and ends the socket (not the WebSocket) at once
 *   may lose them on WSS, and an end without a close frame looks the same whether FIN or reset.
 * - Out of file descriptors, uWS spins at full speed for as long as a connection waits to be accepted (libuv does
 *   not), so that must not happen: every socket takes a place when uWS accepts it, also those that never become a
 *   WebSocket (uWS closes them after ten seconds), and `places` are fewer than descriptors. Before the upgrade uWS
 *   does not say which socket is which, so places are counted there, not owned: whoever is upgraded next gets a seat
 *   if the sockets before their upgrade have any.
 * - The native `WebSocket` must not be touched after its close handler has run. Each peer drops it there.
 * - A thread that ends while uWS has sockets open takes the whole process down. `destroy` therefore resolves
 *   only when the app and all its sockets are closed, and a hook on the thread's exit closes them when it ends by
 *   `process.exit` or an uncaught error. `Worker.terminate` and running out of heap run no hook: before
 *   `terminate`, have the thread destroy the listener.
 * - It reads headers that come in pieces only up to UWS_HTTP_MAX_HEADERS_SIZE, which it looks up when it is loaded.
 *
 * Of `ws`: reading stops in the kernel; threads share a port by `fd`, as on TCP; client certificates and PROXY headers
 * are known, so a listener that asks for them is served by it on every platform.
 *
 * Costs are in the table of `tcp.ts`.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { Accept, Listener } from '../connection/transport.js';
import type { TcpListenOptions } from './tcp.js';
import type { TlsFiles } from './tls-files.js';
import type { TlsGateOptions } from './tls-gate.js';
import { HEADER_BYTES_MAX } from './ws-handshake.js';

export interface WsListenOptions extends TcpListenOptions {
  /** The URL's path, such as `/mqtt`; literal, without uWS's pattern signs. */
  readonly path: string;
  /** Largest WebSocket message; at least the largest MQTT packet, as most clients send one packet a message. */
  readonly messageBytesMax: number;
  /** Bytes held for one paused peer. */
  readonly heldBytesMax: number;
  /** Bytes held for all paused peers of this listener together. */
  readonly heldTotalBytesMax: number;
  /** Origins let in, compared exactly; empty lets all in. A request without Origin is not a browser's and passes. */
  readonly origins: readonly string[];
  /** A header (lower case) by which a trusted proxy names the client, such as `x-forwarded-for`; its last entry counts. */
  readonly addressHeader: string | undefined;
  /** Refuse a port on which anybody listens already; for the first of several listeners on one port. */
  readonly exclusive: boolean;
  /** Present: WSS. */
  readonly tls: TlsFiles | undefined;
  readonly requestClientCertificate: TlsGateOptions['requestClientCertificate'];
}

export type WebSocketLibrary = 'uWebSockets.js' | 'ws';

export interface WebSocketChoice {
  readonly library: WebSocketLibrary;
  /** Why it is not the faster one, in words. */
  readonly reason: string | undefined;
}

export interface WebSocketWants extends Pick<WsListenOptions, 'proxyProtocol' | 'requestClientCertificate'> {
  /** Key and certificate of WSS. */
  readonly pemFiles: readonly string[];
}

/** Which library serves a listener with these settings here. */
export function chooseWebSockets(wants: WebSocketWants): WebSocketChoice {
  const reason = lack(wants);
  return { library: reason === undefined ? 'uWebSockets.js' : 'ws', reason };
}

function lack({ proxyProtocol, requestClientCertificate, pemFiles }: WebSocketWants): string | undefined {
  if (proxyProtocol) return 'uWebSockets.js reads no PROXY headers';
  if (requestClientCertificate !== 'off') return 'uWebSockets.js shows no client certificates';
  const odd = pemFiles.find(path => !isPlainPem(path));
  return odd === undefined ? loadFailure() : `uWebSockets.js cannot read ${odd} as it was saved`;
}

/** uWebSockets.js has OpenSSL read the file itself, which knows no other encodings and line ends. */
function isPlainPem(path: string): boolean {
  try {
    const text = readFileSync(path, 'latin1');
    const lines = text.split('\n').filter(line => /^-----BEGIN [^\r]+-----\r?$/.test(line));
    return lines.length > 0 && lines.length === text.split('-----BEGIN').length - 1;
  } catch {
    // Whoever opens the listener says so.
    return true;
  }
}

let failure: string | undefined | null = null;

/** Why uWebSockets.js cannot be loaded, if so: its binaries are for some versions of Node.js, systems and glibc. */
function loadFailure(): string | undefined {
  if (failure !== null) return failure;
  failure = undefined;
  process.env.UWS_HTTP_MAX_HEADERS_SIZE ??= String(HEADER_BYTES_MAX);
  try {
    // A CommonJS package that throws while it is imported is an uncaught error of a worker thread besides.
    createRequire(import.meta.url)('uWebSockets.js');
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
  library: WebSocketLibrary = chooseWebSockets({
    ...options,
    pemFiles: options.tls === undefined ? [] : [options.tls.keyFile, options.tls.certificateFile],
  }).library,
): Promise<Listener> {
  if (library === 'ws') {
    const { listenWsNode } = await import('./ws-node.js');
    return listenWsNode(options, accept);
  }
  const { listenWsNative } = await import('./ws-native.js');
  return listenWsNative(options, accept);
}
