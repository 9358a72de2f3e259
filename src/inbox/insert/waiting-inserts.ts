import { ByteReader } from '../../base/bytes.js';
import { InsertReader } from '../../contract/inbox-messages.js';
import type { Attachments } from '../push/attachments.js';

/**
 * Returns true if an INBOX_INSERT must not time out. Its publisher cannot hear a refusal, so its thread would send it
 * anew: newer messages that are on their way would overtake it, and the healthy ranges would store it again. It stays
 * queued instead, until the publisher's persistent session loses its connection.
 */
export function waitsForRanges(body: ByteReader, attachments: Attachments): boolean {
  const reader = new ByteReader(body.bytes, body.position, body.end);
  const { waits, source } = new InsertReader().over(reader).readRest();
  return waits && (source === 0 || attachments.isConnected(source));
}
