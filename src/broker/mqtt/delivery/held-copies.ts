import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueOwner } from './session-queue.js';

export interface HeldCopy {
  readonly publication: Publication;
  readonly subscription: Subscription;
  /** The subscription whose copy from the inbox this one replaces, or undefined if it replaces none. */
  readonly counterpart: Subscription | undefined;
}

/** The live copies at QoS 0 that wait for older messages from the inbox, while their path changes (handover.ts, qos0-paths.ts). */
export class HeldCopies {
  /** The sum of their `costBytes`. */
  bytes = 0;
  private copies: HeldCopy[] = [];
  private readonly session: QueueOwner;

  constructor(session: QueueOwner) {
    this.session = session;
  }

  get count(): number {
    return this.copies.length;
  }

  /** Returns false if the thread has no memory for the copy. */
  add({ publication, subscription, counterpart }: HeldCopy): boolean {
    const { io, tenant } = this.session;
    const copy = io.heldMemory.hold(publication, tenant.name);
    if (copy === null) return false;
    this.copies.push({ publication: copy, subscription, counterpart });
    this.bytes += copy.costBytes;
    return true;
  }

  /** Removes and returns some copies, or all. */
  take(isTaken: (copy: HeldCopy) => boolean = () => true): HeldCopy[] {
    const { io, tenant } = this.session;
    const { taken = [], kept = [] } = Object.groupBy(this.copies, copy => (isTaken(copy) ? 'taken' : 'kept'));
    this.copies = kept;
    for (const { publication } of taken) {
      this.bytes -= publication.costBytes;
      io.heldMemory.release(publication, tenant.name);
    }
    return taken;
  }
}
