import type { FileHandle } from 'node:fs/promises';

const READ_BYTES = 2 * 1024 * 1024;

/**
 * Yields a part of a file in pieces, each of which is valid until the next. Two buffers take turns, so that one is
 * read while the caller works on the other. New buffers would cost more in garbage collections than the reading does.
 */
export async function* piecesOf(
  handle: FileHandle,
  start = 0,
  end = Number.POSITIVE_INFINITY,
): AsyncGenerator<Buffer> {
  const buffers = [Buffer.allocUnsafe(READ_BYTES), Buffer.allocUnsafe(READ_BYTES)];
  const read = (at: number) => handle.read(buffers.reverse()[0]!, 0, Math.min(READ_BYTES, end - at), at);
  for (let at = start, ahead = read(at); ;) {
    const { buffer, bytesRead } = await ahead;
    if (bytesRead === 0) return;
    at += bytesRead;
    ahead = read(at);
    // Its failure is thrown when it is awaited.
    ahead.catch(() => undefined);
    yield buffer.subarray(0, bytesRead);
  }
}
