import { createRequire } from 'node:module';
import { type Crc32, useNativeCrc32 } from '../engine/crc32.js';
import { type NativeCrc32c, useNativeCrc32c } from '../engine/crc32c.js';

let isLoaded: boolean | undefined;

/** Lets this thread use the processor's instructions for checksums, and returns whether it does. Only threads with a database load it. */
export function loadNativeChecksum(): boolean {
  if (isLoaded !== undefined) return isLoaded;
  try {
    const { crc32, crc32c } = createRequire(import.meta.url)('@node-rs/crc32') as {
      crc32: Crc32;
      crc32c: NativeCrc32c;
    };
    isLoaded = useNativeCrc32c(crc32c) && useNativeCrc32(crc32);
  } catch {
    // The package is optional, and has no binary for some platforms. Slower code computes the same values.
    isLoaded = false;
  }
  return isLoaded;
}
