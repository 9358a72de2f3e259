/**
 * Shares one TCP port or Unix socket between several threads, each with its own descriptor.
 *
 * Threads share a port by accepting on the same socket. If they shared the descriptor too, the first thread to close
 * its listener, or to die, would close it for all, and the others would hold a number that soon means another file.
 * The main thread therefore opens a `SharedPort`, which binds but never listens or accepts. It gives every other thread a
 * duplicate as the `fd` of its `listenTcp` or `listenTls`, and that listener owns and closes the duplicate.
 *
 * The socket listens from the first such listener on, for as long as the `SharedPort` is open. When a thread dies, even
 * the last one, clients wait in the kernel's queue for its replacement instead of being refused.
 *
 * This needs `node:ffi`, and the same internal bindings as `tcp-handle.ts`. `openSharedPort` tries them once per port, and
 * returns undefined if they do not work. node/listener-paths.ts then takes a slower path.
 */
import { closeSync } from 'node:fs';
import { chmod } from 'node:fs/promises';
import { getSystemErrorName } from 'node:util';
import { duplicate } from '../../../common/base/io/libc.js';
import { listenError } from '../../../common/base/listen-error.js';
import { resolveHost } from './listening.js';
import { removeStaleSocket, type SocketFile, socketFileError } from './socket-file.js';
import { internalBinding, loadTcpBinding, type SocketName } from './tcp/tcp-binding.js';

interface BoundHandle {
  readonly fd: number;
  close(done?: () => void): void;
}

interface PipeBinding {
  readonly Pipe: new (kind: number) => BoundHandle & { bind(path: string): number };
  readonly constants: { readonly SERVER: number };
}

/** A bound port; see the head of this file. */
export class SharedPort {
  readonly host: string;
  readonly port: number;
  readonly #socket: BoundHandle;
  #closed: Promise<void> | undefined;

  constructor(host: string, port: number, socket: BoundHandle) {
    this.host = host;
    this.port = port;
    this.#socket = socket;
  }

  /** Returns a new descriptor of the port. One listener, in any thread, takes ownership of it. */
  descriptor(): number {
    const fd = this.#closed === undefined ? duplicate(this.#socket.fd) : -1;
    if (fd < 0) throw listenError('a listener', this.host, this.port, this.#closed ? 'EBADF' : 'EMFILE');
    return fd;
  }

  /** Closes this thread's own descriptor. The listeners keep theirs. It is idempotent. */
  close(): Promise<void> {
    return (this.#closed ??= new Promise(resolve => this.#socket.close(() => resolve())));
  }
}

/**
 * Binds a port for several threads. Returns undefined if this Node's internals do not allow that, and throws
 * SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED.
 */
export async function openSharedPort(
  what: string,
  host: string,
  port: number,
): Promise<SharedPort | undefined> {
  const tcp = loadTcpBinding();
  if (tcp === undefined) return undefined;
  const address = await resolveHost(what, host, port);
  const socket = new tcp.TCP(tcp.kindServer);
  const name: SocketName = {};
  let status = address.includes(':') ? socket.bind6(address, port, 0) : socket.bind(address, port);
  // libuv delays the EADDRINUSE of bind() until this call.
  if (status === 0) status = socket.getsockname(name);
  const bound = name.port ?? 0;
  if (status !== 0 || bound === 0) {
    socket.close();
    throw listenError(what, host, port, status === 0 ? 'EADDRINUSE' : getSystemErrorName(status));
  }
  if (canDuplicate(socket)) return new SharedPort(host, bound, socket);
  socket.close();
  return undefined;
}

/**
 * Binds a Unix socket for several threads. Its file is removed when the result is closed. In all else it is like
 * `openSharedPort`.
 */
export async function openSharedSocket(
  what: string,
  { path, mode }: SocketFile,
): Promise<SharedPort | undefined> {
  await removeStaleSocket(what, path);
  const binding = loadTcpBinding() && (internalBinding('pipe_wrap') as unknown as PipeBinding | undefined);
  if (typeof binding?.Pipe !== 'function') return undefined;
  const socket = new binding.Pipe(binding.constants.SERVER);
  const shared = new SharedPort(path, 0, socket);
  const status = socket.bind(path);
  // Nobody can connect before the mode is set, because the socket does not listen yet.
  const error =
    status === 0 ? await chmod(path, mode).catch(({ code }) => String(code)) : getSystemErrorName(status);
  if (error === undefined && canDuplicate(socket)) return shared;
  await shared.close();
  if (error === undefined) return undefined;
  throw socketFileError(what, path, error);
}

function canDuplicate({ fd }: BoundHandle): boolean {
  const trial = duplicate(fd);
  if (trial >= 0) closeSync(trial);
  return trial >= 0;
}
