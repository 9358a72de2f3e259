import { withoutWarnings } from './without-warnings.js';

let trim: (() => void) | undefined;

/** Returns to the system the free pages that glibc's malloc keeps for any thread. It does nothing with another C library. */
export function trimMalloc(): void {
  (trim ??= withoutWarnings(load))();
}

function load(): () => void {
  try {
    const { functions } = process
      .getBuiltinModule('node:ffi')
      .dlopen('libc.so.6', { malloc_trim: { arguments: ['u64'], return: 'i32' } });
    return () => functions.malloc_trim(0n);
  } catch {
    // The permissions of the process may also forbid foreign calls. The memory then stays with the threads, which reuse it.
    return () => undefined;
  }
}
