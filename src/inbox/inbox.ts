import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { STATUS } from '../contract/contract.js';
import { readFilters, readSubscriptions } from '../contract/subscription.js';
import { ImportProgress } from '../kv/coprocessor/import-progress.js';
import type { Placements } from '../kv/coprocessor/placements.js';
import type { KvReader, KvWriter } from '../kv/engine/engine.js';
import { compareKeys, kindAt, SERVICE, tenantOf } from '../kv/keys.js';
import {
  type Boundary,
  type Coprocessor,
  isEmpty,
  NO_HINTS,
  type RangeHints,
  type RangeSplit,
} from '../kv/kv.js';
import { SPLIT_NEEDS_UPGRADE, SPLIT_VERSION } from '../kv/replicated/records.js';
import { INBOX_COMMAND } from './state/commands.js';
import { Adoption } from './state/import.js';
import { Insertion } from './state/insertion.js';
import { KIND } from './state/keys.js';
import { SessionLifecycle } from './state/lifecycle.js';
import { Publishers } from './state/publisher-dedup.js';
import { Queue, type QueuedSink } from './state/queue.js';
import { RangeMeta } from './state/range-meta.js';
import { rekey } from './state/rekey.js';
import type { Sessions } from './state/sessions.js';
import { weigh } from './state/tenant-state.js';

/**
 * Room `inbox`: persistent sessions, what they subscribe to, and what waits for them. contract/inbox.ts says what
 * each request means. They are those of the whole cluster: ranges of which every store has a replica (kv/replicated), divided
 * between any two clients. The coprocessor here is what all replicas of a range do alike; service/service.ts is what each node does for
 * its own connections, and one of them for all.
 *
 *   state/keys.ts, state/commands.ts   what is stored, and asked          state/range-meta.ts      what a range has for itself
 *   state/session.ts                   a session's record                 state/lifecycle.ts   how they begin, are left, and end; wills
 *   state/sessions.ts, state/tenant-state.ts    memory: of all, of a tenant        state/queue.ts          what waits, what was received
 *   state/subscribers.ts, state/deadlines.ts      who gets a message; what is due    state/publisher-dedup.ts     QoS 2 and order over several ranges
 *   state/insertion.ts                 into whose queues it goes          state/delivered-set.ts          who has it already
 *   service/service.ts                   requests of mqtt threads           service/range-router.ts        which ranges are asked
 *   service/dispatcher.ts                 who is served here, and how far    service/chunked-fanout.ts, state/subscriber-chunks.ts   messages for very many sessions
 *   service/sweeper.ts                 what nobody asks for               state/import.ts, state/rekey.ts   what older releases have stored
 *
 * Invariants
 * - A message is one command for a range, however many sessions match, up to a thousand: each replica finds them when it applies
 *   it. So what is said before it in the range (a subscription, a session's end) counts, and what comes later does not.
 * - Sequence numbers of a session rise by one per message queued and are never given twice, though the queue empties.
 * - Who has a session is named by `Session.attachment`. What any other connection says of it does nothing.
 * - An ATTACH that was held up, and whose client has been elsewhere since, takes and ends nothing.
 * - A session that is left and may expire has exactly one `x` entry, at `Session.dueMs`; a will that waits exactly one
 *   `v` entry, at `Session.willDueMs`. A will that is due leaves its session, and nobody attaches to a session of that
 *   client before it is published: who comes back and says "online" is not contradicted by what it left.
 * - What a command does depends on its bytes and the entries alone: limits come with the commands, and so does the time.
 * - The ranges of a store share one memory, so a division or a merge builds nothing anew. Each passes over what is not its own.
 *
 * Limits: queueMessagesMax, queueBytesMax per session with queueDropPolicy; deletions of an ended session are done
 * `COLLECT_MAX` entries at a time. One message for many sessions is stored once per session: at the sizes that are
 * common (below 200 bytes) a reference would cost as much as the copy, and removal would need counting. All subscriptions
 * are in memory, some 100 bytes each, and are read at the start. One thread applies all ranges of a store, so what a group
 * of stores takes in is bounded by that of the slowest node.
 *
 * Difference from BifroMQ: there an inbox is asked through its range's leader, and QoS 0 has a queue too; here each node
 * serves its clients from its own replica, live QoS 0 never touches the store, and packet ids follow from sequence numbers.
 */
