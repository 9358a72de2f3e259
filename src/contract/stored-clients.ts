import { hashText } from '../base/hash.js';
import { type HashKeys, mix } from '../topic/hash.js';

/** With as many sessions stored, two of three other clients are asked about. */
const PLACES = 1 << 18;
/** Behind the places: odd while they are complete, and never the same twice. */
const INCARNATION = PLACES;

/** Zeroed memory, that takes up room only where something is noted. */
export function storedClientsMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer((PLACES + 1) * 4);
}

/** The store thread has ended: what it was asked last may be done, and not noted. */
export function forgetStoredClients(memory: SharedArrayBuffer): void {
  const words = new Int32Array(memory);
  if ((Atomics.load(words, INCARNATION) & 1) === 1) Atomics.add(words, INCARNATION, 1);
}

/**
 * Of which clients a lone node has anything stored, a session or a will that is being published, in memory that its threads
 * share: so an mqtt thread need not wake the store thread for a client that has nothing there.
 *
 * The store thread notes a client before it answers anybody about it. Clients are counted by a hash, so that a place may
 * stand for several: only what is not found is certain.
 */
export class StoredClients {
  private readonly words: Int32Array;
  private readonly keys: HashKeys;

  constructor(memory: SharedArrayBuffer, keys: HashKeys) {
    this.words = new Int32Array(memory);
    this.keys = keys;
  }

  private placeOf(clientId: string): number {
    return mix(hashText(clientId, this.keys[0]!)) & (PLACES - 1);
  }

  /** Whether the store has to be asked. */
  mayHave(clientId: string): boolean {
    const { words } = this;
    const incarnation = Atomics.load(words, INCARNATION);
    if ((incarnation & 1) === 0 || Atomics.load(words, this.placeOf(clientId)) !== 0) return true;
    return Atomics.load(words, INCARNATION) !== incarnation;
  }

  // -- Of the store thread -------------------------------------------------------------------------------------

  add(clientId: string): void {
    Atomics.add(this.words, this.placeOf(clientId), 1);
  }

  remove(clientId: string): void {
    Atomics.sub(this.words, this.placeOf(clientId), 1);
  }

  /** Everything is noted anew; until `complete` all have to ask. */
  clear(): void {
    const { words } = this;
    forgetStoredClients(words.buffer as SharedArrayBuffer);
    // What is written takes up memory.
    for (let place = 0; place < PLACES; place++) if (words[place] !== 0) words[place] = 0;
  }

  complete(): void {
    if ((Atomics.load(this.words, INCARNATION) & 1) === 0) Atomics.add(this.words, INCARNATION, 1);
  }
}
