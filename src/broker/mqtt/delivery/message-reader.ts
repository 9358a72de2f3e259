import type { ByteReader } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { writeSeqs } from '../../../common/contract/inbox-messages.js';
import { callback } from '../peers/caller.js';
import { lossOf } from '../peers/store-loss.js';
import type { InboxQueue } from './inbox-queue.js';
import type { MessageCache, StoredMessage } from './message-cache.js';
import type { StoredDelivery } from './stored-delivery.js';

/** One request ends with the message that reaches this size, and no request starts while that much is under way. */
const REQUEST_BYTES = 512 * 1024; // @tiny 256 4096
const UNDER_WAY_BYTES = 4 * 1024 * 1024; // @tiny 256 8192
/** A request counts as under way until the end of its period, which has this many ticks of 100 ms. */
const PERIOD_TICKS = 10;

/** One INBOX_READ, and the queues that wait for it. The deliveries are those of the first queue. */
interface Request {
  readonly queues: InboxQueue[];
  readonly deliveries: StoredDelivery[];
  bytes: number;
}

/**
 * Reads the content of queued messages from the store: bodies, of which a push has only the Reference, and messages that
 * the cache has evicted. A queue asks when it can send them, and all queues of a message wait for the same request.
 */
export class MessageReader {
  private readonly cache: MessageCache;
  private readonly requests = new Map<StoredMessage, Request>();
  private readonly unsent = new Fifo<Request>();
  private underWayBytes = 0;
  private ticks = 0;
  private period = 0;

  constructor(cache: MessageCache) {
    this.cache = cache;
  }

  /** Reads the content of `deliveries[from]`, and of further ones before `to`. `queue.onRead` follows in any case. */
  read(queue: InboxQueue, deliveries: readonly StoredDelivery[], from: number, to: number): void {
    const { cache, requests } = this;
    const running = requests.get(deliveries[from]!.entry.message);
    if (running !== undefined) return void running.queues.push(queue);
    const request: Request = { queues: [queue], deliveries: [], bytes: 0 };
    for (let at = from; at < to && request.bytes < REQUEST_BYTES; at++) {
      const { message } = deliveries[at]!.entry;
      if (requests.has(message) || cache.get(message) !== null) continue;
      requests.set(cache.hold(message), request);
      request.deliveries.push(deliveries[at]!);
      request.bytes += message.bytes;
    }
    this.unsent.push(request);
    this.sendDue();
  }

  private sendDue(): void {
    while (this.unsent.length > 0 && this.underWayBytes < UNDER_WAY_BYTES) this.send(this.unsent.shift()!);
  }

  private send(request: Request): void {
    const { period } = this;
    const { session, store, attachment } = request.queues[0]!;
    const { caller } = session.router;
    const end = (status: Status, body?: ByteReader, reason = lossOf(status)) => {
      if (period === this.period) this.underWayBytes -= request.bytes;
      if (status === STATUS.OK) this.fill(request, body!);
      // Without a majority the queue asks again, as it would go on waiting for a push.
      else if (status !== STATUS.NO_QUORUM && !session.ended) session.onStoreLost(reason);
      this.finish(request);
    };
    const call = callback(end, reason => end(STATUS.UNAVAILABLE, undefined, reason));
    const seqs = request.deliveries.map(({ seq }) => seq);
    this.underWayBytes += request.bytes;
    writeSeqs(caller.begin(OP.INBOX_READ, call), attachment, seqs);
    caller.send(store);
  }

  private fill({ deliveries }: Request, body: ByteReader): void {
    for (const delivery of deliveries) {
      if (body.u32() === 0) delivery.isDropped = true;
      else this.cache.fill(delivery.entry.message, body);
    }
  }

  private finish({ queues, deliveries }: Request): void {
    for (const { entry } of deliveries) this.requests.delete(entry.message);
    for (const queue of queues) queue.onRead();
    for (const { entry } of deliveries) this.cache.settle(entry.message);
    this.cache.trim();
    this.sendDue();
  }

  /** Stops counting old requests, so that a range without a leader does not hold up the others. */
  tick(): void {
    if (++this.ticks % PERIOD_TICKS !== 0) return;
    this.period++;
    this.underWayBytes = 0;
    this.sendDue();
  }
}
