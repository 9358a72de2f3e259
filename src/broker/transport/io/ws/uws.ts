/**
 * Loads uWebSockets.js, and declares the part of it that `ws-native.ts` uses. The library is an optional peer dependency, so
 * the build cannot rely on its own types.
 */
import { createRequire } from 'node:module';

const NAME = 'uWebSockets.js';

/** A CommonJS package that throws during `import` also raises an uncaught error in a worker thread. */
const require = createRequire(import.meta.url);

export interface ListenSocket {
  readonly opaque: 'listen socket';
}

export interface SocketContext {
  readonly opaque: 'socket context';
}

export interface HttpRequest {
  getUrl(): string;
  getHeader(lowerCaseName: string): string;
  forEach(visit: (name: string, value: string) => void): void;
}

export interface HttpResponse {
  writeStatus(status: string): HttpResponse;
  writeHeader(name: string, value: string): HttpResponse;
  end(body: string, closesConnection: boolean): void;
  close(): void;
  onAborted(handler: () => void): void;
  getRemoteAddress(): ArrayBuffer;
  getRemotePort(): number;
  upgrade<Data>(data: Data, key: string, protocol: string, extensions: string, context: SocketContext): void;
}

export interface WebSocket<Data> {
  getUserData(): Data;
  getBufferedAmount(): number;
  send(message: Uint8Array, isBinary: boolean, compresses: boolean): number;
  cork(write: () => void): void;
  ping(message?: Uint8Array): void;
  end(code: number, reason?: string): void;
  close(): void;
}

interface WebSocketBehavior<Data> {
  readonly compression: number;
  readonly maxPayloadLength: number;
  readonly maxBackpressure: number;
  readonly idleTimeout: number;
  readonly sendPingsAutomatically: boolean;
  upgrade(response: HttpResponse, request: HttpRequest, context: SocketContext): void;
  open(ws: WebSocket<Data>): void;
  message(ws: WebSocket<Data>, message: ArrayBuffer, isBinary: boolean): void;
  ping(ws: WebSocket<Data>, message: ArrayBuffer): void;
  pong(ws: WebSocket<Data>, message: ArrayBuffer): void;
  drain(ws: WebSocket<Data>): void;
  close(ws: WebSocket<Data>, code: number, message: ArrayBuffer): void;
}

export interface TemplatedApp {
  listen(host: string, port: number, done: (socket: ListenSocket | false) => void): void;
  filter(handler: (response: HttpResponse, change: number) => void): void;
  ws<Data>(pattern: string, behavior: WebSocketBehavior<Data>): void;
  any(pattern: string, handler: (response: HttpResponse, request: HttpRequest) => void): void;
  close(): void;
}

interface Library {
  readonly DISABLED: number;
  App(): TemplatedApp;
  SSLApp(files: { key_file_name: string; cert_file_name: string; passphrase?: string }): TemplatedApp;
  us_listen_socket_close(socket: ListenSocket): void;
}

export function isUwsInstalled(): boolean {
  try {
    require.resolve(NAME);
    return true;
  } catch {
    return false;
  }
}

/** @throws if the library is not installed, or has no binary for this version of Node.js, this system and its glibc. */
export function loadUws(): Library {
  return require(NAME);
}
