/**
 * Shares one TCP port or Unix socket between several threads, each with its own descriptor.
 *
 * Threads share a port by accepting on the same socket. If they shared the descriptor too, the first thread to close
 * its listener, or to die, would close it for all, and the others would hold a number that soon means another file.
 * Node has no dup(), but the kernel duplicates a descriptor that is sent over a Unix socket, and Node's handles can
 * send descriptors (that is how `cluster` works). The main thread therefore opens a `SharedPort`, which binds but never
 * listens or accepts. It gives every other thread a duplicate as the `fd` of its `listenTcp` or `listenTls`, and that
 * listener owns and closes the duplicate.
 *
 * The socket listens from the first such listener on, for as long as the `SharedPort` is open. When a thread dies, even
 * the last one, clients wait in the kernel's queue for its replacement instead of being refused.
 *
 * The handle in which a duplicate arrives cannot be closed without closing the duplicate, so it is abandoned. That
 * costs a few hundred bytes for each duplicate.
 *
 * This needs the same internal bindings as `tcp-handle.ts`. `openSharedPort` tries them once per port, and returns
 * undefined if they do not work. node/listener-paths.ts then takes a slower path.
 */
import { closeSync } from 'node:fs';
import { chmod, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { getSystemErrorName } from 'node:util';
import { listenError } from '../../base/listen-error.js';
import { resolveHost } from './listening.js';
import { removeStaleSocket, type SocketFile, socketFileError } from './socket-file.js';
import {
  internalBinding,
  loadTcpBinding,
  type SocketName,
  type TcpHandle,
  type WriteRequest,
} from './tcp/tcp-binding.js';

const PASS_TIMEOUT_MS = 2_000;
/** A container with a read-only root can still write here. */
const SHARED_MEMORY = '/dev/shm';

interface PipeHandle {
  onread: () => void;
  onconnection: (status: number, client: PipeHandle | undefined) => void;
  pendingHandle: TcpHandle | undefined;
  readonly fd: number;
  open(fd: number): number;
  bind(path: string): number;
  listen(backlog: number): number;
  connect(request: object, path: string): number;
  readStart(): number;
  writeUtf8String(request: WriteRequest, text: string, handle: BoundHandle): number;
  close(done?: () => void): void;
  unref(): void;
}

type BoundHandle = TcpHandle | PipeHandle;

interface PipeBinding {
  readonly Pipe: new (kind: number) => PipeHandle;
  readonly PipeConnectWrap: new () => { oncomplete: (status: number) => void };
  readonly constants: { readonly SERVER: number; readonly IPC: number };
}

/**
 * Handles that must never be closed, because another handle owns their descriptor: received duplicates and the pipe's
 * accepted end.
 */
const abandoned: object[] = [];

/** A bound port; see the head of this file. */
export class SharedPort {
  readonly host: string;
  readonly port: number;
  readonly #socket: BoundHandle;
  readonly #passage: DescriptorPassage;
  #last: Promise<unknown> = Promise.resolve();
  #closed = false;

  constructor(host: string, port: number, socket: BoundHandle, passage: DescriptorPassage) {
    this.host = host;
    this.port = port;
    this.#socket = socket;
    this.#passage = passage;
  }

  /** Returns a new descriptor of the port. One listener, in any thread, takes ownership of it. */
  descriptor(): Promise<number> {
    const next = this.#last.then(() => this.#passage.duplicate(this.#socket));
    this.#last = next.catch(() => undefined);
    return next;
  }

  /** Closes this thread's own descriptor. The listeners keep theirs. It is idempotent. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#last;
    this.#passage.close();
    await new Promise<void>(resolve => this.#socket.close(() => resolve()));
  }
}

/**
 * Binds a port for several threads. Returns undefined if this Node's internals do not allow that, and throws
 * SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED. Only the main thread may call it: at a worker's exit Node closes the
 * abandoned handles, whose descriptors may mean other files by then.
 */
export async function openSharedPort(
  what: string,
  host: string,
  port: number,
): Promise<SharedPort | undefined> {
  const tcp = loadTcpBinding();
  const passage = tcp === undefined ? undefined : await openPassage();
  if (tcp === undefined || passage === undefined) return undefined;
  const address = await resolveHost(what, host, port);
  const socket = new tcp.TCP(tcp.kindServer);
  const name: SocketName = {};
  let status = address.includes(':') ? socket.bind6(address, port, 0) : socket.bind(address, port);
  // libuv delays the EADDRINUSE of bind() until this call.
  if (status === 0) status = socket.getsockname(name);
  const bound = name.port ?? 0;
  if (status !== 0 || bound === 0) {
    passage.close();
    socket.close();
    throw listenError(what, host, port, status === 0 ? 'EADDRINUSE' : getSystemErrorName(status));
  }
  try {
    closeSync(await passage.duplicate(socket));
  } catch {
    passage.close();
    socket.close();
    return undefined;
  }
  return new SharedPort(host, bound, socket, passage);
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
  const passage = loadTcpBinding() && (await openPassage());
  if (passage === undefined) return undefined;
  const { Pipe, constants } = internalBinding('pipe_wrap') as unknown as PipeBinding;
  const socket = new Pipe(constants.SERVER);
  const shared = new SharedPort(path, 0, socket, passage);
  const status = socket.bind(path);
  // Nobody can connect before the mode is set, because the socket does not listen yet.
  const error =
    status === 0 ? await chmod(path, mode).catch(({ code }) => String(code)) : getSystemErrorName(status);
  if (error === undefined) return shared;
  await shared.close();
  throw socketFileError(what, path, error);
}

/** A Unix socket from this thread to itself, through which a descriptor comes out duplicated. */
class DescriptorPassage {
  readonly #entry: PipeHandle;
  readonly #exit: PipeHandle;

  constructor(entry: PipeHandle, exit: PipeHandle) {
    this.#entry = entry;
    this.#exit = exit;
  }

  duplicate(handle: BoundHandle): Promise<number> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => reject(new Error('a duplicated descriptor did not arrive in time')),
        PASS_TIMEOUT_MS,
      );
      this.#exit.onread = () => {
        const arrived = this.#exit.pendingHandle;
        if (arrived === undefined) return;
        this.#exit.pendingHandle = undefined;
        arrived.unref();
        abandoned.push(arrived);
        clearTimeout(timer);
        resolve(arrived.fd);
      };
      const request = new (loadTcpBinding()!.WriteWrap)();
      request.oncomplete = () => {};
      const status = this.#entry.writeUtf8String(request, 'd', handle);
      if (status !== 0) {
        clearTimeout(timer);
        reject(new Error(`a descriptor could not be sent (${getSystemErrorName(status)})`));
      }
    });
  }

  close(): void {
    this.#entry.close();
    this.#exit.close();
  }
}

