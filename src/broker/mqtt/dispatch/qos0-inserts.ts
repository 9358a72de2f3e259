import type { ByteReader } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { INSERT_RESULT } from '../../../common/contract/inbox.js';
import { readInserted, writeInsert, writeTargets } from '../../../common/contract/inbox-messages.js';
import { Message, NO_CAPACITY } from '../../../common/contract/message.js';
import {
  type EncodedSpans,
  hasInsertSpans,
  WHOLE_TENANT,
  writeInsertSpans,
} from '../../../common/contract/spans.js';
import { BatchParts, partOf } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Source, StoreRoute } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import type { Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { DropLog } from './drop-log.js';

/** A tenant's unanswered requests take at most this much, which is well below a ring, so that no publisher is paused. */
const OPEN_BYTES_MAX = 512 * 1024; // @tiny 1 4096
/** The approximate size of a request without its topic and payload, and of its state in the store. */
const REQUEST_BYTES = 128;

const NO_TARGETS: readonly InboxTarget[] = [];

/** The inserts of one tenant, in their order. A tenant whose store does not answer delays no other. */
class Line {
  readonly waiting = new Fifo<Qos0Insert>();
  /** The inserts that were sent, from the oldest unanswered one on. */
  readonly open = new Fifo<Qos0Insert>();
  openBytes = 0;
  /** True from a drop until the next answer. Further messages are dropped meanwhile, so that the queues get one gap. */
  isCut = false;

  get last(): Qos0Insert {
    const fifo = this.waiting.length > 0 ? this.waiting : this.open;
    return fifo.at(fifo.length - 1)!;
  }
}

/** A message or a batch on its way to the stores. */
class Qos0Insert {
  readonly copy: Publication;
  readonly tenant: Tenant;
  readonly publisher: string;
  readonly route: StoreRoute | undefined;
  readonly spans: EncodedSpans | null;
  readonly targets: readonly InboxTarget[];
  unanswered: number;
  /** The flushes that wait for this insert and all earlier ones of its line. */
  watchers: (() => void)[] | null = null;

  constructor(publication: Publication, source: Source, member: InboxTarget | undefined) {
    const topic = publication.topic!;
    this.copy = publication.copyForLater();
    this.tenant = topic.tenant;
    this.publisher = source.clientId;
    this.route = source.storeRoute;
    this.spans = member === undefined ? topic.receivers.spans : null;
    this.targets = member === undefined ? NO_TARGETS : [member];
    this.unanswered = publication.count;
  }

  get requestBytes(): number {
    const { count, topicBytes, costBytes } = this.copy;
    return costBytes + (count - 1) * (REQUEST_BYTES + topicBytes.length);
  }
}

/**
 * Sends QoS 0 messages to the ranges, which queue them for absent sessions (contract/qos0.ts). No publisher waits for
 * these requests or for their turn. If the stores are too slow, the messages wait here, and are finally dropped.
 */
export class Qos0Inserts {
  private readonly router: Pick<Router, 'caller' | 'stores'>;
  private readonly drops: Drops;
  private readonly dropLog: DropLog;
  /** The lines that are not empty, by tenant. */
  private readonly lines = new Map<string, Line>();
  /** The memory of the waiting inserts. */
  private readonly memory: MemoryAccount;
  private readonly message = new Message();
  private readonly parts = new BatchParts();

  constructor(router: Qos0Inserts['router'], drops: Drops, dropLog: DropLog, memory: MemoryAccount) {
    this.router = router;
    this.drops = drops;
    this.dropLog = dropLog;
    this.memory = memory;
    memory.free = (tenant, bytesMax) => this.dropNewest(tenant, bytesMax);
  }

  /** Inserts a message for the stored sessions that subscribe to its topic, or else for a member of a shared group. */
  insert(publication: Publication, source: Source, member?: InboxTarget): void {
    const { name } = publication.topic!.tenant;
    let line = this.lines.get(name);
    if (line === undefined) this.lines.set(name, (line = new Line()));
    if (line.isCut) {
      this.memory.lackedBytes += publication.costBytes;
      return this.drops.drop('store_behind', publication, source);
    }
    const insert = new Qos0Insert(publication, source, member);
    if (line.openBytes < OPEN_BYTES_MAX) return this.send(line, insert);
    line.waiting.push(insert);
    this.memory.charge(name, insert.copy.costBytes);
    this.memory.trim();
  }

  private dropNewest(tenant: string, bytesMax: number): void {
    const line = this.lines.get(tenant)!;
    line.isCut = true;
    while (this.memory.chargeOf(tenant) > bytesMax) {
      const { copy, publisher, watchers } = line.waiting.pop()!;
      this.memory.charge(tenant, -copy.costBytes);
      if (watchers !== null) (line.last.watchers ??= []).push(...watchers);
      this.drops.drop('store_behind', copy, publisher);
    }
  }

  /** Takes a callback from `add` for each tenant with inserts, and calls it when the stores have answered those. */
  watch(add: () => () => void): void {
    for (const { last } of this.lines.values()) (last.watchers ??= []).push(add());
  }

  private send(line: Line, insert: Qos0Insert): void {
    const { parts } = this;
    line.open.push(insert);
    line.openBytes += insert.requestBytes;
    for (let part = parts.first(insert.copy), index = 0; part !== null; part = parts.next(), index++)
      this.request(line, insert, part, index);
  }

  private request(line: Line, insert: Qos0Insert, publication: Publication, index: number): void {
    const { caller, stores } = this.router;
    const { tenant, route, spans, targets } = insert;
    const store = stores.forInsert(tenant, route, spans);
    route?.onSent(store, true);
    const call: Call = {
      isUnlimited: true,
      onReply: (status, body) => this.onReply(line, insert, index, status === STATUS.OK ? body : status),
      onLost: () => this.onReply(line, insert, index, STATUS.UNAVAILABLE),
    };
    const writer = caller.begin(OP.INBOX_INSERT, call);
    const message = publication.toMessage(this.message);
    const noCapacity = tenant.account?.hasCapacityForQos0 === false ? NO_CAPACITY.OTHERS : 0;
    writeInsert(writer, tenant.name, 0, 0, insert.publisher, spans !== null, message, noCapacity);
    const hasSpans = hasInsertSpans(spans ?? WHOLE_TENANT, targets);
    writeTargets(writer, targets, insert.copy.deduplicationId, hasSpans);
    if (hasSpans) writeInsertSpans(writer, spans ?? WHOLE_TENANT, targets);
    caller.send(store);
  }

  private onReply(line: Line, insert: Qos0Insert, index: number, reply: ByteReader | Status): void {
    if (typeof reply !== 'number') this.onInserted(insert, index, reply);
    else this.drops.drop('store_unavailable', partOf(insert.copy, index), insert.publisher);
    if (--insert.unanswered > 0) return;
    const { open, waiting } = line;
    line.openBytes -= insert.requestBytes;
    line.isCut = false;
    while (waiting.length > 0 && line.openBytes < OPEN_BYTES_MAX) {
      this.memory.charge(insert.tenant.name, -waiting.at(0)!.copy.costBytes);
      this.send(line, waiting.shift()!);
    }
    const watchers: (() => void)[] = [];
    while (open.at(0)?.unanswered === 0) watchers.push(...(open.shift()!.watchers ?? []));
    if (open.length === 0) this.lines.delete(insert.tenant.name);
    for (const done of watchers) done();
  }

  private onInserted({ copy, tenant, route, publisher }: Qos0Insert, index: number, reply: ByteReader): void {
    const { dropped, named } = readInserted(reply);
    route?.onStored(true);
    this.drops.count('queue_full', dropped - named.length);
    for (const { clientId, result } of named) {
      const message = partOf(copy, index);
      // The member that the group has drawn does not queue QoS 0.
      if (result === INSERT_RESULT.GONE) this.drops.drop('no_receiver', message, publisher);
      else {
        this.drops.drop(
          result === INSERT_RESULT.DROPPED_OLDEST ? 'displaced' : 'queue_full',
          message,
          clientId,
        );
        this.dropLog.queueFull(tenant.name, clientId, 'qos0');
      }
    }
  }
}
