import { ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { ChangesWriter, type Want } from '../../contract/interest.js';
import { STORED_PART } from '../../contract/routes.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';

const FRAME_BYTES = 32 * 1024;

/** Buffers the filter changes that have yet to be sent to one match thread. */
class Listener {
  private readonly peer: number;
  private readonly send: FrameSender;
  private readonly frame = new ByteWriter(FRAME_BYTES * 2);
  private readonly changes = new ChangesWriter(this.frame);
  private isOpen = false;
  /** True if the match thread needs the full set of filters, which makes single changes unnecessary. */
  needsFullSet = true;
  /** The key space that the match thread has been named, or 0. */
  private genesis = 0;

  constructor(peer: number, send: FrameSender) {
    this.peer = peer;
    this.send = send;
  }

  begin(): void {
    this.needsFullSet = true;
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

  /** Ends the report, because the range sets of this key space take its place. */
  refer(genesis: number): void {
    if (genesis === this.genesis) return;
    this.end();
    this.needsFullSet = true;
    this.genesis = genesis;
    const { bytes, length } = this.frame
      .reset()
      .u8(OP.ROUTES_STORED)
      .u32(0)
      .u8(STORED_PART.RANGE_SETS)
      .u53(genesis);
    this.send(this.peer, bytes, 0, length);
  }

  beginFullSet(): void {
    this.needsFullSet = false;
    this.genesis = 0;
    this.open(STORED_PART.FIRST);
  }

  complete(): void {
    this.end();
    this.open(STORED_PART.COMPLETE);
    this.end();
  }
}

/**
 * Reports the filters of all stored sessions from a store that has replicas of all ranges: below range version 7, and on
 * a lone node with one store. It serves this node's match thread and those of nodes that store no sessions. A thread
 * gets the full set when it starts or when a local replica is reloaded. After that it hears of each filter's first and
 * last subscription, in the turn that applies the change.
 *
 * Once range sets are in use (range-filters.ts), the threads are only told which key space this store serves.
 */
export class StoredFilters {
  private readonly send: FrameSender;
  private readonly listeners = new Map<number, Listener>();
  /** The listener that is receiving the full set of filters at the moment, if any. */
  private only: Listener | undefined;
  private isComplete = false;

  constructor(send: FrameSender) {
    this.send = send;
  }

  /** Registers a match thread that has started or restarted. */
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
      for (const listener of this.listeners.values()) if (!listener.needsFullSet) listener.add(tenant, want);
  }

  /**
   * Sends the buffered changes at the end of a turn. `all` is undefined while a range has no local replica. `genesis` is
   * the key space whose range sets are in use, or 0.
   */
  flush(all: { announceFilters(): void } | undefined, genesis: number): void {
    for (const listener of this.listeners.values()) {
      if (genesis !== 0) {
        listener.refer(genesis);
        continue;
      }
      if (!listener.needsFullSet || all === undefined) {
        listener.end();
        continue;
      }
      listener.beginFullSet();
      this.only = listener;
      all.announceFilters();
      this.only = undefined;
      listener.end();
      if (this.isComplete) listener.complete();
    }
  }

  /**
   * Tells the match threads that the local replicas have caught up, so a filter that was not announced is not stored.
   */
  complete(): void {
    this.isComplete = true;
    for (const listener of this.listeners.values()) if (!listener.needsFullSet) listener.complete();
  }
}
