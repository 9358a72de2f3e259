import { ShoalError } from '../../base/errors.js';
import { readSecret } from '../../base/io/written-file.js';
import type { Config } from '../../config/config.js';
import {
  isTls,
  type ListenerKind,
  type ListenerSettings,
  listenersOf,
  type TlsListenerSettings,
} from '../../config/listeners.js';
import { memoryBytesOf } from '../../config/memory.js';
import type { Accept, Listener, ListenerOptions } from '../../mqtt/connection/transport.js';
import { listenTcp } from '../../mqtt/io/tcp/tcp.js';
import { listenTls } from '../../mqtt/io/tls/tls.js';
import type { TlsOptions } from '../../mqtt/io/tls/tls-context.js';
import { checkTlsFiles, type TlsFiles } from '../../mqtt/io/tls/tls-files.js';
import { chooseWebSockets, listenWs, type WebSocketChoice } from '../../mqtt/io/ws/ws.js';

/** Opens the socket of one configured listener in an mqtt thread. */

/** The time-out for the PROXY header and the TLS handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000;
/** How long a closing connection may take to send its last bytes. */
const END_TIMEOUT_MS = 5000;
const TCP_KEEP_ALIVE_SECONDS = 60;
const PASSPHRASE_BYTES_MAX = 4096;
/** The number of bytes that may arrive on a paused WebSocket. It covers the data that a client has in flight. */
const WS_HELD_BYTES = 4 * 1024 * 1024;
const WS_HELD_TOTAL_BYTES = 256 * 1024 * 1024;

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
}

/** Checks that the certificates and keys of the TLS listeners are readable and match. Throws SHOAL_TLS_CERTIFICATE. */
export async function checkListenerFiles(config: Config): Promise<void> {
  for (const listener of listenersOf(config).filter(isTls)) await checkTlsFiles(await tlsFiles(listener));
}

/** One WebSocket message may hold several packets, and an oversized packet must get its reason code (0x95). */
export function messageBytesFor({ packetBytesMax, connectBytesMax }: Config['limits']): number {
  return 2 * Math.max(packetBytesMax, connectBytesMax);
}

export async function openListener(
  settings: ListenerSettings,
  { limits, node }: Config,
  { host, port, fd, batchFds, isBound }: SharedListener,
  accept: Accept,
  about: Pick<ListenerOptions, 'slots' | 'onRejected'> & Pick<TlsOptions, 'resumption'>,
): Promise<Listener> {
  const common = {
    host,
    port,
    fd: fd < 0 ? undefined : fd,
    batchFds,
    ...about,
    endTimeoutMs: END_TIMEOUT_MS,
    backlog: settings.backlog,
    proxyProtocol: settings.proxyProtocol,
    handshakeTimeoutMs: HANDSHAKE_TIMEOUT_MS,
    tcpKeepAliveSeconds: TCP_KEEP_ALIVE_SECONDS,
  };
  if (settings.kind === 'unix') return listenTcp({ ...common, tcpKeepAliveSeconds: 0 }, accept, 'net');
  if (settings.kind === 'tcp') return listenTcp(common, accept);
  const requestClientCertificate = clientCertificate(settings);
  if (settings.kind === 'tls')
    return listenTls({ ...common, tls: await tlsFiles(settings), requestClientCertificate }, accept);
  return listenWs(
    {
      ...common,
      path: settings.path,
      messageBytesMax: messageBytesFor(limits),
      heldBytesMax: Math.max(WS_HELD_BYTES, limits.packetBytesMax),
      heldTotalBytesMax: Math.min(WS_HELD_TOTAL_BYTES, memoryBytesOf(node.memoryBytesMax) / 2),
      origins: settings.origins,
      addressHeader: settings.trustForwardedFor ? 'x-forwarded-for' : undefined,
      exclusive: !isBound,
      tls: settings.kind === 'wss' ? await tlsFiles(settings) : undefined,
      requestClientCertificate,
    },
    accept,
    webSocketsOf(settings)!.library,
  );
}

function clientCertificate(settings: ListenerSettings): 'off' | 'optional' | 'required' {
  return isTls(settings) ? settings.clientCertificate : 'off';
}

/** Returns the WebSocket library that serves a listener, or undefined for other kinds. */
export function webSocketsOf(settings: ListenerSettings): WebSocketChoice | undefined {
  if (settings.kind !== 'ws' && settings.kind !== 'wss') return undefined;
  const { name, proxyProtocol, library } = settings;
  if (library === 'ws') return { library, reason: `listeners.${name}.library is ws` };
  const pemFiles = isTls(settings)
    ? [settings.certFile, settings.keyFile].filter(path => path !== undefined)
    : [];
  return chooseWebSockets({ proxyProtocol, requestClientCertificate: clientCertificate(settings), pemFiles });
}

export async function tlsFiles(settings: TlsListenerSettings): Promise<TlsFiles> {
  const { name, certFile, keyFile, passphraseFile, caFile, crlFile } = settings;
  if (certFile === undefined || keyFile === undefined)
    throw new ShoalError(
      'SHOAL_TLS_CERTIFICATE',
      `listeners.${name} is enabled without listeners.${name}.certFile and listeners.${name}.keyFile`,
    );
  const passphrase = passphraseFile === undefined ? undefined : await readPassphrase(passphraseFile);
  return { keyFile, certificateFile: certFile, authorityFile: caFile, revocationFile: crlFile, passphrase };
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