/** Opens the passage, or returns undefined if any step fails on this system. */
async function openPassage(): Promise<DescriptorPassage | undefined> {
  const binding = internalBinding('pipe_wrap') as unknown as PipeBinding | undefined;
  if (typeof binding?.Pipe !== 'function' || typeof binding.PipeConnectWrap !== 'function') return undefined;
  for (const parent of [tmpdir(), SHARED_MEMORY]) {
    const directory = await mkdtemp(join(parent, 'shoalmq-')).catch(() => undefined);
    if (directory === undefined) continue;
    const passage = await connectPassage(binding, join(directory, 'passage')).catch(() => undefined);
    await rm(directory, { recursive: true, force: true }).catch(() => undefined);
    if (passage !== undefined) return passage;
  }
  return undefined;
}

function connectPassage(binding: PipeBinding, path: string): Promise<DescriptorPassage | undefined> {
  const { Pipe, PipeConnectWrap, constants } = binding;
  return new Promise(resolve => {
    const server = new Pipe(constants.SERVER);
    // The entry is the accepting end. The handle from accept() cannot send descriptors, so a second handle is opened on
    // its descriptor. The first is never closed, because that would close whatever file has the number by then.
    const entry = new Pipe(constants.IPC);
    const exit = new Pipe(constants.IPC);
    const finish = (passage: DescriptorPassage | undefined): void => {
      clearTimeout(timer);
      server.close();
      if (passage === undefined) {
        entry.close();
        exit.close();
      }
      resolve(passage);
    };
    const timer = setTimeout(finish, PASS_TIMEOUT_MS, undefined);
    server.onconnection = (status, accepted) => {
      if (status !== 0 || accepted === undefined || entry.open(accepted.fd) !== 0) {
        finish(undefined);
        return;
      }
      accepted.unref();
      abandoned.push(accepted);
      exit.onread = () => {};
      // The passage waits without keeping the thread alive.
      exit.unref();
      entry.unref();
      finish(exit.readStart() === 0 ? new DescriptorPassage(entry, exit) : undefined);
    };
    const request = new PipeConnectWrap();
    request.oncomplete = status => {
      if (status !== 0) finish(undefined);
    };
    if (server.bind(path) !== 0 || server.listen(1) !== 0) finish(undefined);
    else exit.connect(request, path);
  });
}
