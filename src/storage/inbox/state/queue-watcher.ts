import type { UndeliveredReason } from '../../../common/contract/deliveries.js';
import type { InsertResult } from '../../../common/contract/inbox.js';
import type { KvReader } from '../../kv/engine/engine.js';
import type { Client } from '../format/keys.js';
import type { SessionRecord } from './session-record.js';

/** Learns what becomes of followed messages (contract/deliveries.ts) in stored queues. No command depends on it. */
export interface QueueWatcher {
  follows(bytes: Uint8Array, topicStart: number, topicEnd: number): boolean;
  /** A replica has appended a followed message to a queue as its last entry, or has refused it. */
  offered(session: SessionRecord, entry: Uint8Array, result: InsertResult, reader: KvReader): void;
  /** A replica removes an entry, followed or not, that its client has not acknowledged. */
  removed(client: Client, seq: number, entry: Uint8Array, reason: UndeliveredReason, reader: KvReader): void;
  /** The replica that serves a connection skips an expired entry, followed or not. No other replica reports that. */
  skipped(client: Client, seq: number, entry: Uint8Array, reader: KvReader): void;
}
