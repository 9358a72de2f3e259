import { ByteReader } from '../../base/bytes.js';
import { InsertReader } from '../../contract/inbox-messages.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import { InboxKeys } from '../format/keys.js';
import type { Attachments } from '../push/attachments.js';

const KEYS = new InboxKeys();

/**
 * Returns true if an INBOX_INSERT must not time out. Its publisher cannot hear a refusal, so its thread would send it
 * anew every ten seconds, and each time the healthy ranges of its tenant would store it again. The parts for the other
 * ranges stay queued instead, until the publisher's persistent session loses its connection.
 */
export function waitsForRanges(body: ByteReader, proposer: RangeProposer, attachments: Attachments): boolean {
  const reader = new ByteReader(body.bytes, body.position, body.end);
  const insert = new InsertReader().over(reader).readRest();
  if (!insert.waits || (insert.source !== 0 && !attachments.isConnected(insert.source))) return false;
  return proposer.countIn(KEYS.ofTenant(insert.tenant)) > 1;
}