export class InboxCoprocessor implements Coprocessor {
  readonly own: RangeMeta;
  readonly placements: Placements;
  readonly publishers: Publishers;
  private readonly sessions: Sessions;
  private readonly incarnation: SessionLifecycle;
  private readonly queue: Queue;
  private readonly insertion: Insertion;
  readonly adopted: ImportProgress;
  private readonly adoption: Adoption;
  private readonly applyListener: ApplyListener;
  private told = NO_HINTS;

  constructor(rangeId: number, sessions: Sessions, applyListener: ApplyListener) {
    this.applyListener = applyListener;
    this.sessions = sessions;
    this.own = new RangeMeta(rangeId);
    this.placements = this.own.placements;
    this.publishers = new Publishers(sessions, this.own);
    this.incarnation = new SessionLifecycle(sessions, this.own, attachment =>
      applyListener.taken(attachment),
    );
    this.queue = new Queue(sessions, this.own, this.publishers, applyListener.queued);
    this.insertion = new Insertion(sessions, this.own, this.publishers, this.queue);
    this.adopted = new ImportProgress(SERVICE.SESSIONS, rangeId);
    this.adoption = new Adoption(sessions, this.own, this.incarnation, this.queue, this.adopted);
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { queue, insertion, incarnation } = this;
    this.sessions.refresh(writer, writer);
    switch (input.u8()) {
      case INBOX_COMMAND.INSERT:
        return insertion.insert(input, writer, output);
      case INBOX_COMMAND.INSERT_SHARE:
        return insertion.insert(input, writer, output, { from: input.text(), to: input.text() });
      case INBOX_COMMAND.ACKED:
        return queue.acked(input, writer);
      case INBOX_COMMAND.RECEIVED:
        return queue.received(input, writer, output);
      case INBOX_COMMAND.RELEASED:
        return queue.released(input, writer, output);
      case INBOX_COMMAND.LIMITS:
        queue.limits = {
          ...{ queueMessagesMax: input.u53(), queueBytesMax: input.u53() },
          queueDropPolicy: input.u8() === 0 ? 'newest' : 'oldest',
        };
        return;
      case INBOX_COMMAND.ATTACH:
        return incarnation.attach(input, writer, output);
      case INBOX_COMMAND.DETACH:
        return incarnation.detach(input, writer, output);
      case INBOX_COMMAND.SUBSCRIBE:
        return this.subscribe(input, writer, output);
      case INBOX_COMMAND.UNSUBSCRIBE:
        return this.unsubscribe(input, writer, output);
      case INBOX_COMMAND.DETACH_STORE:
        return incarnation.detachStore(input, writer);
      case INBOX_COMMAND.EXPIRE:
        return incarnation.expire(input, writer);
      case INBOX_COMMAND.WILLS_DUE:
        return incarnation.willsDue(input, writer);
      case INBOX_COMMAND.WILL_DONE:
        return incarnation.willDone(input, writer);
      case INBOX_COMMAND.COLLECT:
        return incarnation.collectMore(input, writer);
      case INBOX_COMMAND.PLACE:
        return incarnation.reside(input, writer);
      case INBOX_COMMAND.ADD:
        return this.adoption.add(input, writer);
      case INBOX_COMMAND.ADD_QUEUED:
        return this.adoption.addQueued(input, writer);
      case INBOX_COMMAND.INSERT_PART:
        return insertion.insertPart(input, writer, output);
      case INBOX_COMMAND.RELEASE_PART:
        return this.publishers.releasePart(input, writer, output);
      case INBOX_COMMAND.MARK:
        return queue.mark(input, writer, output);
      case INBOX_COMMAND.FORGET:
        return this.publishers.forget(input, writer);
      case INBOX_COMMAND.NUMBERS:
        return void output.u53(this.own.nextNumber(input.u32()));
      case INBOX_COMMAND.ATTACH_AS:
        return incarnation.attach(input, writer, output, input.u53());
      case INBOX_COMMAND.REKEY:
        return rekey(this.sessions, this.own, input.text(), writer);
      default:
        assert(false, 'an inbox command is one of INBOX_COMMAND');
    }
  }

