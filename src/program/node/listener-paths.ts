/**
 * Chooses how the mqtt threads serve a listener. The fast paths use Node's internal bindings, so each has a slower one
 * with public interfaces alone, and none of them can prevent the start.
 *
 * | fast path | slower path |
 * | --- | --- |
 * | connections on Node's handles (transport/io/tcp/tcp.ts, transport/io/tls/tls.ts) | `node:net` and `node:tls` |
 * | one socket, of which each thread has a descriptor (transport/io/shared-port.ts) | a socket for each thread, with SO_REUSEPORT; without that, one thread serves all clients |
 *
 * The main thread runs the probes of the handles, once for the process. In each mqtt thread they would leave 22 MiB of
 * freed buffers that malloc never returns.
 */
import { isMainThread } from 'node:worker_threads';
import { isTls, type ListenerSettings } from '../../broker/config/listeners.js';
import { isPortInUse, resolveHost } from '../../broker/transport/io/listening.js';
import { openSharedPort, openSharedSocket, type SharedPort } from '../../broker/transport/io/shared-port.js';
import type { TcpImplementation } from '../../broker/transport/io/tcp/tcp.js';
import { checkTlsFiles } from '../../broker/transport/io/tls/tls-files.js';
import type { Log } from '../../common/base/env.js';
import { listenError } from '../../common/base/listen-error.js';
import { socketFileOf, tlsFiles } from './threads/listeners.js';

export interface ListenerPath {
  /** Undefined where the threads bind the port or the file themselves. */
  readonly socket: SharedPort | undefined;
  readonly implementation: TcpImplementation;
  readonly reusePort: boolean;
  /** True if only the first mqtt thread listens. */
  readonly isOnOneThread: boolean;
}

/** The path of uWebSockets.js, which needs no internal binding, and shares a port by itself. */
export const OWN_PATH: ListenerPath = {
  socket: undefined,
  implementation: 'net',
  reusePort: false,
  isOnOneThread: false,
};

const HAS_REUSE_PORT = process.platform === 'linux';

let tcpProbe: Promise<boolean> | undefined;
let tlsProbe: Promise<boolean> | undefined;

/** Binds a listener's socket if the threads can share it, and logs each slower path. Throws as `openSharedPort` does. */
export async function choosePath(
  settings: ListenerSettings,
  { internalBindings, threads }: { readonly internalBindings: boolean; readonly threads: number },
  log: Log,
): Promise<ListenerPath> {
  const fields = { listener: settings.name };
  const logSlower = (what: string, reason: string) =>
    internalBindings
      ? log.warn(fields, `${what}: ${reason}`)
      : log.info(fields, `${what}: node.internalBindings is false`);
  const hasHandles = isTls(settings) ? settings.pskFile === undefined : settings.kind !== 'unix';
  const handlesWork = hasHandles && internalBindings && (await probe(settings));
  // A worker that embeds the broker may be terminated before a listener owns a duplicate, which would keep the port bound.
  const socket = internalBindings && isMainThread ? await openSocket(settings) : undefined;
  const isUnshared = socket === undefined && threads > 1;
  const reusePort = isUnshared && HAS_REUSE_PORT && settings.kind !== 'unix';
  if (reusePort) await assertFree(settings);
  const unshared = 'no descriptor can be passed between threads, which needs FFI in Node.js';
  if (hasHandles && (!handlesWork || reusePort))
    logSlower(
      'connections take the slower path through node:net',
      handlesWork ? unshared : 'the handles of this Node.js do not work',
    );
  if (reusePort) logSlower('each mqtt thread has its own socket, and accepts more slowly', unshared);
  else if (isUnshared) logSlower('one mqtt thread serves all clients of the listener', unshared);
  const implementation = handlesWork && !reusePort ? 'handle' : 'net';
  return { socket, implementation, reusePort, isOnOneThread: isUnshared && !reusePort };
}

async function probe(settings: ListenerSettings): Promise<boolean> {
  if (!isTls(settings))
    return (tcpProbe ??= import('../../broker/transport/io/tcp/tcp-probe.js').then(({ probeTcpHandle }) =>
      probeTcpHandle(),
    ));
  const files = await tlsFiles(settings);
  // A bad certificate must not count as a failed probe.
  await checkTlsFiles(files);
  return (tlsProbe ??= import('../../broker/transport/io/tls/tls-probe.js').then(({ probeTlsHandle }) =>
    probeTlsHandle(files),
  ));
}

function openSocket(settings: ListenerSettings): Promise<SharedPort | undefined> {
  return settings.kind === 'unix'
    ? openSharedSocket(settings.name, socketFileOf(settings))
    : openSharedPort(settings.name, settings.host, settings.port);
}

/** With SO_REUSEPORT the kernel would let this node share the port with another one of the same user. */
async function assertFree({ name, host, port }: { name: string; host: string; port: number }): Promise<void> {
  if (port !== 0 && (await isPortInUse(await resolveHost(name, host, port), port)))
    throw listenError(name, host, port, 'EADDRINUSE');
}
