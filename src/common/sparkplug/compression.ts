/** Unpacks payloads that are compressed in the way of Eclipse Tahu. The specification has no compression. */
import { unzipSync } from 'node:zlib';
import { PayloadError } from './sparkplug.js';

/** A payload with this UUID has the real one as its body. */
export const COMPRESSED = 'SPBV1.0_COMPRESSED';

/** The body's header tells GZIP from DEFLATE. @throws PayloadError. */
export function unpack(body: Buffer | undefined, bytesMax: number): Buffer {
  try {
    return unzipSync(body ?? Buffer.alloc(0), { maxOutputLength: bytesMax });
  } catch (error) {
    throw new PayloadError(
      error instanceof RangeError
        ? `it is larger than ${bytesMax / 2 ** 20} MiB when it is unpacked`
        : `its compressed body is not valid GZIP or DEFLATE (${(error as Error).message})`,
    );
  }
}
