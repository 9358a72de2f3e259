import { NO_BYTES } from '../../base/bytes.js';
import type { ReceiveMemory } from '../connection/receive-memory.js';
import type { Gatherer } from '../connection/transport.js';

/** The longest message that is gathered. Bytes. */
export const GATHERED_MESSAGE_BYTES_MAX = 16 * 1024;
/** Whose messages are put together. */
export interface Gathered {
  /** Where messages for the connection above are put. */
  readonly memory: ReceiveMemory;
  announce(gatherer: Gatherer): void;
  deliver(bytes: Buffer, start: number, end: number): void;
}

/**
 * Clients put each packet into a WebSocket message of its own. Those that one client sent in a row are put together in
 * its handler's memory and handed up in one piece, the last of them when the turn ends.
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
    // Not in a row: a page was turned, or a read of another transport lies between.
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

  /** What a closing peer sent last. Others' bytes stay: its close may come from within a call of theirs. */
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

  /** The turn ends. */
  deliverGathered(): void {
    this.#isDue = false;
    this.end();
  }
}
