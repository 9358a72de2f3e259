/**
 * All calls of `node:ffi`. That module is experimental, the permissions of the process may forbid it, and the calls are
 * those of Linux. Each function therefore has a fallback, which costs only speed or memory.
 */
import { withoutWarnings } from './without-warnings.js';

/** The request for the bytes that a TCP socket has not sent, or that its peer has not acknowledged. */
const SIOCOUTQ = 0x5411n;

const SIGNATURES = {
  malloc_trim: { arguments: ['u64'], return: 'i32' },
  ioctl: { arguments: ['i32', 'u64', 'pointer'], return: 'i32' },
} as const;

type Call = (...parameters: unknown[]) => number;

function load(name: keyof typeof SIGNATURES): Call {
  if (process.platform !== 'linux') return fail;
  try {
    const ffi = withoutWarnings(() => process.getBuiltinModule('node:ffi'));
    return ffi.dlopen(null, { [name]: SIGNATURES[name] }).functions[name] as unknown as Call;
  } catch {
    return fail;
  }
}

const fail = (): number => -1;

let trim: Call | undefined;
let ioctl: Call | undefined;
const count = Buffer.alloc(4);

/** Returns to the system the free pages that glibc's malloc keeps for any thread. It does nothing with another C library. */
export function trimMalloc(): void {
  (trim ??= load('malloc_trim'))(0n);
}

/** Returns the output of a socket that the kernel has taken and the peer has not acknowledged, or 0 if that is unknown. */
export function sendQueueBytes(fd: number): number {
  return (ioctl ??= load('ioctl'))(fd, SIOCOUTQ, count) === 0 ? count.readInt32LE() : 0;
}
