import type { Config } from '../../../broker/config/config.js';
import { LIMITS } from '../../../broker/config/limits.js';
import {
  isTls,
  type ListenerKind,
  type ListenerSettings,
  listenersOf,
  proxiesOf,
  type TlsListenerSettings,
} from '../../../broker/config/listeners.js';
import { memoryBytesOf } from '../../../broker/config/memory.js';
import { servesPagesOf } from '../../../broker/config/security.js';
import type { SocketFile } from '../../../broker/transport/io/socket-file.js';
import { listenTcp, type TcpImplementation } from '../../../broker/transport/io/tcp/tcp.js';
import { listenTls } from '../../../broker/transport/io/tls/tls.js';
import type { TlsOptions } from '../../../broker/transport/io/tls/tls-context.js';
import { checkTlsFiles, type TlsFiles } from '../../../broker/transport/io/tls/tls-files.js';
import { cipherWarnings, protocolOptions } from '../../../broker/transport/io/tls/tls-protocol.js';
import { readPskFile } from '../../../broker/transport/io/tls/tls-psk.js';
import { RECORD_BYTES_MAX } from '../../../broker/transport/io/tls/tls-slices.js';
import {
  chooseWebSockets,
  listenWs,
  type WebSocketChoice,
  type WebSocketLibrary,
  type WsListenOptions,
} from '../../../broker/transport/io/ws/ws.js';
import type { Accept, Listener } from '../../../broker/transport/transport.js';
import { parseRange } from '../../../common/base/address.js';
import { ShoalError } from '../../../common/base/errors.js';
import { readSecret } from '../../../common/base/io/written-file.js';

/** Opens the socket of one configured listener in an mqtt thread. */

/** A shorter `limits.connectTimeoutMs` does not apply to handshakes, which take longer while many clients reconnect. */
const HANDSHAKE_TIMEOUT_MS_MIN = 10_000;
/** How long a closing connection may take to send its last bytes. */
const END_TIMEOUT_MS = 5000;
const BACKLOG = 4096;
const PASSPHRASE_BYTES_MAX = 4096;
/** The bytes that may arrive on a paused WebSocket, and on all of them, even while the node is short of memory. */
const WS_HELD_BYTES = 4 * 1024 * 1024;
const WS_HELD_TOTAL_BYTES = 256 * 1024 * 1024;
const WITHOUT_TLS = { tls: undefined, requestClientCertificate: 'off' } as const;
/** uWebSockets.js has a TLS library of its own, which these keys cannot reach. */
const KEYS_OF_NODE_TLS = [
  'caFile',
  'tlsVersionMin',
  'tlsVersionMax',
  'ciphers',
  'pskFile',
  'tlsRecordBytes',
] as const;
const LOSES_LAST_PACKETS =
  'uWebSockets.js serves wss only on request, because it loses the packets that arrive together with the end of TLS';

type WebListenerSettings = Extract<ListenerSettings, { kind: 'ws' | 'wss' }>;

/** The address of a listener. A Unix socket has its path as `host`, and the port 0. */
export interface OpenListener {
  readonly name: string;
  readonly kind: ListenerKind;
  readonly host: string;
  readonly port: number;
}

/** The part of a listener that all threads share. */
export interface SharedListener extends OpenListener {
  /** The memory from `listenerMemory`. */
  readonly memory: SharedArrayBuffer;
  /** The descriptor to accept on, or -1 if the thread binds `port` itself. */
  readonly fd: number;
  /** Duplicates of `fd`, with which the thread accepts several connections in a turn. */
  readonly batchFds?: readonly number[];
  /** True if the main thread or another mqtt thread has the port already. */
  readonly isBound: boolean;
  readonly implementation: TcpImplementation;
  readonly reusePort: boolean;
  /** The main thread chooses the library once, because the threads of a port must all have the same. */
  readonly library?: WebSocketLibrary | undefined;
}

/** Checks that the certificates, keys and ciphers of the TLS listeners can be used. Throws SHOAL_TLS_CERTIFICATE. */
export async function checkListenerFiles(config: Config, warn?: (text: string) => void): Promise<void> {
  for (const listener of listenersOf(config).filter(isTls)) {
    const { tls, protocol } = await tlsOptions(listener);
    const onWarning = warn && ((text: string) => warn(`listeners.${listener.name}: ${text}`));
    await checkTlsFiles(tls);
    if (tls.pskFile !== undefined) await readPskFile(tls.pskFile, onWarning);
    protocolOptions(protocol, tls);
    if (onWarning !== undefined) for (const text of await cipherWarnings(protocol, tls)) onWarning(text);
  }
}

export function handshakeTimeoutMsFor({
  connectTimeoutMs,
}: Pick<Config['limits'], 'connectTimeoutMs'>): number {
  return Math.max(HANDSHAKE_TIMEOUT_MS_MIN, connectTimeoutMs);
}

/** One WebSocket message may hold several packets, and an oversized packet must get its reason code (0x95). */
export function messageBytesFor({ packetBytesMax, connectBytesMax }: Config['limits']): number {
  return 2 * Math.max(packetBytesMax, connectBytesMax);
}

