import { type HashKeys, hashBytes, mix } from '../../../common/topic/hash.js';
import type { Tenant } from '../message/tenant.js';
import { copyOfName, Topic } from '../message/topic.js';

const PLACES = 16_384; // @tiny 2 16
/** Longer names are not remembered, so that the names take at most 8 MiB. */
const NAME_BYTES_MAX = 512; // @tiny 8 16

/**
 * Makes the `Topic` for a name, and remembers those that come again soon, so that they keep their receivers.
 *
 * The hash of a name selects its only place. A topic enters if no other name has come to that place since it last did.
 * Topics that are rare or used once therefore displace nothing, and die young. Nothing here is invalidated, because a
 * topic's receivers are checked by their version.
 */
export class RecentTopics {
  /** The number of names that were found. */
  hits = 0;
  private readonly keys: HashKeys;
  private readonly topics: (Topic | null)[] = new Array(PLACES).fill(null);
  /** For each place, the hash of its topic and that of the last name. */
  private readonly hashes = new Int32Array(PLACES * 2);

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  get(tenant: Tenant, bytes: Buffer, start: number, end: number): Topic {
    const { hashes } = this;
    const hash = mix(hashBytes(this.keys, bytes, start, end) ^ tenant.hash);
    const place = hash & (PLACES - 1);
    const isRepeated = hashes[place * 2 + 1] === hash;
    hashes[place * 2 + 1] = hash;
    const known = hashes[place * 2] === hash ? this.topics[place]! : null;
    if (known !== null && known.tenant === tenant && known.isNamed(bytes, start, end)) {
      this.hits++;
      return known;
    }
    const isKept = isRepeated && end - start <= NAME_BYTES_MAX;
    const topic = new Topic(tenant, copyOfName(bytes, start, end, isKept));
    if (isKept) {
      hashes[place * 2] = hash;
      this.topics[place] = topic;
    }
    return topic;
  }

  /** Forgets all topics, and with them the sessions and tenants that only they still refer to. */
  clear(): void {
    this.topics.fill(null);
  }
}
