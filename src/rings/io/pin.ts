import { execFile } from 'node:child_process';
import { readFileSync, readlinkSync } from 'node:fs';

export type PinResult =
  | { readonly kind: 'pinned'; readonly cpu: number; readonly threadId: number }
  | { readonly kind: 'not-pinned'; readonly reason: string };

/** How long `taskset` may take. */
const TIMEOUT_MS = 5000;

/** The calling thread's number, as `top -H` shows it; 0 where the kernel does not tell. */
export function kernelThreadId(): number {
  try {
    // Synchronous, since the link names whichever thread asks; its target is "<pid>/task/<tid>".
    return Number(readlinkSync('/proc/thread-self').split('/').at(-1));
  } catch {
    return 0;
  }
}

/**
 * Binds the calling thread to one CPU (0 is the first), by `taskset` of util-linux; Linux only. Never throws: a
 * thread that is not pinned works as well, only less evenly. Pin only where there are more cores than threads.
 */
export function pinThread(cpu: number): Promise<PinResult> {
  const threadId = kernelThreadId();
  if (threadId === 0) return Promise.resolve({ kind: 'not-pinned', reason: 'no /proc/thread-self' });
  return new Promise(resolve => {
    execFile(
      'taskset',
      ['-pc', String(cpu), String(threadId)],
      { timeout: TIMEOUT_MS },
      (error, _stdout, stderr) => {
        if (error === null) resolve({ kind: 'pinned', cpu, threadId });
        else resolve({ kind: 'not-pinned', reason: stderr.trim() || error.message });
      },
    );
  });
}

/** Lets the calling thread run on all CPUs of the main thread, which is never pinned. A failure leaves it pinned. */
export function unpinThread(): Promise<void> {
  const threadId = kernelThreadId();
  if (threadId === 0) return Promise.resolve();
  const [, cpus = ''] = /^Cpus_allowed_list:\s*(\S+)$/m.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
  return new Promise(resolve => {
    execFile('taskset', ['-pc', cpus, String(threadId)], { timeout: TIMEOUT_MS }, () => resolve());
  });
}