export async function openListener(
  settings: ListenerSettings,
  { limits, node, admin }: Config,
  { host, port, fd, batchFds, isBound, library, implementation, reusePort }: SharedListener,
  accept: Accept,
  admitsAnybody: () => boolean,
  about: Pick<
    WsListenOptions,
    'slots' | 'budget' | 'onRejected' | 'handshakeTimeoutMs' | 'resumption' | 'onWarning' | 'measureFreeBytes'
  >,
): Promise<Listener> {
  const common = {
    host,
    port,
    fd: fd < 0 ? undefined : fd,
    batchFds,
    reusePort,
    ...about,
    endTimeoutMs: END_TIMEOUT_MS,
    backlog: settings.backlog ?? BACKLOG,
    proxyProtocol: settings.proxyProtocol,
    proxyCertificatesFrom: proxiesOf(settings).flatMap(text => parseRange(text) ?? []),
  };
  if (settings.kind === 'unix')
    return listenTcp({ ...common, socketFile: socketFileOf(settings) }, accept, 'net');
  if (settings.kind === 'tcp') return listenTcp(common, accept, implementation);
  if (settings.kind === 'tls')
    return listenTls({ ...common, ...(await tlsOptions(settings)) }, accept, implementation);
  const secure = settings.kind === 'wss' ? await tlsOptions(settings) : WITHOUT_TLS;
  return listenWs(
    {
      ...common,
      ...secure,
      path: settings.path,
      messageBytesMax: messageBytesFor(limits),
      heldBytesMax: Math.max(WS_HELD_BYTES, limits.packetBytesMax),
      heldTotalBytesMax: Math.min(WS_HELD_TOTAL_BYTES, memoryBytesOf(node.memoryBytesMax) / 2),
      origins: settings.origins,
      servesPagesOf: page =>
        servesPagesOf(page, { host, admitsAnybody: admitsAnybody() }, admin.allowedHosts),
      trustForwardedFor: settings.trustForwardedFor,
      trustedProxies: settings.trustedProxies.flatMap(text => parseRange(text) ?? []),
      pingMs: settings.pingSeconds * 1000,
      exclusive: !isBound,
      onePacketPerMessage: settings.onePacketPerMessage,
    },
    accept,
    library,
    implementation,
  );
}

export function socketFileOf({
  socketFile,
  socketMode,
}: Extract<ListenerSettings, { kind: 'unix' }>): SocketFile {
  return { path: socketFile, mode: Number.parseInt(socketMode, 8) };
}

async function tlsOptions(settings: TlsListenerSettings) {
  const { tlsVersionMin: versionMin, tlsVersionMax: versionMax, ciphers } = settings;
  return {
    tls: await tlsFiles(settings),
    protocol: { versionMin, versionMax, ciphers },
    pskHint: settings.pskHint,
    recordBytes: settings.tlsRecordBytes,
    requestClientCertificate: settings.clientCertificate,
  } satisfies TlsOptions;
}

/** Returns the WebSocket library that serves a listener, or undefined for other kinds. */
export function webSocketsOf(
  settings: ListenerSettings,
  limits: Config['limits'],
): WebSocketChoice | undefined {
  if (settings.kind !== 'ws' && settings.kind !== 'wss') return undefined;
  const reason = reasonAgainstUws(settings, limits);
  if (reason !== undefined) return { library: 'ws', reason };
  const choice = chooseWebSockets(isTls(settings) ? settings : {});
  const isMissed = settings.library === 'uWebSockets.js' && choice.library === 'ws';
  return isMissed ? { ...choice, reason: choice.reason ?? 'uWebSockets.js is not installed' } : choice;
}

function reasonAgainstUws(settings: WebListenerSettings, limits: Config['limits']): string | undefined {
  const section = `listeners.${settings.name}`;
  if (settings.library === 'ws') return `${section}.library is ws`;
  const key = keyThatNeedsWs(settings);
  if (key !== undefined) return `uWebSockets.js does not support the value of ${section}.${key}`;
  if (limits.connectTimeoutMs > LIMITS.connectTimeoutMs.initial)
    return 'uWebSockets.js does not support a raised limits.connectTimeoutMs, because it ends handshakes after ten seconds';
  return settings.kind === 'wss' && settings.library === 'auto' ? LOSES_LAST_PACKETS : undefined;
}

function keyThatNeedsWs(settings: WebListenerSettings): string | undefined {
  const key = (['backlog', 'proxyProtocol', 'onePacketPerMessage'] as const).find(name => settings[name]);
  if (key !== undefined) return key;
  // uWebSockets.js would take such a segment for a pattern.
  if (/\/[:*]/.test(settings.path)) return 'path';
  if (settings.kind === 'ws') return undefined;
  if (settings.clientCertificate !== 'off') return 'clientCertificate';
  return KEYS_OF_NODE_TLS.find(name => settings[name] !== undefined && settings[name] !== RECORD_BYTES_MAX);
}

export async function tlsFiles(settings: TlsListenerSettings): Promise<TlsFiles> {
  const { name, certFile, keyFile, passphraseFile, caFile, crlFile, pskFile } = settings;
  if ((certFile === undefined || keyFile === undefined) && pskFile === undefined)
    throw new ShoalError(
      'SHOAL_TLS_CERTIFICATE',
      `listeners.${name} is enabled without listeners.${name}.certFile and listeners.${name}.keyFile`,
    );
  const passphrase = passphraseFile === undefined ? undefined : await readPassphrase(passphraseFile);
  return {
    keyFile,
    certificateFile: certFile,
    authorityFile: caFile,
    revocationFile: crlFile,
    passphrase,
    pskFile,
  };
}

async function readPassphrase(file: string): Promise<string> {
  try {
    return (await readSecret(file, PASSPHRASE_BYTES_MAX)).trimEnd();
  } catch (cause) {
    const code = (cause as NodeJS.ErrnoException).code ?? (cause as Error).message;
    throw new ShoalError('SHOAL_TLS_CERTIFICATE', `tls: cannot read the passphrase file ${file} (${code})`, {
      cause,
    });
  }
}
