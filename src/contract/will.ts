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

/** A message that a member has returned to its shared group travels with a number like a will's, from a lower interval. */
export const RETURNED_NUMBER_MIN = WILL_NUMBER_MIN / 2;

export function isReturnedNumber(number: number): boolean {
  return number >= RETURNED_NUMBER_MIN && number < WILL_NUMBER_MIN;
}

/**
 * Appends a deduplication id at the end of a request, where older releases ignore it. Other messages pass 0, which is
 * omitted.
 */
export function writeDeduplicationId(writer: ByteWriter, will: number): void {
  if (will !== 0) writer.u53(will);
}

export function readDeduplicationId(reader: ByteReader): number {
  return reader.remaining > 0 ? reader.u53() : 0;
}

/**
 * The client that has left a will, for the check of its rights when the will is due. It follows the will's Message in a
 * session, in a backup on another node and in INBOX_WILL. Nodes of 0.3.0 and older write none, and pass it on unread.
 */
export interface WillOrigin {
  readonly clientId: string;
  readonly user: string;
  readonly address: string;
  /** The listener whose users and rules apply. */
  readonly listener: string;
  /** The rest of the client's identity (plugin/saved-login.ts). */
  readonly login: string;
}

export function writeWillOrigin(writer: ByteWriter, origin: WillOrigin): void {
  const { clientId, user, address, listener, login } = origin;
  writer.text(clientId).text(user).text(address).text(listener).text(login);
}

export function readWillOrigin(reader: ByteReader): WillOrigin | undefined {
  if (reader.remaining === 0) return undefined;
  const names = { clientId: reader.text(), user: reader.text() };
  return { ...names, address: reader.text(), listener: reader.text(), login: reader.text() };
}
