import { ByteReader, ByteWriter } from '../base/bytes.js';
import { type ConnectionStamp, readConnectionStamp, writeConnectionStamp } from './fence.js';
import { FLAG_RETAIN, Message, readMessage, writeMessage } from './message.js';

/**
 * The will of a persistent session stays stored until its publication is confirmed, so it may be published several
 * times: by the thread of its connection, and by successive leaders. Receivers still get it once, because it has a
 * random *deduplication id* that is chosen at CONNECT. The mqtt threads, the session ranges and the retained ranges each
 * drop a message whose id they have seen. Delayed and returned messages have such ids too, and so have the wills of clean
 * sessions that a lone node's next start may publish again.
 */
export const WILL_ID_MIN = 2 ** 52;

/** The ids of messages that members have returned to their shared groups lie between this and {@link WILL_ID_MIN}. */
export const RETURNED_ID_MIN = WILL_ID_MIN / 2;

/** Returns true for the id of a status that is sent again after an outage (mqtt/status/resends.ts). */
export function isResentId(id: number): boolean {
  return id > 0 && id < RETURNED_ID_MIN;
}

export function isReturnedId(id: number): boolean {
  return id >= RETURNED_ID_MIN && id < WILL_ID_MIN;
}

/**
 * Appends a deduplication id at the end of a request, where older releases ignore it. Other messages pass 0, which is
 * omitted.
 */
export function writeDeduplicationId(writer: ByteWriter, id: number): void {
  if (id !== 0) writer.u53(id);
}

export function readDeduplicationId(reader: ByteReader): number {
  return reader.remaining > 0 ? reader.u53() : 0;
}

/**
 * The client that has left a will, for the check of its rights when the will is due. It follows the will's Message in a
 * session, in a backup on another node and in INBOX_WILL. A stored will may lack it.
 */
export interface WillOrigin {
  readonly clientId: string;
  readonly user: string;
  readonly address: string;
  /** The listener whose users and rules apply. */
  readonly listener: string;
  /** The rest of the client's identity (auth/saved-login.ts). */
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

/**
 * A will as a session, a backup file and another node keep it:
 * Message, [WillOrigin, [ConnectionStamp, [u53 dueMs, [u53 uncertaintyMs]]]].
 */
export interface StoredWill {
  readonly message: Message;
  /**
   * The will's deduplication id, or 0 for none. It is encoded in place of the Message's time, so it follows the will into
   * backups and to other store groups. Ids lie above all timestamps, because older releases stored the time of the CONNECT.
   */
  readonly willId?: number;
  readonly origin?: WillOrigin | undefined;
  /** The will's connection. A reader calls {@link stampOfWill}, which also finds a stamp in the origin's login. */
  readonly stamp?: ConnectionStamp | null;
  /** The time at which a retained will has become due, if it has. */
  readonly dueMs?: number | undefined;
  /** The will may have become due up to this much later than `dueMs` (contract/fence.ts). */
  readonly uncertaintyMs?: number | undefined;
}

export function writeStoredWill(
  writer: ByteWriter,
  { message, willId, origin, stamp, dueMs, uncertaintyMs }: StoredWill,
): void {
  writeMessage(writer, willId ? { ...message, publishedAtMs: willId } : message);
  if (origin === undefined) return;
  writeWillOrigin(writer, origin);
  if (!stamp) return;
  writeConnectionStamp(writer, stamp);
  if (dueMs === undefined) return;
  writer.u53(dueMs);
  if (uncertaintyMs) writer.u53(uncertaintyMs);
}

/** Reads a will that ends with the reader's bytes. The arrays of its message are views of them. */
export function readStoredWill(reader: ByteReader): Required<StoredWill> {
  const message = readMessage(reader, new Message());
  const willId = message.publishedAtMs >= WILL_ID_MIN ? message.publishedAtMs : 0;
  const [origin, stamp] = [readWillOrigin(reader), readConnectionStamp(reader)];
  const dueMs = reader.remaining > 0 ? reader.u53() : undefined;
  const uncertaintyMs = reader.remaining > 0 ? reader.u53() : undefined;
  return { message, willId, origin, stamp, dueMs, uncertaintyMs };
}

/** Returns the connection of a will. A stored retained will without a stamp may have it in its login. */
export function stampOfWill({ message, origin, stamp }: StoredWill): ConnectionStamp | null {
  return stamp ?? (message.retain ? stampInLogin(origin?.login ?? '') : null);
}

/** A login is empty or JSON, which may be `null`. */
function stampInLogin(login: string): ConnectionStamp | null {
  const stamp: [number, number, number] | undefined = login === '' ? undefined : JSON.parse(login)?.stamp;
  return stamp === undefined ? null : { connectedMs: stamp[0], client: stamp[1], nonce: stamp[2] };
}

/** Returns an encoded will with the time at which it has become due, if it is retained and has none yet. */
export function withDueTime(bytes: Uint8Array, dueMs: number, uncertaintyMs = 0): Uint8Array {
  if ((bytes[0]! & FLAG_RETAIN) === 0) return bytes;
  const will = readStoredWill(new ByteReader(bytes));
  const writer = new ByteWriter(bytes.length + 32);
  const due = will.dueMs === undefined && {
    dueMs: Math.ceil(dueMs),
    uncertaintyMs: Math.ceil(uncertaintyMs),
  };
  writeStoredWill(writer, { ...will, stamp: stampOfWill(will), ...due });
  return writer.view();
}