  private subscribe(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    const session = sessions.attachedIn(this.own, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (const subscription of readSubscriptions(input)) {
      const { filter, options, subscriptionId } = subscription;
      const key = sessions.keys.filter(session, filter);
      const former = writer.get(key);
      if (former !== undefined) {
        const view = sessions.reader.over(former);
        const replaced = { filter, options: view.u8(), subscriptionId: view.u32() };
        if (replaced.options === options && replaced.subscriptionId === subscriptionId) continue;
        sessions.unsubscribed(session, replaced);
      }
      writer.put(key, sessions.value.reset().u8(options).u32(subscriptionId).view());
      sessions.subscribed(session, subscription);
    }
  }

  private unsubscribe(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    const session = sessions.attachedIn(this.own, input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (const filter of readFilters(input)) {
      const key = sessions.keys.filter(session, filter);
      const former = writer.get(key);
      if (former === undefined) continue;
      const view = sessions.reader.over(former);
      sessions.unsubscribed(session, { filter, options: view.u8(), subscriptionId: view.u32() });
      writer.remove(key);
    }
  }

  query(_input: ByteReader, _reader: KvReader, _output: ByteWriter): void {
    assert(false, 'an inbox is asked through its service, which reads entries itself');
  }

  finish(writer: KvWriter): void {
    this.sessions.finish(writer);
    this.own.finish(writer);
    this.adopted.finish(writer);
  }

  reset(boundary: Boundary, reader: KvReader, isReshaped = false): void {
    this.own.reset(boundary, reader);
    this.publishers.reset(reader);
    this.adopted.reset();
    if (isReshaped) return;
    this.applyListener.reset();
    this.sessions.distrust(boundary);
  }

  setLevel(level: number): void {
    this.own.level = level;
  }

  /** Says all filters of the store as if they were new. */
  tellFilters(): void {
    for (const { subscribers } of this.sessions.tenantStates.values()) subscribers?.tellAll();
    for (const placement of this.placements.since(0)) this.sessions.tellPlacement(placement);
  }

  // -- Divisions and merges ------------------------------------------------------------------------------------

  hints(): RangeHints {
    const { own, told } = this;
    const hints = weigh(this.sessions.tenantStates.values(), own.boundary, span =>
      this.applyListener.rangesIn(span),
    );
    const splitKey = own.level < SPLIT_VERSION ? NO_HINTS.splitKey : hints.splitKey;
    if (told.bytes !== hints.bytes || compareKeys(told.splitKey, splitKey) !== 0)
      this.told = { ...hints, splitKey };
    return this.told;
  }

  checkSplit(key: Uint8Array, reader: KvReader): string | undefined {
    if (this.own.level < SPLIT_VERSION) return BELOW_SPLIT_VERSION;
    const at = kindAt(key);
    if (at === 0 || at === key.length) return undefined;
    if (key[at] !== KIND.CLIENTS || key.includes(0, at)) return 'name a tenant, or TENANT/CLIENT';
    const former = [KIND.SESSION, KIND.LEFT_WILL, KIND.GARBAGE].map(kind =>
      this.sessions.keys.ofKind(tenantOf(key), kind),
    );
    if (former.every(span => !this.own.has(span.start) || isEmpty(reader, span))) return undefined;
    return 'the sessions of that tenant are still being brought into the form of this release; try again later';
  }

  mergeFingerprint(reader: KvReader): number {
    return (this.adopted.digest(reader) ^ this.placements.digest) >>> 0;
  }

  split(split: RangeSplit, writer: KvWriter): void {
    this.publishers.divide(split, writer);
  }

  absorb(_boundary: Boundary, absorbed: number, writer: KvWriter): void {
    this.own.absorb(absorbed, writer);
    this.publishers.absorb(absorbed, writer);
  }
}

/** What a node does when one of its replicas applies something. */
export interface ApplyListener {
  readonly queued: QueuedSink;
  /** A connection has lost its session, by what others have said. */
  taken(attachment: number): void;
  /** A range begins anew from its entries: what was kept beside them goes, and all filters follow. */
  reset(): void;
  /** How many ranges have some of these keys. */
  rangesIn(span: Boundary): number;
}
