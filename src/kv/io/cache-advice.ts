/**
 * Calls `posix_fadvise`, which Node.js offers only through its module for WASI. No WebAssembly runs: the function is called
 * directly, with the file in the place of standard input.
 */
import type { Log } from '../../base/env.js';
import { withoutWarnings } from '../../base/io/without-warnings.js';

/** WASI's number for the advice that reads are random. */
const RANDOM = 2;

declare const WebAssembly: { Memory: new (pages: { initial: number; maximum: number }) => object };

type Advise = (fd: number) => void;
let advise: Advise | undefined;
let failureLog: Log | undefined;

/** Names the log that is told, once in each thread, if the advice fails. */
export function logAdviceFailureTo(log: Log): void {
  failureLog = log;
}

/** Keeps the kernel from enlarging the reads through a descriptor. It does nothing if the runtime has no WASI, or forbids it. */
export function adviseRandomReads(fd: number): void {
  try {
    (advise ??= load())(fd);
  } catch (error) {
    advise = () => undefined;
    failureLog?.warn(
      { err: String(error) },
      'the store cannot limit the read-ahead of the kernel, so uncached data is read more slowly; allow WASI in Node.js',
    );
  }
}

function load(): Advise {
  const { WASI } = withoutWarnings(() => process.getBuiltinModule('node:wasi'));
  // WASI refuses all calls until it has a memory.
  const exports = { memory: new WebAssembly.Memory({ initial: 0, maximum: 0 }) };
  return fd => {
    const wasi = new WASI({ version: 'preview1', stdin: fd, stdout: fd, stderr: fd });
    wasi.initialize({ exports });
    const code = wasi.wasiImport.fd_advise(0, 0n, 0n, RANDOM);
    if (code !== 0) throw new Error(`fd_advise has returned ${code}`);
  };
}
