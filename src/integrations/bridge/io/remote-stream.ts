import { isIP, connect as openTcp, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  type ConnectionOptions,
  checkServerIdentity,
  connect as openTls,
  type PeerCertificate,
} from 'node:tls';
import type { BridgeSettings } from '../../../broker/config/bridges.js';
import { hostOf, textOf } from '../../../common/base/io/remote-host.js';
import type { Stream, StreamHandler } from '../../connector/client.js';
import { Batch } from '../../connector/io/batch.js';
import { certificateRemedy, readSecrets } from '../../connector/io/secrets.js';
import { PACKET_BYTES_MAX } from '../../connector/packets.js';

const PORTS: Readonly<Record<string, number>> = { 'mqtt:': 1883, 'mqtts:': 8883, 'ws:': 80, 'wss:': 443 };
/** A closed stream has this long to flush its output. */
const END_MS_MAX = 1_000;
/** A server may put many packets into one WebSocket message, so a message may exceed the largest packet by this much. */
const WEB_SOCKET_BYTES_EXTRA = 16 * 1024 * 1024;

export interface RemoteOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly url: string;
}

/** A connection to the other broker. The files are read for each connection, so renewed secrets need no reload. */
export class RemoteStream implements Stream {
  private readonly name: string;
  private readonly handler: StreamHandler;
  private readonly batch = new Batch(bytes => this.duplex?.write(bytes, () => this.handler.onDrain()));
  private socket: Socket | undefined;
  /** The socket itself, or the WebSocket on it. */
  private duplex: Duplex | undefined;
  private isEnded = false;

  constructor(options: RemoteOptions, handler: StreamHandler) {
    this.name = options.name;
    this.handler = handler;
    this.open(options).catch(this.onError);
  }

  get pendingBytes(): number {
    return this.batch.bytes + (this.duplex?.writableLength ?? 0);
  }

  write(bytes: Buffer): void {
    this.batch.push(bytes);
  }

  setPaused(isPaused: boolean): void {
    if (isPaused) this.duplex?.pause();
    else this.duplex?.resume();
  }

  end(): void {
    const { socket, duplex } = this;
    this.isEnded = true;
    if (socket === undefined || socket.connecting || socket.destroyed) return void socket?.destroy();
    this.batch.flush();
    duplex?.resume().end();
    const timer = setTimeout(() => socket.destroy(), END_MS_MAX);
    socket.once('close', () => clearTimeout(timer));
  }

  private async open({ name, settings, url: text }: RemoteOptions): Promise<void> {
    const url = new URL(text);
    const { password, tls } = await readSecrets(name, settings);
    const ws = url.protocol.startsWith('ws') ? await import('ws') : undefined;
    if (this.isEnded) return;
    const socket = openSocket(url, settings, tls).setNoDelay().on('error', this.onError);
    const onOpen = () => this.handler.onOpen(password);
    this.socket = this.duplex = socket;
    if (ws === undefined) socket.once(url.protocol === 'mqtts:' ? 'secureConnect' : 'connect', onOpen);
    else {
      const webSocket = new ws.WebSocket(url, 'mqtt', {
        createConnection: () => socket,
        perMessageDeflate: false,
        // A lower limit would end the connection at a message that the bridge could otherwise skip.
        maxPayload: PACKET_BYTES_MAX + WEB_SOCKET_BYTES_EXTRA,
      });
      this.duplex = ws.createWebSocketStream(webSocket.once('open', onOpen)).on('error', this.onError);
    }
    const onClose = () => this.handler.onClose('the other broker closed the connection');
    this.duplex.on('data', bytes => this.handler.onData(bytes));
    this.duplex.on('end', onClose).on('close', onClose);
  }

  private readonly onError = (error: unknown): void =>
    this.handler.onClose(textOf(error), certificateRemedy(error, this.name));
}

function openSocket(url: URL, { serverName, alpn }: BridgeSettings, tls: ConnectionOptions): Socket {
  const host = hostOf(url);
  const port = Number(url.port || PORTS[url.protocol]);
  if (url.protocol === 'mqtt:' || url.protocol === 'ws:') return openTcp({ host, port });
  const name = serverName ?? host;
  return openTls({
    ...tls,
    host,
    port,
    // An address must not be sent as a server name (RFC 6066, section 3).
    ...(isIP(name) === 0 && { servername: name }),
    ...(alpn !== undefined && { ALPNProtocols: [alpn] }),
    checkServerIdentity: (_, certificate) => checkName(name, certificate),
  });
}

/** A certificate without alternative names may have an address as its common name, as mosquitto allows. */
function checkName(name: string, certificate: PeerCertificate): Error | undefined {
  if (certificate.subjectaltname === undefined && certificate.subject?.CN === name) return undefined;
  return checkServerIdentity(name, certificate);
}
