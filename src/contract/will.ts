import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * The will of a persistent session stays stored until somebody says that all have it, so it may be published several times: by
 * the thread of its connection, and by one leader after the other. It comes once since it has a number, drawn at CONNECT, by which
 * mqtt threads, ranges of sessions and ranges of retained messages each drop what they have had.
 *
 * While it is stored the number is the `publishedAtMs` of its Message, and so goes with it into backups and to other groups.
 * Numbers lie above all times: former releases have put the time of the CONNECT there.
 */
export const WILL_NUMBER_MIN = 2 ** 52;

/** At the end of a request, where former releases do not look; 0, of all other messages, is left out. */
export function writeWillNumber(writer: ByteWriter, will: number): void {
  if (will !== 0) writer.u53(will);
}

export function readWillNumber(reader: ByteReader): number {
  return reader.remaining > 0 ? reader.u53() : 0;
}
