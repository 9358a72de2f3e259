import { ByteWriter } from '../../../common/base/bytes.js';
import { type StoredSubscription, writeFilters } from '../../../common/contract/subscription.js';
import { type Boundary, contains, onlyKey } from '../../kv/kv.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import { type Client, InboxKeys } from '../format/keys.js';
import { READ } from '../format/read-kinds.js';

/** A READ that would name more bytes of filters waits for the whole set instead. */
const NAMED_BYTES_MAX = 256 * 1024; // @tiny 8 64
/** Further clients get another READ once the filters of one have this many characters. */
const SHARED_LENGTH_MAX = 16 * 1024; // @tiny 4 32

/** A client whose CONNACK or SUBACK waits for its filters. */
interface Waiter {
  readonly tenant: string;
  /** The key of the client. */
  readonly span: Boundary;
  readonly filters: readonly string[];
  done(isInEffect: boolean): void;
}

/**
 * Asks the leader of a client's range to confirm that all nodes know the client's stored filters (range-filters.ts).
 * That READ can be repeated at any leader, and it holds up no proposal. The clients of one turn share a READ if they
 * have the same tenant and range, so a returning fleet adds few requests to a leader that is busy already.
 */
export class FilterBarriers {
  private readonly directory: RangeDirectory;
  private readonly reads: RangeReads;
  private readonly keys = new InboxKeys();
  private readonly writer = new ByteWriter(256);
  private readonly gathered: Waiter[] = [];
  /** The number of times that each thread has died. */
  private readonly deaths = new Map<number, number>();

  constructor(directory: RangeDirectory, reads: RangeReads) {
    this.directory = directory;
    this.reads = reads;
  }

  /**
   * Calls `done` with true when all nodes send a client's range the messages for these subscriptions, which the range has
   * stored, and with false after a time-out. It is not called if the thread `peer` dies first.
   */
  whenInEffect(
    peer: number,
    { tenant, clientId }: Client,
    subscriptions: readonly StoredSubscription[],
    done: (isInEffect: boolean) => void,
  ): void {
    const filters = subscriptions.map(({ filter }) => filter);
    if (filters.length === 0) return done(true);
    const deaths = this.deaths.get(peer);
    this.gathered.push({
      tenant,
      span: onlyKey(this.keys.client(tenant, clientId)),
      filters,
      done: isInEffect => {
        if (this.deaths.get(peer) === deaths) done(isInEffect);
      },
    });
  }

  get isPending(): boolean {
    return this.gathered.length > 0;
  }

  /** Sends the requests that have gathered. Call it after each turn of the store. */
  flush(): void {
    if (this.gathered.length === 0) return;
    const batches = new Map<string, { readonly waiters: Waiter[]; length: number }>();
    for (const waiter of this.gathered.splice(0)) {
      const name = `${this.directory.find(waiter.span.start)?.range} ${waiter.tenant}`;
      const batch = batches.get(name) ?? { waiters: [], length: 0 };
      batch.waiters.push(waiter);
      for (const filter of waiter.filters) batch.length += filter.length;
      if (batch.length < SHARED_LENGTH_MAX) batches.set(name, batch);
      else {
        batches.delete(name);
        this.request(batch.waiters);
      }
    }
    for (const { waiters } of batches.values()) this.request(waiters);
  }

  private request(waiters: readonly Waiter[]): void {
    const { tenant, span } = waiters[0]!;
    writeFilters(this.writer.reset().text(tenant), [...new Set(waiters.flatMap(({ filters }) => filters))]);
    const named = this.writer.length > NAMED_BYTES_MAX ? {} : { body: this.writer.copy() };
    this.reads.request({ kind: READ.ANNOUNCE, span, atLeader: true, ...named }, response => {
      for (const waiter of waiters) {
        if (response === undefined) waiter.done(false);
        else if (contains(response.boundary, waiter.span.start)) waiter.done(true);
        // The range has split since the request.
        else this.gathered.push(waiter);
      }
    });
  }

  peerLost(peer: number): void {
    this.deaths.set(peer, (this.deaths.get(peer) ?? 0) + 1);
  }
}
