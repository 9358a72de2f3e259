import { hashText } from '../base/hash.js';
import { type HashKeys, mix } from '../topic/hash.js';
import { PLUS, POUND, SEPARATOR, TextScratch } from '../topic/level-key.js';

/** With a million retained topics, about one filter in five is a false positive. */
const BITS = 1 << 23; // @tiny 32 256
/** The index of the word that is 1 once the store has added the topics that it has loaded. */
const COMPLETE = BITS / 32;

/** Allocates the zeroed memory. A page uses physical memory only once it is written. */
export function retainedPrefixesMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer((COMPLETE + 1) * 4);
}

/**
 * A filter, in shared memory, of a node's retained topics. Nothing is ever removed, so the filter stays right when any thread
 * dies, and only a negative reply is certain.
 *
 * It marks the topics of statuses (fence.ts), so that the deliveries of other retained messages are not checked. The store marks
 * what it loads and applies. A status can outrun the store, so an mqtt thread marks each one before it delivers it.
 *
 * On a standalone node it also has the first levels of all topics. That spares a SUBSCRIBE the lookup if no retained topic begins
 * with the levels before its first wildcard. An mqtt thread adds a topic before it sends the message to the store, so a
 * subscriber that would have found the message also finds the topic here.
 */
export class RetainedPrefixes {
  readonly isInCluster: boolean;
  private readonly words: Int32Array;
  private readonly seed: number;

  constructor(memory: SharedArrayBuffer, keys: HashKeys, isInCluster = false) {
    this.words = new Int32Array(memory);
    this.seed = keys[0]!;
    this.isInCluster = isInCluster;
  }

  get isComplete(): boolean {
    return Atomics.load(this.words, COMPLETE) === 1;
  }

  complete(): void {
    Atomics.store(this.words, COMPLETE, 1);
  }

  /** Call it when the store loads a range anew. In a cluster, that may be a snapshot with other statuses. */
  onLoading(): void {
    if (this.isInCluster) Atomics.store(this.words, COMPLETE, 0);
  }

  /** Adds the topic at [start, end). A zero byte separates levels too, as it does in the store's keys. */
  add(tenant: string, topic: Uint8Array, start = 0, end = topic.length): void {
    if (this.isInCluster) return;
    let hash = hashText(tenant, this.seed);
    this.set(hash);
    for (let at = start; at <= end; at++) {
      const byte = (at < end && topic[at]) || SEPARATOR;
      hash = extend(hash, byte);
      if (byte === SEPARATOR) this.set(hash);
    }
  }

  /** Returns true if a retained message may match a valid filter, so that the store must be asked. */
  mayMatch(tenant: string, filter: string): boolean {
    if (this.isInCluster || !this.isComplete) return true;
    let hash = hashText(tenant, this.seed);
    if (!this.has(mix(hash) & (BITS - 1))) return false;
    const end = TEXT.encode(filter);
    for (let at = 0; at <= end; at++) {
      const byte = at < end ? TEXT.bytes[at]! : SEPARATOR;
      if (byte === PLUS || byte === POUND) break;
      hash = extend(hash, byte);
    }
    return this.has(mix(hash) & (BITS - 1));
  }

  /** Marks the topic from `start` on as one that has had a status. */
  addStatus(tenant: string, topic: Uint8Array, start = 0): void {
    this.set(this.statusHash(tenant, topic, start, topic.length));
  }

  mayHaveStatus(tenant: string, topic: Uint8Array, start = 0, end = topic.length): boolean {
    return !this.isComplete || this.has(mix(this.statusHash(tenant, topic, start, end)) & (BITS - 1));
  }

  /** The hash ends with a wildcard, as that of no prefix does. */
  private statusHash(tenant: string, topic: Uint8Array, start: number, end: number): number {
    let hash = hashText(tenant, this.seed);
    for (let at = start; at < end; at++) hash = extend(hash, topic[at] || SEPARATOR);
    return extend(hash, POUND);
  }

  private has(bit: number): boolean {
    return (Atomics.load(this.words, bit >> 5) & (1 << bit)) !== 0;
  }

  private set(hash: number): void {
    const bit = mix(hash) & (BITS - 1);
    // Most prefixes are there already, and a write would take their cache line from the other cores.
    if (!this.has(bit)) Atomics.or(this.words, bit >> 5, 1 << bit);
  }
}

function extend(hash: number, byte: number): number {
  const product = Math.imul(hash ^ byte, 0x85ebca6b);
  return (product << 15) | (product >>> 17);
}

/** This scratch memory is used within one synchronous call only. */
const TEXT = new TextScratch();
