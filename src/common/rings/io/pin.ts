import { readlinkSync } from 'node:fs';
import { setAffinity } from '../../base/io/libc.js';

export type PinResult =
  | { readonly kind: 'pinned'; readonly cpu: number; readonly threadId: number }
  | { readonly kind: 'not-pinned'; readonly reason: string };

/** The calling thread's number, as `top -H` shows it; 0 where the kernel does not tell. */
export function kernelThreadId(): number {
  try {
    // Synchronous, since the link names whichever thread asks; its target is "<pid>/task/<tid>".
    return Number(readlinkSync('/proc/thread-self').split('/').at(-1));
  } catch {
    return 0;
  }
}

/** Binds the calling thread to one CPU (0 is the first). A thread that is not pinned works as well, only less evenly. */
export function pinThread(cpu: number): PinResult {
  if (setAffinity(cpu)) return { kind: 'pinned', cpu, threadId: kernelThreadId() };
  return {
    kind: 'not-pinned',
    reason: `pinning needs Linux, FFI in Node.js, and the right to use CPU ${cpu}`,
  };
}

/** Lets the calling thread run on all CPUs of the main thread, which is never pinned. A failure leaves it pinned. */
export function unpinThread(): void {
  setAffinity('main');
}
