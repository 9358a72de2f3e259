import { hashText } from '../base/hash.js';
import { type HashKeys, mix } from '../topic/hash.js';

/**
 * The number of counters in the filter. With as many stored sessions, two of three other clients are false positives.
 */
const COUNTERS = 1 << 18;
/** The index of a generation counter, which is odd while the filter is complete and never repeats a value. */
const GENERATION = COUNTERS;

/** Allocates the filter's zeroed memory. A page uses physical memory only once it is written. */
export function storedClientsMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer((COUNTERS + 1) * 4);
}

/** Marks the filter as incomplete. After the store thread ends, its last commands may be stored but not counted. */
export function forgetStoredClients(memory: SharedArrayBuffer): void {
  const words = new Int32Array(memory);
  if ((Atomics.load(words, GENERATION) & 1) === 1) Atomics.add(words, GENERATION, 1);
}

/**
 * A counting filter, in shared memory, of the clients for which a node without a cluster stores a session or a fired
 * will. It spares an mqtt thread from waking the store thread for a client that has nothing stored.
 *
 * The store thread adds a client before it replies to any request about that client. Clients are counted by hash, so
 * several may share a counter, and only a negative answer is certain.
 */
export class StoredClients {
  private readonly words: Int32Array;
  private readonly keys: HashKeys;

  constructor(memory: SharedArrayBuffer, keys: HashKeys) {
    this.words = new Int32Array(memory);
    this.keys = keys;
  }

  private counterOf(clientId: string): number {
    return mix(hashText(clientId, this.keys[0]!)) & (COUNTERS - 1);
  }

  /** Returns true if the client may have stored state, so that the store must be asked. */
  mayHave(clientId: string): boolean {
    const { words } = this;
    const generation = Atomics.load(words, GENERATION);
    if ((generation & 1) === 0 || Atomics.load(words, this.counterOf(clientId)) !== 0) return true;
    return Atomics.load(words, GENERATION) !== generation;
  }

  // -- Updates by the store thread -----------------------------------------------------------------------------

  add(clientId: string): void {
    Atomics.add(this.words, this.counterOf(clientId), 1);
  }

  remove(clientId: string): void {
    Atomics.sub(this.words, this.counterOf(clientId), 1);
  }

  /** Empties the filter for a rebuild. `mayHave` returns true for every client until `complete` is called. */
  clear(): void {
    const { words } = this;
    forgetStoredClients(words.buffer as SharedArrayBuffer);
    // Write only non-zero counters, because a write makes the page use physical memory.
    for (let counter = 0; counter < COUNTERS; counter++) if (words[counter] !== 0) words[counter] = 0;
  }

  complete(): void {
    if ((Atomics.load(this.words, GENERATION) & 1) === 0) Atomics.add(this.words, GENERATION, 1);
  }
}
