/**
 * All calls of `node:ffi`. That module is experimental, the permissions of the process may forbid it, and most calls
 * are those of Linux. Each function therefore has a fallback, which costs only speed or memory.
 */
import { withoutWarnings } from './without-warnings.js';

/** The request for the bytes that a TCP socket has not sent, or that its peer has not acknowledged. */
const SIOCOUTQ = 0x5411n;
/** The request for the bytes that a TCP socket has received, and that nobody has read. */
const SIOCINQ = 0x541bn;
const [IPPROTO_TCP, TCP_INFO] = [6, 11];
/** The offset of `tcpi_bytes_received` in `struct tcp_info`. */
const BYTES_RECEIVED_AT = 128;
const AF_INET = 2;
/** The request that keeps a descriptor from child processes. */
const FIOCLEX = 0x5451n;
const POSIX_FADV_RANDOM = 1;
/** A mask of this size has room for 8,192 CPUs, the most that Linux supports. */
const CPU_MASK_BYTES = 1024;

const SIGNATURES = {
  dup: { arguments: ['i32'], return: 'i32' },
  posix_fadvise: { arguments: ['i32', 'i64', 'i64', 'i32'], return: 'i32' },
  sched_getaffinity: { arguments: ['i32', 'u64', 'pointer'], return: 'i32' },
  sched_setaffinity: { arguments: ['i32', 'u64', 'pointer'], return: 'i32' },
  malloc_trim: { arguments: ['u64'], return: 'i32' },
  ioctl: { arguments: ['i32', 'u64', 'pointer'], return: 'i32' },
  getsockopt: { arguments: ['i32', 'i32', 'i32', 'pointer', 'pointer'], return: 'i32' },
  getsockname: { arguments: ['i32', 'pointer', 'pointer'], return: 'i32' },
  getpeername: { arguments: ['i32', 'pointer', 'pointer'], return: 'i32' },
} as const;

type Call = (...parameters: unknown[]) => number;

function load(name: keyof typeof SIGNATURES): Call {
  if (process.platform !== 'linux' && name !== 'dup') return fail;
  try {
    const ffi = withoutWarnings(() => process.getBuiltinModule('node:ffi'));
    return ffi.dlopen(null, { [name]: SIGNATURES[name] }).functions[name] as unknown as Call;
  } catch {
    return fail;
  }
}

const fail = (): number => -1;

let trim: Call | undefined;
let dup: Call | undefined;
let advise: Call | undefined;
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

export interface TcpInput {
  readonly localPort: number;
  /** The 4 or 16 bytes of the peer's address. They are valid until the next socket is read. */
  readonly address: Uint8Array;
  readonly port: number;
  /** All that the process has read from the socket. */
  readonly readBytes: number;
}

/** Describes those descriptors that are TCP connections. */
export function* tcpInputs(descriptors: Iterable<number>): Generator<TcpInput> {
  const [option, localName, peerName] = [load('getsockopt'), load('getsockname'), load('getpeername')];
  const result = Buffer.alloc(BYTES_RECEIVED_AT + 8);
  const size = () => Uint32Array.of(result.length);
  for (const fd of descriptors) {
    // Bytes that arrive between these two calls count as read.
    if ((ioctl ??= load('ioctl'))(fd, SIOCINQ, count) !== 0) continue;
    if (option(fd, IPPROTO_TCP, TCP_INFO, result, size()) !== 0) continue;
    const readBytes = Number(result.readBigUInt64LE(BYTES_RECEIVED_AT)) - count.readInt32LE();
    if (localName(fd, result, size()) !== 0) continue;
    const localPort = result.readUInt16BE(2);
    if (peerName(fd, result, size()) !== 0) continue;
    const address = result.readUInt16LE() === AF_INET ? result.subarray(4, 8) : result.subarray(8, 24);
    yield { localPort, address, port: result.readUInt16BE(2), readBytes };
  }
}

/** Keeps the kernel from enlarging the reads through a descriptor. Returns false if that has failed. */
export function adviseRandom(fd: number): boolean {
  return (advise ??= load('posix_fadvise'))(fd, 0n, 0n, POSIX_FADV_RANDOM) === 0;
}

/** Binds the calling thread to one CPU, or to those of the main thread. Returns false if that has failed. */
export function setAffinity(cpu: number | 'main'): boolean {
  const mask = Buffer.alloc(CPU_MASK_BYTES);
  const size = BigInt(mask.length);
  if (cpu !== 'main') mask[cpu >> 3] = 1 << (cpu & 7);
  else if (load('sched_getaffinity')(process.pid, size, mask) !== 0) return false;
  return load('sched_setaffinity')(0, size, mask) === 0;
}

/** Returns a further descriptor of a file, or -1. */
export function duplicate(fd: number): number {
  const copy = (dup ??= load('dup'))(fd);
  if (copy >= 0) (ioctl ??= load('ioctl'))(copy, FIOCLEX, null);
  return copy;
}
