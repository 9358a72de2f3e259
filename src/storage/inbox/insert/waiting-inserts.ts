import { ByteReader } from '../../../common/base/bytes.js';
import { InsertReader } from '../../../common/contract/inbox-messages.js';
import type { Attachments } from '../push/attachments.js';

/**
 * Returns true if an INBOX_INSERT must not time out. Its publisher is an MQTT 3 client or a will, and gets no reason code,
 * so the mqtt thread would answer a time-out by sending the message again. Newer messages that are on their way would then
 * overtake it, and the healthy ranges would store it twice. It stays queued instead, until the publisher's persistent
 * session loses its connection.
 */
export function waitsForRanges(body: ByteReader, attachments: Attachments): boolean {
  const reader = new ByteReader(body.bytes, body.position, body.end);
  const { waits, source } = new InsertReader().over(reader).readRest();
  return waits && (source === 0 || attachments.isConnected(source));
}
