import { NO_BYTES } from '../../../../common/base/bytes.js';
import type { ReceiveMemory } from '../../receive-memory.js';
import type { Gatherer } from '../../transport.js';

/** The longest WebSocket message that is gathered, in bytes. */
export const GATHERED_MESSAGE_BYTES_MAX = 16 * 1024;
/** A socket whose WebSocket messages are gathered. */
export interface Gathered {
  /** The memory into which the socket's messages are copied. */
  readonly memory: ReceiveMemory;
  announce(gatherer: Gatherer): void;
  deliver(bytes: Buffer, start: number, end: number): void;
}

/**
 * Gathers consecutive WebSocket messages of one client in its handler's memory and delivers them in one piece, at the
 * latest when the turn ends. Clients usually send each packet as a separate message.
 */
export class Gathering implements Gatherer {
  #bytes: Buffer = NO_BYTES;
  #start = 0;
  #end = 0;
  #from: Gathered | undefined = undefined;
  #isDue = false;

  /** Takes one message of {@link GATHERED_MESSAGE_BYTES_MAX} at most. */
  add(from: Gathered, message: Uint8Array): void {
    const { length } = message;
    if (this.#from !== from) this.end();
    const { memory } = from;
    const start = memory.take(message, length);
    // The bytes are not adjacent if a new slab was started or another transport has read in between.
    if (memory.bytes !== this.#bytes || start !== this.#end) this.end();
    if (this.#from === undefined) {
      this.#from = from;
      this.#bytes = memory.bytes;
      this.#start = start;
      if (!this.#isDue) {
        this.#isDue = true;
        from.announce(this);
      }
    }
    this.#end = start + length;
  }

  /**
   * Takes the gathered bytes of a closing socket. Another socket's bytes stay, because the close may happen during their
   * delivery.
   */
  takeLast(from: Gathered): Buffer | undefined {
    if (this.#from !== from) return undefined;
    this.#from = undefined;
    return this.#bytes.subarray(this.#start, this.#end);
  }

  /** Hands over what has been gathered so far. */
  end(): void {
    const from = this.#from;
    if (from === undefined) return;
    this.#from = undefined;
    from.deliver(this.#bytes, this.#start, this.#end);
  }

  /** Delivers the remaining bytes at the end of the turn. */
  deliverGathered(): void {
    this.#isDue = false;
    this.end();
  }
}
