import type { Log } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { readWritten } from '../../base/io/written-file.js';
import type { Config } from '../../config/config.js';
import { LISTENER_KINDS, type ListenerKind } from '../../config/security.js';
import type {
  Accept,
  ConnectionSlots,
  Listener,
  ListenerOptions,
  OnRejected,
} from '../../mqtt/connection/transport.js';
import { listenTcp } from '../../mqtt/io/tcp.js';
import { listenTls } from '../../mqtt/io/tls.js';
import { checkTlsFiles, type TlsFiles } from '../../mqtt/io/tls-files.js';
import { chooseWebSockets, listenWs, type WebSocketChoice } from '../../mqtt/io/ws.js';
import type { OpenListener } from './mqtt-worker.js';
import { TlsRenewal } from './tls-renewal.js';

/** The time-out for the PROXY header and the TLS handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000;
/** How long a closing connection may take to send its last bytes. */
const END_TIMEOUT_MS = 5000;
const TCP_KEEP_ALIVE_SECONDS = 60;
const PASSPHRASE_BYTES_MAX = 4096;
/** The number of bytes that may arrive on a paused WebSocket. It covers the data that a client has in flight. */
const WS_HELD_BYTES = 4 * 1024 * 1024;
const WS_HELD_TOTAL_BYTES = 256 * 1024 * 1024;

/**
 * Opens the configured listeners in this thread. A listener in `opened` reuses that descriptor or port, and the others
 * bind their own. If one fails, the listeners opened so far are closed and the error is rethrown.
 */
export async function openListeners(
  config: Config,
  accept: Accept,
  slots: ConnectionSlots,
  opened: readonly OpenListener[],
  onRejected: OnRejected,
): Promise<Listener[]> {
  const listeners: Listener[] = [];
  try {
    for (const kind of LISTENER_KINDS) {
      if (!config.listeners[kind].enabled) continue;
      const shared = opened.find(other => other.kind === kind);
      listeners.push(await open(config, kind, accept, { slots, onRejected }, shared));
    }
  } catch (error) {
    await Promise.all(listeners.map(listener => listener.destroy()));
    throw error;
  }
  return listeners;
}

/** Checks that the certificates and keys of the TLS listeners are readable and match. Throws SHOAL_TLS_CERTIFICATE. */
export async function checkListenerFiles(config: Config): Promise<void> {
  for (const kind of ['tls', 'wss'] as const)
    if (config.listeners[kind].enabled) await checkTlsFiles(await tlsFiles(config, kind));
}

async function open(
  config: Config,
  kind: ListenerKind,
  accept: Accept,
  about: Pick<ListenerOptions, 'slots' | 'onRejected'>,
  shared: OpenListener | undefined,
): Promise<Listener> {
  const { limits } = config;
  const settings = config.listeners[kind];
  const common = {
    host: settings.host,
    port: shared?.port ?? settings.port,
    fd: shared === undefined || shared.fd < 0 ? undefined : shared.fd,
    ...about,
    endTimeoutMs: END_TIMEOUT_MS,
    backlog: settings.backlog,
    proxyProtocol: settings.proxyProtocol,
    handshakeTimeoutMs: HANDSHAKE_TIMEOUT_MS,
    tcpKeepAliveSeconds: TCP_KEEP_ALIVE_SECONDS,
  };
  if (kind === 'ws' || kind === 'wss') {
    const web = config.listeners[kind];
    return listenWs(
      {
        ...common,
        path: web.path,
        // One WebSocket message may hold several packets, and an oversized packet must get its reason code (0x95).
        messageBytesMax: 2 * Math.max(limits.packetBytesMax, limits.connectBytesMax),
        heldBytesMax: Math.max(WS_HELD_BYTES, limits.packetBytesMax),
        heldTotalBytesMax: WS_HELD_TOTAL_BYTES,
        origins: web.origins,
        addressHeader: web.trustForwardedFor ? 'x-forwarded-for' : undefined,
        exclusive: shared === undefined,
        tls: kind === 'wss' ? await tlsFiles(config, kind) : undefined,
        requestClientCertificate: clientCertificate(config, kind),
      },
      accept,
      webSocketsOf(config, kind)!.library,
    );
  }
  if (kind === 'tcp') return listenTcp(common, accept);
  const requestClientCertificate = clientCertificate(config, kind);
  return listenTls({ ...common, tls: await tlsFiles(config, kind), requestClientCertificate }, accept);
}

function clientCertificate(config: Config, kind: ListenerKind): 'off' | 'optional' | 'required' {
  return kind === 'tls' || kind === 'wss' ? config.listeners[kind].clientCertificate : 'off';
}

/** Returns the WebSocket library that serves a listener, or undefined for TCP and TLS listeners. */
export function webSocketsOf(config: Config, kind: ListenerKind): WebSocketChoice | undefined {
  if (kind !== 'ws' && kind !== 'wss') return undefined;
  const { proxyProtocol, library } = config.listeners[kind];
  if (library === 'ws') return { library, reason: `listeners.${kind}.library is ws` };
  const { certFile, keyFile } = config.listeners.wss;
  const pemFiles = kind === 'ws' ? [] : [certFile, keyFile].filter(path => path !== undefined);
  const requestClientCertificate = clientCertificate(config, kind);
  return chooseWebSockets({ proxyProtocol, requestClientCertificate, pemFiles });
}

async function tlsFiles(config: Config, kind: 'tls' | 'wss'): Promise<TlsFiles> {
  const { certFile, keyFile, passphraseFile, caFile } = config.listeners[kind];
  if (certFile === undefined || keyFile === undefined)
    throw new ShoalError(
      'SHOAL_TLS_CERTIFICATE',
      `listeners.${kind} is enabled without listeners.${kind}.certFile and listeners.${kind}.keyFile`,
    );
  const passphrase = passphraseFile === undefined ? undefined : await readPassphrase(passphraseFile);
  return { keyFile, certificateFile: certFile, authorityFile: caFile, passphrase };
}

/** Reloads the certificates of the TLS listeners whenever their files change. */
export function renewCertificates(config: Config, listeners: readonly Listener[], log: Log): TlsRenewal[] {
  return listeners.flatMap(listener => {
    const kind = listener.transport;
    if (kind !== 'tls' && kind !== 'wss') return [];
    const { certFile, keyFile, caFile, passphraseFile } = config.listeners[kind];
    const paths = [certFile, keyFile, caFile, passphraseFile].filter(path => path !== undefined);
    return [new TlsRenewal(listener, () => tlsFiles(config, kind), paths, log)];
  });
}

async function readPassphrase(file: string): Promise<string> {
  try {
    return (await readWritten(file, PASSPHRASE_BYTES_MAX)).trimEnd();
  } catch (cause) {
    const code = (cause as NodeJS.ErrnoException).code ?? 'unreadable';
    throw new ShoalError('SHOAL_TLS_CERTIFICATE', `tls: cannot read the passphrase file ${file} (${code})`, {
      cause,
    });
  }
}
