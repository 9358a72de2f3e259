/**
 * The transports accept clients and carry their bytes. They know nothing of sessions, tenants or the content of packets.
 * This file is the interface between a connection and its socket. TCP, TLS, WS and WSS implement it under `io/`, and one
 * contract suite (`test/unit/broker/transport/transport.contract.ts`) tests them all against these rules.
 *
 * Everything on the data path is a plain synchronous call, without events, promises or closures per packet. An accepted
 * connection is one `ClientSocket`, the acceptor returns one `SocketHandler` for it, and each calls the other's methods.
 *
 * - **Ownership of bytes.** Bytes given to `onData` belong to the receiver: the transport has copied them into the
 *   receiver's memory, or will never write into that buffer again. The buffer may hold other bytes as well. Bytes given
 *   to `write` must not change until they are written; one buffer may be shared between any number of sockets.
 * - **Re-entrancy.** `write`, `pause`, `resume`, `end`, `destroy` and `reset` may be called from within any of the handler's
 *   methods. `onData`, `onDrain` and `onClose` are never called from within those six or from within the acceptor:
 *   they come in a later microtask or event of the loop. Only `end(true)` may call `onClose` at once.
 * - **Closing.** `onClose` is called exactly once for each accepted socket, whichever side closed and for whatever
 *   reason. Afterwards nothing more is called, and every method of the socket does nothing.
 * - **Half-close.** A client that shuts down its sending side is treated as gone: pending output is still flushed
 *   (within the time limit of `end`), and then the socket is closed. MQTT has no half-open state.
 * - **Bounds.** A socket never drops bytes and does not limit `pendingBytes`; the caller stops writing above its own
 *   limit. An ended or half-closed socket is closed after `endTimeoutMs`, even if output is pending.
 */
import type { ConnectBudget } from './connect-budget.js';
import type { TlsFiles } from './io/tls/tls-files.js';
import type { TlsSlices } from './io/tls/tls-slices.js';
import type { ReceiveMemory } from './receive-memory.js';

/** The transport of a connection. It is also the `transport` label of metrics. */
export type TransportName = 'tcp' | 'tls' | 'ws' | 'wss';

/** The fields of a client's TLS certificate, which was verified against the listener's authorities. */
export interface ClientCertificate {
  /** Subject common name; empty when the certificate has none. */
  readonly commonName: string;
  /** SHA-256 over the DER form, as upper-case hex pairs with colons. */
  readonly fingerprint256: string;
  /** Serial number in hex, as issued. */
  readonly serialNumber: string;
}

/** Returns the stand-in for a certificate whose name a pre-shared key has proved, or a trusted proxy has verified. */
export function certificateNaming(commonName: string): ClientCertificate {
  return { commonName, fingerprint256: '', serialNumber: '' };
}

export const SLICE_BYTES_MIN = 1000;

/** The bytes that the kernel keeps for a socket: output that the client has not acknowledged, and unread input. */
export interface SocketQueues {
  readonly sendBytes: number;
  readonly receiveBytes: number;
}

/** The queues of the kernel's TCP sockets at one moment. */
export interface SocketTable {
  /** Returns undefined if both queues are empty. */
  find(localPort: number, address: string, port: number): SocketQueues | undefined;
}

