import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { Egress } from '../dispatch/egress.js';
import type { Wire } from '../peers/caller.js';
import type { InputPacer } from './input-pacer.js';

/** Connections that wait for a link are resumed after this many ticks, even if the link is still full. */
const LINK_TICKS = 2;

interface Pausable {
  pauseForBackpressure(): boolean;
  resumeAfterBackpressure(): void;
}

/** Slows a thread's input down when a ring or a link is full, or the node is short of memory. */
export class Backpressure {
  memoryPressure: number = PRESSURE.NONE;
  /** False while the node is short of memory. A session then fetches only the stored messages that it can send at once. */
  mayReadAhead = true;
  /** Null if the node has no memory limit. */
  inputPacer: InputPacer | null = null;
  private readonly wire: Wire;
  /** Null outside a cluster. */
  private readonly egress: Egress | null;
  /** The connections whose last input went to a full ring, or to a full link. */
  private readonly forRing: Pausable[] = [];
  private readonly forLink: Pausable[] = [];
  private linkTicks = 0;

  constructor(wire: Wire, egress: Egress | null) {
    this.wire = wire;
    this.egress = egress;
  }

  /** True if a ring to another thread is full, or if the current input went to a full link to another node. */
  get congested(): boolean {
    return this.wire.congested || this.egress?.hitFullLink === true;
  }

  get waitsForLink(): boolean {
    return this.forLink.length > 0;
  }

  /** Stops reading from a client until the full ring or link has drained. */
  pause(connection: Pausable): void {
    const paused = this.wire.congested ? this.forRing : this.forLink;
    if (!connection.pauseForBackpressure()) return;
    paused.push(connection);
    if (this.egress !== null) this.egress.hitFullLink = false;
  }

  /** Resumes the connections that waited for the rings to drain. */
  resumeAfterRings(): void {
    for (const connection of this.forRing.splice(0)) connection.resumeAfterBackpressure();
  }

  /** Resumes the connections that waited for a link, because it has drained or the wait has timed out. */
  resumeAfterLinks(): void {
    this.linkTicks = 0;
    for (const connection of this.forLink.splice(0)) connection.resumeAfterBackpressure();
  }

  tick(): void {
    if (this.forLink.length > 0 && ++this.linkTicks > LINK_TICKS) this.resumeAfterLinks();
  }
}
