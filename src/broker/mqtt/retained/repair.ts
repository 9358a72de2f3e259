import { Message } from '../../../common/contract/message.js';
import { decodeOrigin } from '../../../common/contract/origin.js';
import { REPAIR } from '../../../common/contract/queue-repair.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import { REASON } from '../../codec/codec.js';
import { markQueueEnd, type QueueMark, reportRepair } from '../delivery/inbox-requests.js';
import { sendPaced } from '../delivery/join-line.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import { ordinarySubscriptionsTo } from '../delivery/read-acl.js';
import { markAsLookedUp } from '../message/looked-up.js';
import { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import { copiesOf } from '../routing/subscriber-list.js';
import type { MemoryAccount } from '../thread/memory-ledger.js';
import type { OrderedSession } from './output-order.js';
import { type Debt, OwedTopics, UnnamedDebt } from './owed-topics.js';
import { RetainedFeed } from './retained-feed.js';
import { PAGE_BYTES } from './retained-lookups.js';
import { readTopics } from './topic-reader.js';
import { TopicTimes } from './topic-times.js';

const UNNAMED_CELLS = 2 ** 17; // @tiny 4 1024
const TOO_MANY_MISSED =
  'this client has missed more retained messages or deletions than the node can repeat; connect and subscribe again';

/** The repairs of one thread. */
export class Repairs {
  readonly all = new Set<Repair>();
  readonly account: MemoryAccount;
  readonly unnamedTimes: TopicTimes;

  constructor(account: MemoryAccount, keys: HashKeys) {
    this.unnamedTimes = new TopicTimes(keys, UNNAMED_CELLS);
    this.account = account;
    account.free = (tenant, bytesMax) => {
      const own = [...this.all].filter(({ session }) => session.tenant.name === tenant);
      for (const isAll of [false, true])
        for (const repair of own.sort((one, other) => other.bytes - one.bytes))
          if (account.chargeOf(tenant) > bytesMax) repair.giveUpNames(isAll);
    };
  }

  /** A buffer that new messages keep filled never drains, so nothing else may resume such a session. */
  tick(): void {
    for (const { session } of this.all) if (session.canWrite()) session.connection.resumeSending();
  }
}

/** The present value of an owed topic. It is void once the topic has another debt, or none. */
interface Value {
  readonly topic: string;
  readonly debt: Debt;
  readonly message: Publication | undefined;
}

/** Sends a session the topics that it is owed (owed-topics.ts). The object exists only while something is owed. */
export class Repair extends OwedTopics {
  private readonly repairs: Repairs;
  /** The values that wait for room, last first. */
  private values: Value[] = [];
  /** The end of the stored queue after the values were read. */
  private mark: QueueMark | null = null;
  private awaitsReply = false;
  /** The state of the stored queue's debt (contract/queue-repair.ts). */
  private stored: 'none' | 'announced' | 'due' | 'running' = 'none';

  constructor(session: OrderedSession, repairs: Repairs) {
    super(session, repairs.account, repairs.unnamedTimes);
    this.repairs = repairs;
    repairs.all.add(this);
  }

  /** The reply to an ATTACH announces a debt, and a push makes it due. */
  onStoredDebt(state: 'announced' | 'due'): void {
    this.stored = state;
    this.expectLookupByTime();
  }

  /** Takes the next step for which the session has room. */
  pump(): void {
    const { session, named, values } = this;
    const { queue, retainedFeed } = session;
    if (this.awaitsReply || session.outputOrder !== null || queue.qos0Paths?.isMoving) return;
    while (values.length > 0 && this.send(values.at(-1)!)) values.pop();
    if (values.length > 0 || !queue.canSendNow(0)) return;
    if (named.size > 0) this.read();
    if (!queue.canSendNow(1) || retainedFeed?.hasLookups || this.awaitsReply) return;
    if (this.isIncomplete && this.stored === 'none') this.disconnect();
    else if (this.stored === 'due') this.takeStoredDebt();
    else if (this.unnamed !== null) this.lookUpByTime(this.unnamed);
    else if (retainedFeed === null && named.size + values.length === 0 && this.stored !== 'announced')
      this.finish();
  }

  /** The stored queue keeps its debt until the client has acknowledged the deletions, or is told that it lacks some. */
  private finish(): void {
    const { storedQueue } = this.session;
    if (this.isIncomplete) return this.disconnect();
    if (storedQueue?.hasUnqueued) return;
    if (this.stored === 'running') reportRepair(storedQueue!, REPAIR.NONE, null);
    this.close();
  }

  private read(): void {
    const { session, named } = this;
    const debts = new Map<string, Debt>();
    const topics = named.entries().map(([topic, debt]) => {
      debts.set(topic, debt);
      return topic;
    });
    const bytesMax = Math.min(PAGE_BYTES, session.connection.policy.limits.connectionBufferBytesMax / 4);
    this.awaitsReply = true;
    readTopics(session, topics, Math.floor(bytesMax), read => {
      this.values = Array.from(read, ([topic, message]) => ({ topic, debt: debts.get(topic)!, message }));
      this.values.reverse();
      if (session.storedQueue === null) this.onRead(null);
      else markQueueEnd(session.storedQueue, mark => this.onRead(mark));
    });
  }

  private onRead(mark: QueueMark | null): void {
    this.mark = mark;
    this.awaitsReply = false;
    this.pump();
    this.session.turns.endTurn();
  }

  /** Returns false if the value must go on waiting. */
  private send({ topic, debt, message }: Value): boolean {
    const { session } = this;
    const { queue, storedQueue, conflated } = session;
    if (this.named.get(topic) !== debt) return true;
    if (debt.isSuspicion && conflated?.mayHold(topic)) return false;
    const value = message?.cloneForRepublish() ?? deletionOf(topic, debt.qos, debt.sinceMs);
    const copies = !debt.isCovered && isOwed(debt, message) ? this.copiesFor(topic, debt, value) : [];
    // Like a live message, a value at QoS 0 passes the queue. A deletion may have had any QoS, and may wait there itself.
    const followsQueue = (message === undefined || value.qos > 0) && copies.some(({ qos }) => qos > 0);
    if (!queue.canSendNow(0)) return false;
    if ((followsQueue || debt.isCovered) && !(storedQueue?.hasReached(this.mark!) ?? queue.canSendNow(1)))
      return false;
    // The inbox brings each value of QoS 1 or 2, but nothing that is absent.
    const passesInbox = storedQueue !== null && message === undefined && followsQueue && value.qos > 0;
    if (passesInbox && storedQueue.isWindowFull) return false;
    this.settle(topic);
    value.origin = null;
    value.retain = true;
    if (debt.lookedUpFor !== undefined) markAsLookedUp(value);
    for (const subscription of copies) {
      const qos = Math.min(value.qos, subscription.qos);
      if (qos === 0) sendPaced(session, value, subscription);
      else if (passesInbox) storedQueue.sendUnqueued(value, subscription);
      else if (!value.retain && queue instanceof MemoryQueue) queue.offerRetained(value, subscription, qos);
      else queue.offer(value, subscription, qos);
    }
    return true;
  }

  private copiesFor(topic: string, debt: Debt, value: Publication): readonly Subscription[] {
    const { session } = this;
    const isOwn = value.origin !== null && decodeOrigin(value.origin).clientId === session.clientId;
    const readable = ordinarySubscriptionsTo(session, topic).filter(
      one =>
        debt.lookedUpFor?.has(one.filter) !== false &&
        !(one.noLocal && isOwn && debt.lookedUpFor === undefined) &&
        session.readAcl?.allows(one, topic) !== false &&
        (debt.isSuspicion || !session.conflated?.supersedes(one, value)),
    );
    return copiesOf(readable);
  }

  private takeStoredDebt(): void {
    const { session } = this;
    this.stored = 'running';
    this.awaitsReply = true;
    reportRepair(session.storedQueue!, REPAIR.RUNNING, debt => {
      if (session.ended) return;
      this.oweStored(debt);
      this.awaitsReply = false;
      this.pump();
    });
  }

  private lookUpByTime(debt: UnnamedDebt): void {
    const { session } = this;
    this.unnamed = null;
    (session.retainedFeed ??= new RetainedFeed(session)).repair([...debt.filters], {
      owes: (found, subscription, wasQueued) => this.owes(debt, found, subscription, wasQueued),
      onFailed: () => {
        for (const [qos, sinceMs] of debt.sinceMs.entries())
          (this.unnamed ??= new UnnamedDebt()).add(debt.filters, qos, sinceMs, debt.notedFromMs[qos]!);
      },
    });
  }

  private disconnect(): void {
    const { connection, queue, storedQueue, io } = this.session;
    if (connection.unsentBytes + queue.inflightCount > 0) return;
    if (this.stored === 'running') reportRepair(storedQueue!, REPAIR.NONE, null);
    io.clientLog.rejected(connection, { reasonCode: REASON.quotaExceeded }, TOO_MANY_MISSED);
    connection.disconnect(REASON.quotaExceeded, TOO_MANY_MISSED, 'keep-will');
  }

  close(): void {
    this.clear();
    this.repairs.all.delete(this);
    this.session.connection.owed = null;
  }
}

/** `message` is the topic's present value, or undefined if it has none. */
function isOwed({ isSuspicion, mayLoseName, sinceMs }: Debt, message: Publication | undefined): boolean {
  if (message === undefined) return !isSuspicion || !mayLoseName;
  // An older value means that the store has not taken the dropped one.
  return message.publishedAtMs >= sinceMs && (!isSuspicion || message.qos === 0);
}

function deletionOf(topic: string, qos: number, publishedAtMs: number): Publication {
  return Publication.of(Object.assign(new Message(), { topic: Buffer.from(topic), qos, publishedAtMs }));
}
