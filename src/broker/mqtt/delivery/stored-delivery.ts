import type { EntryHead } from '../../../common/contract/queue-entry.js';
import type { StoredMessage } from './message-cache.js';

/** A pushed queue entry. All connections that get it with one push share the object. */
export interface PushedEntry {
  readonly head: EntryHead;
  readonly message: StoredMessage;
  /** The size of the entry in units of credit. */
  readonly credit: number;
}

/** A message from a session's inbox that waits for an in-flight slot, for the socket, or for its content. */
export class StoredDelivery {
  readonly seq: number;
  readonly entry: PushedEntry;
  /** Its place in the session's line (connection/line.ts). */
  readonly place: number;
  /** True if the queue dropped the message before its content was read. The store has counted that. */
  isDropped = false;

  constructor(seq: number, entry: PushedEntry, place: number) {
    this.seq = seq;
    this.entry = entry;
    this.place = place;
  }
}

/** The inbox's next message is sent, stops the inbox, or is set aside until `InboxQueue.putBackHeld`. */
export type Verdict = 'send' | 'wait' | 'held';
