import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * The will of a persistent session stays stored until its publication is confirmed, so it may be published several
 * times: by the thread of its connection, and by successive leaders. Receivers still get it once, because it has a
 * random number that is chosen at CONNECT. The mqtt threads, the session ranges and the retained ranges each drop a
 * will whose number they have seen.
 *
 * A stored will keeps its number in the `publishedAtMs` of its Message, so the number follows it into backups and to
 * other store groups. Numbers lie above all timestamps, because older releases stored the time of the CONNECT in that
 * field.
 */
export const WILL_NUMBER_MIN = 2 ** 52;

/**
 * Appends a will number at the end of a request, where older releases ignore it. Other messages pass 0, which is
 * omitted.
 */
export function writeWillNumber(writer: ByteWriter, will: number): void {
  if (will !== 0) writer.u53(will);
}

export function readWillNumber(reader: ByteReader): number {
  return reader.remaining > 0 ? reader.u53() : 0;
}
