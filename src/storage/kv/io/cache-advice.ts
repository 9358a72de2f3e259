import type { Log } from '../../../common/base/env.js';
import { adviseRandom } from '../../../common/base/io/libc.js';

let failureLog: Log | undefined;

/** Names the log that is told, once in each thread, if the advice fails. */
export function logAdviceFailureTo(log: Log): void {
  failureLog = log;
}

/** Keeps the kernel from enlarging the reads through a descriptor. Only Linux has that advice. */
export function adviseRandomReads(fd: number): void {
  if (process.platform !== 'linux' || adviseRandom(fd)) return;
  failureLog?.warn(
    {},
    'the store cannot limit the read-ahead of the kernel, so uncached data is read more slowly; allow FFI in Node.js',
  );
  failureLog = undefined;
}
