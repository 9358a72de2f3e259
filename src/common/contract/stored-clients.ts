import { hashText } from '../base/hash.js';
import { type HashKeys, mix } from '../topic/hash.js';

/** The number of a store's counters. With as many sessions in the store, two of three other clients are false positives. */
const COUNTERS = 1 << 18; // @tiny 2 16
/** The index of the word that rises whenever the counters of a store become incomplete. */
const GENERATION = 0;
/** A store has a word that is 1 while its counters are complete, and then the counters. */
const STORE_WORDS = 1 + COUNTERS;

/** Allocates the filter's zeroed memory. A page uses physical memory only once it is written. */
export function storedClientsMemory(stores: number): SharedArrayBuffer {
  return new SharedArrayBuffer(startOf(stores) * 4);
}

/** Marks a store's counters as incomplete. After its thread ends, its last commands may be stored but not counted. */
export function forgetStoredClients(memory: SharedArrayBuffer, store: number): void {
  const words = new Int32Array(memory);
  Atomics.store(words, startOf(store), 0);
  Atomics.add(words, GENERATION, 1);
}

function startOf(store: number): number {
  return 1 + store * STORE_WORDS;
}

function counterOf(clientId: string, keys: HashKeys): number {
  return 1 + (mix(hashText(clientId, keys[0]!)) & (COUNTERS - 1));
}

/**
 * A counting filter, in shared memory, of the clients for which a node without a cluster stores a session or a fired
 * will. It spares an mqtt thread from waking a store thread for a client that has nothing stored.
 *
 * Each store counts the clients of its own replicas, and adds a client before any request about that client is answered.
 * Clients are counted by hash, so several may share a counter, and only a negative reply is certain.
 */
export class StoredClients {
  private readonly words: Int32Array;
  private readonly keys: HashKeys;

  constructor(memory: SharedArrayBuffer, keys: HashKeys) {
    this.words = new Int32Array(memory);
    this.keys = keys;
  }

  /** Returns true if the client may have stored state, so that the store must be asked. */
  mayHave(clientId: string): boolean {
    const { words } = this;
    const counter = counterOf(clientId, this.keys);
    const generation = Atomics.load(words, GENERATION);
    for (let start = startOf(0); start < words.length; start += STORE_WORDS)
      if (Atomics.load(words, start) === 0 || Atomics.load(words, start + counter) !== 0) return true;
    // Counters may have been cleared meanwhile, or the client may have moved to a store that was read before.
    return Atomics.load(words, GENERATION) !== generation;
  }
}

/** One store's part of `StoredClients`. */
export class ClientCounters {
  private isMarkedComplete = false;
  private readonly memory: SharedArrayBuffer;
  private readonly words: Int32Array;
  private readonly keys: HashKeys;
  private readonly store: number;

  constructor(memory: SharedArrayBuffer, keys: HashKeys, store: number) {
    this.memory = memory;
    this.words = new Int32Array(memory, startOf(store) * 4, STORE_WORDS);
    this.keys = keys;
    this.store = store;
  }

  get isComplete(): boolean {
    return this.isMarkedComplete;
  }

  /** While the counters are not complete, `mayHave` returns true for every client. */
  set isComplete(isComplete: boolean) {
    if (isComplete === this.isMarkedComplete) return;
    this.isMarkedComplete = isComplete;
    if (isComplete) Atomics.store(this.words, 0, 1);
    else forgetStoredClients(this.memory, this.store);
  }

  add(clientId: string): void {
    Atomics.add(this.words, counterOf(clientId, this.keys), 1);
  }

  remove(clientId: string): void {
    Atomics.sub(this.words, counterOf(clientId, this.keys), 1);
  }

  /** Empties the counters for a rebuild, and marks them as incomplete. */
  clear(): void {
    const { words } = this;
    this.isMarkedComplete = false;
    forgetStoredClients(this.memory, this.store);
    // Write only non-zero counters, because a write makes the page use physical memory. No other thread writes them.
    for (let at = 1; at < STORE_WORDS; at++) if (words[at] !== 0) Atomics.store(words, at, 0);
  }
}
