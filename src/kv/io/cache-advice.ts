/**
 * Calls `posix_fadvise`, which Node.js offers only through its module for WASI. No WebAssembly runs: the function is called
 * directly, with the file in the place of standard input.
 */

/** The numbers are those of WASI. */
const ADVICE = {
  /** Reads through this descriptor are never enlarged by the kernel's read-ahead. */
  random: 2,
  /** The file's clean pages leave the page cache, and the kernel begins to write its dirty ones. */
  'not-needed': 4,
} as const;

declare const WebAssembly: { Memory: new (pages: { initial: number; maximum: number }) => object };

type Advise = (fd: number, advice: number) => void;
let advise: Advise | undefined;

/** Advises the kernel on a whole file. It does nothing if the runtime has no WASI, or forbids it. */
export function adviseCache(fd: number, advice: keyof typeof ADVICE): void {
  try {
    (advise ??= load())(fd, ADVICE[advice]);
  } catch {
    advise ??= () => undefined;
  }
}

function load(): Advise {
  const { WASI } = withoutWarnings(() => process.getBuiltinModule('node:wasi'));
  // WASI refuses all calls until it has a memory.
  const exports = { memory: new WebAssembly.Memory({ initial: 0, maximum: 0 }) };
  return (fd, advice) => {
    const wasi = new WASI({ version: 'preview1', stdin: fd, stdout: fd, stderr: fd });
    wasi.initialize({ exports });
    wasi.wasiImport.fd_advise(0, 0n, 0n, advice);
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