/** The socket of one accepted connection. */
export interface ClientSocket {
  readonly transport: TransportName;
  /** The client's address, from the PROXY header if there is one. An IPv4-mapped IPv6 address is shown as IPv4. */
  readonly remoteAddress: string;
  /** The client's port, or 0 if it is unknown, as behind a proxy that names only the address. */
  readonly remotePort: number;
  /** Present if the listener asked for a client certificate and a valid one came, or as {@link certificateNaming} says. */
  readonly certificate: ClientCertificate | undefined;
  /** False for a connection above the limit ({@link SLOT}.REFUSAL), whose CONNECT must be refused. */
  readonly admitted: boolean;
  /**
   * A number that grows when bytes arrive. It is set if the transport holds input back until a TLS record is
   * complete. uWebSockets.js holds input back too, but does not tell.
   */
  readonly arrivedBytes?: number | undefined;
  /** The most input that the transport can hold without telling, which is an unfinished message in uWebSockets.js. */
  readonly hiddenBytesMax?: number;
  /**
   * Makes the transport check, after each `seconds` of silence, that the client is still there, and close if it is not.
   * It is called several times in each such period while a client that is to be probed has been silent for that long.
   */
  probe?(seconds: number): void;
  /** Bytes accepted by `write` that the kernel has not taken yet. */
  readonly pendingBytes: number;
  /**
   * Writes bytes in order, and returns `pendingBytes` afterwards. A result of 0 means that the kernel has everything
   * and the memory may be reused. `node:tls` completes a write in the loop's next turn, so it never returns 0, and
   * `onDrain` follows.
   */
  write(bytes: Buffer): number;
  /** Writes several buffers like one, without copying them. It is used only without `sliceBytes`. */
  writev?(parts: Buffer[]): number;
  /**
   * Set if the transport copies what it is given. The caller should then write at most this many bytes at a time, which
   * is at least {@link SLICE_BYTES_MIN}, and nothing while bytes are pending. The value may change between writes.
   */
  readonly sliceBytes?: number | undefined;
  /** Decides `sliceBytes` on TLS. Only a WebSocket over this socket uses it. */
  readonly slices?: TlsSlices | undefined;
  /**
   * Stops delivering input until `resume`. TCP and TLS leave further input in the kernel, which slows the client down.
   * With uWebSockets.js that is impossible: input is buffered up to a limit, beyond which the client is disconnected
   * (`io/ws/ws.ts`).
   */
  pause(): void;
  resume(): void;
  /** True if the input that a paused socket has buffered fills half of its usual limit. */
  readonly isNearlyFull?: boolean;
  /** True if the client has closed, and the buffered input is lost unless it is read within `endTimeoutMs`. */
  readonly holdsClose?: boolean;
  /**
   * Flushes pending output and closes, or destroys the socket after the listener's `endTimeoutMs`. With `hasLeft`, the
   * client will send nothing more, so its FIN is not awaited.
   */
  end(hasLeft?: boolean): void;
  /** Closes at once; pending bytes are dropped. */
  destroy(): void;
  /**
   * Destroys the socket together with the output that the kernel has taken, which it would otherwise keep for minutes.
   * uWebSockets.js cannot do that.
   */
  reset?(): void;
  /**
   * Returns the output beyond `pendingBytes` that has not reached the client, as far as that is known: what the kernel has
   * not sent or has no acknowledgement for. It costs a system call.
   */
  undeliveredBytes?(): number;
  /** Lets `undeliveredBytes` include what proxies hold, by asking the client. Only WebSockets can do that. */
  followDelivery?(): void;
  /** Returns the queues of this socket's socket, or undefined if they are empty. */
  queuesIn?(sockets: SocketTable): SocketQueues | undefined;
}

/** The reason why a socket has closed, for logs and counters. In `onClose`, undefined means an orderly close by either side. */
export type CloseCause =
  /** The socket failed: ECONNRESET, EPIPE, ETIMEDOUT … in `code`. */
  | { readonly kind: 'error'; readonly code: string }
  /** The client broke the framing below MQTT (a WebSocket text frame, an oversized frame); the reason in words. */
  | { readonly kind: 'protocol'; readonly reason: string }
  /** The client kept sending far beyond `pause`, or `end` could not flush in time. */
  | { readonly kind: 'limit'; readonly reason: string };

/** A transport that gathers the input of a turn and hands it over when the turn ends. */
export interface Gatherer {
  deliverGathered(): void;
}

/** Receives the events of one socket. The acceptor returns one for each socket. */
export interface SocketHandler {
  /** The memory into which the transport copies input if it cannot give its own buffer away. */
  readonly memory: ReceiveMemory;
  /**
   * Receives the non-empty range [start, end) of `bytes`, in the order sent. The bytes now belong to the handler.
   * `mayEndTurn` says that the event loop has called the transport for these bytes, so that no other work of the shard
   * is in progress, and that the transport has no further use for the handler's memory.
   */
  onData(bytes: Buffer, start: number, end: number, mayEndTurn?: boolean): void;
  /** Announces gathered input. The handler must call `gatherer.deliverGathered` once before the turn ends. */
  onGathering(gatherer: Gatherer): void;
  /** Called once each time `pendingBytes` falls to 0 after a `write` had returned more. */
  onDrain(): void;
  /** True while the handler has output for further writes, so that the last write may have ended within a packet. */
  readonly hasUnwrittenOutput?: boolean;
  /** The input that the client may send without waiting. A socket that cannot stop reading holds it while there is memory. */
  readonly burstBytesMax?: number;
  /**
   * Called where `onData` could be, if a paused socket has buffered as much as it usually may. The handler may `resume` it
   * within this call.
   */
  onInputFull?(): void;
  /** Called where `onData` could be, if a paused socket has buffered more input, and now holds `bytes`. */
  onHeld?(bytes: number): void;
  /** Called exactly once, as the last call, when the socket is closed. */
  onClose(cause: CloseCause | undefined): void;
}

