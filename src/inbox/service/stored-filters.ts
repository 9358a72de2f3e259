import { ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { ChangesWriter, type Want } from '../../contract/interest.js';
import { STORED_PART } from '../../contract/routes.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';

const FRAME_BYTES = 32 * 1024;

/** A match thread, and what it is still to be told. */
class Listener {
  private readonly peer: number;
  private readonly send: FrameSender;
  private readonly frame = new ByteWriter(FRAME_BYTES * 2);
  private readonly changes = new ChangesWriter(this.frame);
  private isOpen = false;
  /** All is to be told, so single changes need not be. */
  mustHearAll = true;

  constructor(peer: number, send: FrameSender) {
    this.peer = peer;
    this.send = send;
  }

  begin(): void {
    this.mustHearAll = true;
    this.isOpen = false;
  }

  add(tenant: string, want: Want): void {
    if (!this.isOpen) this.open(0);
    this.changes.add(tenant, want);
    if (this.frame.length > FRAME_BYTES) this.end();
  }

  open(part: number): void {
    this.isOpen = true;
    this.frame.reset().u8(OP.ROUTES_STORED).u32(0).u8(part);
    this.changes.begin();
  }

  end(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.changes.end();
    this.send(this.peer, this.frame.bytes, 0, this.frame.length);
  }

  complete(): void {
    this.end();
    this.open(STORED_PART.COMPLETE);
    this.end();
  }
}

/**
 * Tells match threads what the stored sessions of the cluster subscribe to, that of this node and those of nodes which keep no
 * sessions: all of it when the replica here, or such a thread, begins; then each first and last subscription to a filter, in
 * the turn in which it is applied.
 */
export class StoredFilters {
  private readonly send: FrameSender;
  private readonly listeners = new Map<number, Listener>();
  /** It alone is being told all. */
  private only: Listener | undefined;
  private isComplete = false;

  constructor(send: FrameSender) {
    this.send = send;
  }

  /** A match thread has come, or its successor. */
  join(peer: number): void {
    this.listeners.set(peer, new Listener(peer, this.send));
  }

  has(peer: number): boolean {
    return this.listeners.has(peer);
  }

  leave(peer: number): void {
    this.listeners.delete(peer);
  }

  begin(): void {
    for (const listener of this.listeners.values()) listener.begin();
  }

  changed(tenant: string, want: Want): void {
    if (this.only !== undefined) this.only.add(tenant, want);
    else
      for (const listener of this.listeners.values()) if (!listener.mustHearAll) listener.add(tenant, want);
  }

  /** The turn is over. `all`: undefined while not all ranges are here. */
  flush(all: { tellFilters(): void } | undefined): void {
    for (const listener of this.listeners.values()) {
      if (!listener.mustHearAll || all === undefined) {
        listener.end();
        continue;
      }
      listener.mustHearAll = false;
      listener.open(STORED_PART.FIRST);
      this.only = listener;
      all.tellFilters();
      this.only = undefined;
      listener.end();
      if (this.isComplete) listener.complete();
    }
  }

  /** The replica here has all that there was when this node came: what is not told is not stored. */
  complete(): void {
    this.isComplete = true;
    for (const listener of this.listeners.values()) if (!listener.mustHearAll) listener.complete();
  }
}
