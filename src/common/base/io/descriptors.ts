/** Keeps a thread from spinning on a port whose connections it cannot accept for lack of file descriptors. */
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import type { Server } from 'node:net';
import { devNull } from 'node:os';
import { duplicate } from './libc.js';

const CHECK_MS = 1_000;

/** With these calls libuv starts and stops to watch the descriptor of a listener. */
export interface WatchedHandle {
  readStart(): number;
  readStop(): number;
}

type ListeningServer = Server & { _handle?: (WatchedHandle & { readonly fd?: number }) | null };

/** Returns whether the process can open `count` more files. */
export function hasFreeDescriptors(count: number): boolean {
  const opened: number[] = [];
  try {
    while (opened.length < count) opened.push(openSync(devNull, 'r'));
    return true;
  } catch (error) {
    return !['EMFILE', 'ENFILE'].includes((error as NodeJS.ErrnoException).code ?? '');
  } finally {
    for (const fd of opened) closeSync(fd);
  }
}

/**
 * Stops accepting until `readStart`. libuv has no call that pauses a listener, but these two have that effect on a handle
 * that was opened from a descriptor. On any other handle they do nothing.
 */
export function pauseAccepting(handle: WatchedHandle): void {
  handle.readStart();
  handle.readStop();
}

/**
 * Makes a server look at its port only once a second while the process has no descriptors. Call it when the server has
 * just begun to listen, because it opens the same socket again from a descriptor. Without `node:ffi` it does nothing.
 */
export async function restWithoutDescriptors(server: ListeningServer, backlog?: number): Promise<void> {
  const fd = typeof server._handle?.readStop === 'function' ? duplicate(server._handle.fd ?? -1) : -1;
  if (fd < 0) return;
  await once(server.close().listen({ fd, backlog, exclusive: true }), 'listening');
  let isPaused = false;
  const timer = setInterval(() => {
    // In the turn before the next pause, libuv closes the waiting connections if it still has its spare descriptor.
    if (isPaused) server._handle?.readStart();
    isPaused = !hasFreeDescriptors(1);
    if (isPaused) setImmediate(() => server._handle && pauseAccepting(server._handle));
  }, CHECK_MS).unref();
  server.once('close', () => clearInterval(timer));
}