/** Called for each connection that is ready for MQTT bytes (after TLS and WebSocket handshakes). */
export type Accept = (socket: ClientSocket) => SocketHandler;

/** Accepts connections in the thread that opened it. */
export interface Listener {
  readonly transport: TransportName;
  readonly host: string;
  /** The port really bound, also when 0 was asked for. */
  readonly port: number;
  /** Connections open now, handshakes in progress included. */
  readonly connections: number;
  readonly counters: ListenerCounters;
  /**
   * Uses these certificate files for new TLS and WSS connections; open connections are unaffected. If it throws
   * SHOAL_TLS_CERTIFICATE, the listener keeps its previous certificate.
   */
  renewTls?(files: TlsFiles): Promise<void>;
  /**
   * Returns whether the present files revoke the `certificate` of one of this listener's sockets: a list names it or one
   * of its authorities, or its pre-shared key was removed or replaced.
   */
  isRevoked?(certificate: ClientCertificate): boolean;
  /**
   * Stops accepting for a moment, because the process has no file descriptors. Neither libuv nor uWebSockets.js reports
   * that, and both may then try again in every turn.
   */
  suspend(): void;
  /** Stops accepting; connections already accepted live on. Idempotent. */
  close(): Promise<void>;
  /** `close`, then destroys every connection; resolves when all their `onClose` were called. Idempotent. */
  destroy(): Promise<void>;
}

/** Running totals since the listener opened; read by metrics, never reset. */
export interface ListenerCounters {
  accepted: number;
  /** Connections that were closed on acceptance, without being read, because no slot was free. */
  refusedAtLimit: number;
  /** Connections that failed in the TLS or WebSocket handshake or the PROXY header, or timed out there. */
  handshakeFailed: number;
  /**
   * Failures of accept() that the underlying library reports. "Too many open files" is not reported (`Listener.suspend`),
   * so the connection slots must run out before the descriptors do.
   */
  acceptErrors: number;
}

/** The kinds of slot that a new connection can get from {@link ConnectionSlots}. */
export const SLOT = {
  /** No slot is free, so the connection is closed at once. */
  NONE: 0,
  ADMITTED: 1,
  /** The connection is above the limit. Its CONNECT is read and refused. */
  REFUSAL: 2,
} as const;

export type Slot = (typeof SLOT)[keyof typeof SLOT];

/**
 * Limits the number of connections. Every transport takes a slot for an accepted socket before it allocates anything
 * for it.
 */
export interface ConnectionSlots {
  /** True if this thread has clearly more of the listener's connections than the average thread. */
  readonly isAboveShare?: boolean;
  /** True while so many CONNECTs wait in this thread that further connections should stay in the kernel. */
  readonly isBusy?: boolean;
  /** True while the node cannot afford a TLS handshake, even for a connection that has a slot. */
  readonly isExhausted?: boolean;
  /**
   * Returns whether the other threads can accept the listener's connections without this one. `utilization` is the
   * fraction of the `elapsedMs` since the last call in which this thread was busy.
   */
  isSpare?(utilization: number, elapsedMs: number): boolean;
  take(): Slot;
  /** Releases the slot of a closed socket. It is called once for each `take` that did not return NONE. */
  release(slot: Slot): void;
}

/** Settings that every listener has. */
export interface ListenerOptions {
  readonly host: string;
  /** 0 asks the kernel for a free one. */
  readonly port: number;
  readonly slots: ConnectionSlots;
  /** Bounds the input that is held during handshakes. */
  readonly budget?: ConnectBudget;
  /** Longest queue of connections waiting in the kernel for accept(); the kernel caps it at somaxconn. */
  readonly backlog: number;
  /** How long `end` may take to flush. */
  readonly endTimeoutMs: number;
  /** Called with the reason for each connection that is rejected before it becomes a `ClientSocket`. */
  readonly onRejected?: OnRejected | undefined;
}

/** In the reason for a rejection, this text comes before the name of the client's certificate, if that is known. */
export const NAMES_CERTIFICATE = '; it is ';

export type OnRejected = (
  remoteAddress: string | undefined,
  remotePort: number | undefined,
  reason: string,
) => void;
