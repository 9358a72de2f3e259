import type { Drop } from '../../../common/base/metrics.js';
import type { InsertReader } from '../../../common/contract/inbox-messages.js';
import type { ShortageKind } from '../../../common/contract/shortages.js';
import type { Client } from '../format/keys.js';
import type { EntryRun } from './entry-run.js';
import type { SessionRecord } from './session-record.js';

/**
 * A session is `discarded` by a clean start or an operator, and `disconnected` if its expiry interval was 0. An abandoned
 * one is `evicted` in a shortage, or `replaced` by another user's.
 */
export type SessionEnd = 'expired' | 'discarded' | 'disconnected' | 'evicted' | 'replaced';

/** Receives the events that occur in a store while its replicas apply inbox commands, and that no reply reports. */
export interface ApplyListener {
  /** Reports a message that is queued for an attached session. Sessions with the same options share the entry. */
  queued(session: SessionRecord, seq: number, entry: Uint8Array): void;
  /** Does the same for several messages, of which the first has `seq`. */
  queuedRun(session: SessionRecord, seq: number, run: EntryRun): void;
  /** Reports accepted messages that a client does not get. `first` is the encoded Message of the first, if it is at hand. */
  dropped(client: Client, reason: Drop, messages: number, first?: Uint8Array): void;
  /** Reports each message or run for a queue that has reached half of its limits. */
  filling(session: SessionRecord): void;
  /** Reports that the full queue of an attached session has dropped a message with RETAIN (queue-repairs.ts). */
  repairDue(session: SessionRecord): void;
  /** Reports each message for an abandoned session. */
  offeredToAbandoned(message: InsertReader): void;
  /** Reports that a connection has lost its session through a command that the connection did not send. */
  sessionLost(attachment: number): void;
  /** Reports that a session ends. Its queue has not been deleted yet. */
  sessionEnded(session: SessionRecord, reason: SessionEnd): void;
  /** Is called instead for an abandoned session that ends to relieve a shortage. */
  sessionEvicted(session: SessionRecord, kind: ShortageKind): void;
  /** Reports the deadline of a will whose connection has ended through no fault of its client. */
  graceBegan(willDueMs: number): void;
  /** Reports that the client of a session has connected again. The deadline is 0 unless its will was scheduled. */
  clientReturned(willDueMs: number, connectedMs: number): void;
  /** Reports that a range was reloaded from storage. Derived state must be dropped. */
  reset(): void;
  /** Returns the part of the store's queued bytes that takes space, from 0 to 1. */
  storedShare(): number;
}
