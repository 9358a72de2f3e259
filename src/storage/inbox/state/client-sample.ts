import { hashText } from '../../../common/base/hash.js';
import { partitionPoint } from '../../../common/base/search.js';
import { latin1 } from '../../kv/keys.js';
import type { Boundary } from '../../kv/kv.js';
import { type Client, InboxKeys } from '../format/keys.js';

/** With this many, a range that holds a tenth of a store's sessions has its median within 5 % of the middle. */
const CLIENTS_MAX = 4096;
const ALL_HASHES = 2 ** 32;
const SEED = 0x5a3c_9e17;

/**
 * Samples the clients of all sessions in a store, to find the middle of a range without reading it. The sample holds
 * the clients whose hash is below a limit, which is halved whenever there are too many.
 */
export class ClientSample {
  /** The keys of the clients in order, with one character per byte. */
  private entries: { readonly key: string; readonly hash: number }[] = [];
  private limit = ALL_HASHES;
  private readonly keys = new InboxKeys();

  add(client: Client): void {
    const hash = hashOf(client);
    if (hash >= this.limit) return;
    const key = this.keyOf(client);
    this.entries.splice(this.rankOf(key), 0, { key, hash });
    if (this.entries.length <= CLIENTS_MAX) return;
    this.limit /= 2;
    this.entries = this.entries.filter(entry => entry.hash < this.limit);
  }

  remove(client: Client): void {
    if (hashOf(client) >= this.limit) return;
    const key = this.keyOf(client);
    const at = this.rankOf(key);
    if (this.entries[at]?.key === key) this.entries.splice(at, 1);
    if (this.entries.length === 0) this.clear();
  }

  clear(): void {
    this.entries = [];
    this.limit = ALL_HASHES;
  }

  /** Returns the key of the middle client of a range, or undefined if the sample has fewer than two there. */
  medianOf({ start, end }: Boundary): Uint8Array | undefined {
    const [first, last] = [this.rankOf(latin1(start)), this.rankOf(latin1(end))];
    return last - first < 2 ? undefined : Buffer.from(this.entries[(first + last) >>> 1]!.key, 'latin1');
  }

  private keyOf({ tenant, clientId }: Client): string {
    return latin1(this.keys.client(tenant, clientId));
  }

  /** Returns the number of sampled clients below a key. */
  private rankOf(key: string): number {
    return partitionPoint(this.entries, entry => entry.key < key);
  }
}

function hashOf({ tenant, clientId }: Client): number {
  return hashText(clientId, hashText(tenant, SEED)) >>> 0;
}
