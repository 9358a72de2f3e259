/**
 * Calls `posix_fadvise`, which Node.js offers only through its module for WASI. No WebAssembly runs: the function is called
 * directly, with the file in the place of standard input.
 */

/** WASI's number for the advice that reads are random. */
const RANDOM = 2;

declare const WebAssembly: { Memory: new (pages: { initial: number; maximum: number }) => object };

type Advise = (fd: number) => void;
let advise: Advise | undefined;

/** Keeps the kernel from enlarging the reads through a descriptor. It does nothing if the runtime has no WASI, or forbids it. */
export function adviseRandomReads(fd: number): void {
  try {
    (advise ??= load())(fd);
  } catch {
    advise ??= () => undefined;
  }
}

function load(): Advise {
  const { WASI } = withoutWarnings(() => process.getBuiltinModule('node:wasi'));
  // WASI refuses all calls until it has a memory.
  const exports = { memory: new WebAssembly.Memory({ initial: 0, maximum: 0 }) };
  return fd => {
    const wasi = new WASI({ version: 'preview1', stdin: fd, stdout: fd, stderr: fd });
    wasi.initialize({ exports });
    wasi.wasiImport.fd_advise(0, 0n, 0n, RANDOM);
  };
}

/** Loading the module warns that it is experimental, which would put a line of plain text into the log. */
function withoutWarnings<T>(loadModule: () => T): T {
  const { emitWarning } = process;
  process.emitWarning = () => undefined;
  try {
    return loadModule();
  } finally {
    process.emitWarning = emitWarning;
  }
}
