import { hashBytes, hashKeys } from '../../../common/topic/hash.js';
import type { Tenant } from '../message/tenant.js';

/** A tenant that forges a collision harms only itself, so the keys need not be secret. */
const [HIGH_KEYS, LOW_KEYS] = [hashKeys(1), hashKeys(2)];
const NEWEST = new WeakMap<Tenant, WrittenTopics>();

/**
 * The topics of one request to the retained store, as fingerprints of 53 bits. Each request refers to its tenant's next one, so
 * the list lasts as long as an earlier request is unanswered. Noting a topic is cheap, and the rare question searches the list.
 */
export class WrittenTopics {
  private readonly fingerprints: number[] = [];
  private next: WrittenTopics | null = null;

  constructor(tenant: Tenant) {
    const previous = NEWEST.get(tenant);
    if (previous !== undefined) previous.next = this;
    NEWEST.set(tenant, this);
  }

  add(bytes: Uint8Array, start = 0, end = bytes.length): this {
    const high = hashBytes(HIGH_KEYS, bytes, start, end);
    this.fingerprints.push(high * 2 ** 21 + (hashBytes(LOW_KEYS, bytes, start, end) >>> 11));
    return this;
  }

  /** Returns whether the thread has written the topic at `index` again. */
  isFollowed(index: number): boolean {
    const fingerprint = this.fingerprints[index]!;
    for (let later = this.next; later !== null; later = later.next)
      if (later.fingerprints.includes(fingerprint)) return true;
    return this.fingerprints.includes(fingerprint, index + 1);
  }
}
