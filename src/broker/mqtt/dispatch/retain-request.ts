import { ByteReader } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { DROP_TEXTS } from '../../../common/contract/drops.js';
import { readExceededQuota, readPartReplies } from '../../../common/contract/retain.js';
import { partOf } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import { overQuota } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import { quotaReached, type Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { WorkLimit } from '../thread/work-limit.js';
import { AckCall, countRefusal } from './ack-call.js';
import type { OvertakenWrites } from './overtaken-writes.js';
import type { WrittenTopics } from './written-topics.js';

/** Further messages join a request only up to this much memory. */
const COST_BYTES_MAX = 32 * 1024; // @tiny 1024 4096

/** The part of retains.ts that its calls need. */
export interface RetainSender {
  readonly drops: Drops;
  readonly overtaken: OvertakenWrites;
  send(publication: Publication, call: Call): void;
  onStored(publication: Publication): void;
}

/** Takes the outcome of a message, or of a batch, whose source awaits it. */
export class RetainCall extends AckCall {
  private readonly retains: RetainSender;

  constructor(retains: RetainSender, publication: Publication, publisher: Source) {
    super(retains.drops, publication, publisher);
    this.retains = retains;
  }

  /** After LIMIT, the message is still delivered. Only a publisher with reason codes learns that it is not retained. */
  override onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.OK) this.retains.onStored(this.publication);
    if (status === STATUS.GONE) {
      countRefusal(this.drops, status, this.publisher);
      this.publisher.onSuperseded();
      return this.publisher.settle(this.publication);
    }
    if (status === STATUS.LIMIT) {
      this.countDrop(status);
      const quota = readExceededQuota(body);
      if (quota !== undefined) this.tenant.account?.countRefusal();
      this.publication.refuse(overQuota(quota === undefined ? DROP_TEXTS.retain_limit : quotaReached(quota)));
    }
    super.onReply(status === STATUS.LIMIT ? STATUS.OK : status, body);
  }

  send(): void {
    this.retains.send(this.publication, this);
  }

  /** The store may have accepted a newer value meanwhile, which this one must not replace. */
  protected override repeat(): void {
    this.retains.send(this.publisher.newestRetained(this.publication), this);
  }
}

/** Takes the outcome of each of `count` messages at QoS 0, of which no copy is kept. */
export class UnawaitedCall implements Call {
  readonly count: number;
  private readonly drops: Drops;
  private readonly source: Source;

  constructor(drops: Drops, count: number, source: Source) {
    this.drops = drops;
    this.count = count;
    this.source = source;
  }

  onReply(status: Status): void {
    if (status !== STATUS.OK) countRefusal(this.drops, status, this.source);
  }

  onLost(): void {
    this.onReply(STATUS.UNAVAILABLE);
  }
}

type Outcome = (call: Call) => void;

/**
 * One RETAIN_BATCH, which holds the messages and batches of any connections of a tenant. A message of a batch gets a
 * publication and a call only if its own reply is more than a bare OK. It is then also repeated by itself.
 */
export class RetainRequest implements Call {
  /** Each message or batch takes its own slot of the thread's work in progress, because each may need a read of the disk. */
  readonly isUnlimited = true;
  readonly inner: RetainCall | UnawaitedCall;
  readonly tenant: Tenant;
  readonly topics: WrittenTopics | null;
  private readonly retains: RetainSender;
  private readonly calls: RetainRequest['inner'][] = [];
  private readonly limit: WorkLimit | undefined;
  private readonly slots: number[] = [];
  private readonly kind: number;
  private costBytes = 0;

  constructor(retains: RetainSender, first: Publication, call: RetainRequest['inner'], limit?: WorkLimit) {
    this.retains = retains;
    this.limit = limit;
    this.inner = call;
    this.tenant = first.topic!.tenant;
    this.topics = retains.overtaken.beginRequest(this.tenant);
    this.kind = kindOf(first, call);
  }

  takes(publication: Publication, call: RetainRequest['inner']): boolean {
    const isAlike = publication.topic!.tenant === this.tenant && kindOf(publication, call) === this.kind;
    return isAlike && this.costBytes + publication.costBytes <= COST_BYTES_MAX;
  }

  add(publication: Publication, call: RetainRequest['inner']): void {
    this.calls.push(call);
    if (this.limit !== undefined) this.slots.push(this.limit.begin());
    this.costBytes += publication.costBytes;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status !== STATUS.OK) {
      const rest = body.raw(body.remaining);
      return this.end(() => call => call.onReply(status, new ByteReader(rest)));
    }
    const listed = readPartReplies(body).reverse();
    this.end(index => {
      if (listed.at(-1)?.index !== index) return undefined;
      const { reply } = listed.pop()!;
      return call => call.onReply(reply[0] as Status, new ByteReader(reply, 1));
    });
  }

  onLost(reason: StoreLoss): void {
    this.end(() => call => call.onLost(reason));
  }

  /** `outcomeOf` is asked for each message in order, and returns undefined for a bare OK. */
  private end(outcomeOf: (index: number) => Outcome | undefined): void {
    const { overtaken } = this.retains;
    for (const slot of this.slots) this.limit!.end(slot);
    let index = 0;
    for (const call of this.calls) {
      const isAwaited = call instanceof RetainCall;
      const { count } = isAwaited ? call.publication : call;
      for (let at = 0; at < count; at++, index++) {
        outcomeOf(index)?.(isAwaited ? this.callOfPart(call, at, index) : overtaken.watch(null, call));
      }
      if (isAwaited) call.publisher.settle(call.publication);
    }
  }

  private callOfPart({ publication, publisher }: RetainCall, at: number, index: number): Call {
    const { retains, topics } = this;
    const part = partOf(publication, at);
    part.waits++;
    if (part !== publication) publication.awaitSlice(part, at);
    const call = new RetainCall(retains, part, publisher);
    return retains.overtaken.watch(topics && { publication: part, topics, index }, call);
  }
}

/** The first message of a request decides whether the store flushes it, and whether a full disk refuses it. */
function kindOf({ qos, payloadBytes }: Publication, call: Call): number {
  return (qos === 0 ? 1 : 0) | (payloadBytes === 0 ? 2 : 0) | (call instanceof RetainCall ? 4 : 0);
}
