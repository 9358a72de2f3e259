/** Decides whether `tcp-handle.ts` works in this Node, by using it. The probe reuses its buffers, because malloc would keep them. */
import { connect, type OnReadOpts, type Socket } from 'node:net';
import { ReceiveMemory } from '../../receive-memory.js';
import { type Accept, type ConnectionSlots, type Listener, SLOT } from '../../transport.js';
import type { TcpListenOptions } from './tcp.js';
import { loadTcpBinding } from './tcp-binding.js';
import { listenTcpHandle } from './tcp-handle.js';

/** The probe fails after this long without progress. A busy machine must not fail it, because the result is kept. */
const PROBE_TIMEOUT_MS = 10_000;
const ONE_SLOT: ConnectionSlots = { take: () => SLOT.ADMITTED, release: () => {} };
/** More than a loopback socket takes in one write, so that the asynchronous path is exercised too. */
const PROBE_BYTES = 8 * 1024 * 1024;
/** The period of the probe's bytes is prime, so that a lost or swapped chunk shifts it. */
const PATTERN_BYTES = 251;
const READ_BYTES = 64 * 1024;

/**
 * True when a loopback listener on Node's own handle accepts a connection, echoes eight MiB both ways, and
 * closes in order. That takes about 15 ms. Never throws.
 */
export function probeTcpHandle(): Promise<boolean> {
  return probeHandle(
    listenTcpHandle,
    (port, onread) => connect({ port, host: '127.0.0.1', onread }),
    PROBE_BYTES,
  );
}

/** Runs that probe on the listener that `listen` opens, with the client that `dial` connects, and `length` bytes. The client may ignore `onread`. */
export async function probeHandle(
  listen: (options: TcpListenOptions, accept: Accept) => Promise<Listener>,
  dial: (port: number, onread: OnReadOpts) => Socket,
  length: number,
): Promise<boolean> {
  if (loadTcpBinding() === undefined) return false;
  let listener: Listener | undefined;
  try {
    let closedInOrder = false;
    const memory = new ReceiveMemory();
    listener = await listen(
      {
        host: '127.0.0.1',
        port: 0,
        backlog: 1,
        slots: ONE_SLOT,
        endTimeoutMs: PROBE_TIMEOUT_MS,
        handshakeTimeoutMs: () => PROBE_TIMEOUT_MS,
        proxyProtocol: false,
      },
      socket => ({
        memory,
        onData: (bytes, start, end) => {
          const middle = (start + end) >> 1;
          socket.write(bytes.subarray(start, middle));
          if (socket.writev!([bytes.subarray(middle, end - 1), bytes.subarray(end - 1, end)]) > 0) {
            socket.pause();
            memory.keep();
          }
          memory.endTurn();
        },
        onGathering: gatherer => gatherer.deliverGathered(),
        onDrain: () => socket.resume(),
        onClose: cause => {
          closedInOrder = cause === undefined;
        },
      }),
    );
    const { port } = listener;
    const echoed = await echoThrough(onread => dial(port, onread), length);
    await listener.destroy();
    return echoed && closedInOrder;
  } catch {
    await listener?.destroy();
    return false;
  }
}

function echoThrough(dial: (onread: OnReadOpts) => Socket, length: number): Promise<boolean> {
  return new Promise(resolve => {
    let receivedBytes = 0;
    let intact = true;
    const finish = (result: boolean): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(result);
    };
    const timer = setTimeout(finish, PROBE_TIMEOUT_MS, false);
    const receive = (chunk: Buffer): boolean => {
      timer.refresh();
      // A sample of each chunk tells whether bytes were lost or swapped.
      intact &&= chunk[0] === receivedBytes % PATTERN_BYTES;
      receivedBytes += chunk.length;
      intact &&= chunk.at(-1) === (receivedBytes - 1) % PATTERN_BYTES;
      if (receivedBytes === length) socket.end();
      return true;
    };
    const buffer = Buffer.allocUnsafeSlow(READ_BYTES);
    const socket = dial({ buffer, callback: bytes => receive(buffer.subarray(0, bytes)) });
    socket.on('error', () => finish(false));
    socket.on('data', receive);
    socket.on('end', () => finish(intact && receivedBytes === length));
    const period = Uint8Array.from({ length: PATTERN_BYTES }, (_, at) => at);
    socket.write(Buffer.alloc(length, period));
  });
}
