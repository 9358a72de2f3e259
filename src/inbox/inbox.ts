import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { STATUS } from '../contract/contract.js';
import type { StoredClients } from '../contract/stored-clients.js';
import { readFilters, readSubscriptions } from '../contract/subscription.js';
import { Adopted } from '../kv/adopted.js';
import type { KvReader, KvWriter } from '../kv/engine.js';
import { SERVICE } from '../kv/keys.js';
import { type Boundary, type Coprocessor, NO_HINTS, type RangeHints } from '../kv/kv.js';
import type { HashKeys } from '../topic/hash.js';
import { Adoption } from './adoption.js';
import { Queue, type QueuedSink } from './queue.js';
import { SessionLife } from './session-life.js';
import { Sessions } from './sessions.js';
import type { FilterSink } from './subscribers.js';

/**
 * Room `inbox`: persistent sessions, what they subscribe to, and what waits for them. contract/inbox.ts says what
 * each request means. They are those of the whole cluster: one range, of which every store has a replica (kv/replicated).
 * The coprocessor here is what all replicas do alike; service.ts is what each node does for its own connections, and the
 * leader for all.
 *
 *   session.ts, sessions.ts    a session's record; all of them      session-life.ts   how they begin, are left, and end; wills
 *   subscribers.ts             who gets a message                   queue.ts          what waits, what was received
 *   service.ts                 requests of mqtt threads             attendant.ts      who is served here, and how far
 *   caretaker.ts               what the leader sees to              adoption.ts       sessions that nodes had for themselves
 *   spread.ts                  messages for very many sessions
 *
 * Entries, all behind `s tenant 0`:
 *   s client id              → Session (session.ts)
 *   d instance f filter      → u8 options, u32 subscription id
 *   d instance q seq         → u8 QoS, u8 flags, u8 s, s × u32 subscription ids, Message: waiting or in flight
 *   d instance o seq         → nothing: PUBREC came, PUBREL is owed
 *   d instance r packet id   → nothing: QoS 2 publish received, PUBREL not yet
 *   w instance               → text client id, Message: the will
 *   l instance               → the same, of a will that is being published
 *   v due instance           → client id: when the will is due
 *   x due instance           → client id: when the session expires
 *   g 0 instance             → nothing: entries under `d instance` still to be deleted
 * and `L s range 0x6e` → u53, the last number that was given to a session or an attachment; for `L s range 0x61` see kv/adopted.ts.
 *
 * Invariants
 * - A message is one command, however many sessions match, up to a thousand: each replica finds them when it applies
 *   it. So what is said before it in the range (a subscription, a session's end) counts, and what comes later does not.
 * - Sequence numbers of a session rise by one per message queued and are never given twice, though the queue empties.
 * - Who has a session is named by `Session.attachment`. What any other connection says of it does nothing.
 * - An ATTACH that was held up, and whose client has been elsewhere since, takes and ends nothing.
 * - A session that is left and may expire has exactly one `x` entry, at `Session.dueMs`; a will that waits exactly one
 *   `v` entry, at `Session.willDueMs`. A will that is due leaves its session, and nobody attaches to a session of that
 *   client before it is published: who comes back and says "online" is not contradicted by what it left.
 * - What a command does depends on its bytes and the entries alone: limits come with the commands, and so does the time.
 *
 * Commands (u8 first, then the request's body unless something else is said; outcome in brackets): ATTACH u53 store,
 * u53 lane, u32 claim, u53 newest attachment that was known, body [u8 ATTACH, reply]; DETACH, SUBSCRIBE, UNSUBSCRIBE, INSERT, RECEIVED, RELEASED [reply]; ACKED;
 * LIMITS: those of the node whose commands follow in the entry; DETACH_STORE u53 store, u53 lane, u53 nowMs, u8 isAlone;
 * EXPIRE, WILLS_DUE u53 nowMs, u32 n, n × (tenant, blob key); COLLECT u32 n, n × (tenant, blob key);
 * INSERT_SHARE text from, text to, body: for the clients from the one to before the other (spread.ts) [reply];
 * WILL_DONE tenant, client id, u53 instance; ADD, ADD_QUEUED: see adoption.ts;
 * RESIDE Residence, u53 nowMs: a step of a tenant's move (kv/residences.ts).
 *
 * Limits: queueMessagesMax, queueBytesMax per session with queueDropPolicy; deletions of an ended session are done
 * `COLLECT_MAX` entries at a time. One message for many sessions is stored once per session: at the sizes that are
 * common (below 200 bytes) a reference would cost as much as the copy, and removal would need counting. All subscriptions
 * are in memory, some 100 bytes each, and are read at the start. The range is not divided, so what the cluster stores is
 * bounded by what one thread of the slowest node applies.
 *
 * Difference from BifroMQ: there an inbox is asked through its range's leader, and QoS 0 has a queue too; here each node
 * serves its clients from its own replica, live QoS 0 never touches the store, and packet ids follow from sequence numbers.
 */
export const INBOX_COMMAND = {
  ATTACH: 1,
  DETACH: 2,
  SUBSCRIBE: 3,
  UNSUBSCRIBE: 4,
  INSERT: 5,
  ACKED: 6,
  RECEIVED: 7,
  RELEASED: 8,
  EXPIRE: 9,
  WILLS_DUE: 10,
  WILL_DONE: 11,
  COLLECT: 12,
  DETACH_STORE: 13,
  LIMITS: 14,
  ADD: 15,
  ADD_QUEUED: 16,
  INSERT_SHARE: 17,
  RESIDE: 18,
} as const;

/** What a node does when its replica applies something. */
export interface InboxWitness {
  readonly queued: QueuedSink;
  readonly filter: FilterSink;
  /** A connection has lost its session, by what others have said. */
  taken(attachment: number): void;
  /** Left out in a cluster. */
  readonly stored?: StoredClients | undefined;
  /** Everything begins anew from the entries: what was kept beside them goes, and all filters follow. */
  reset(): void;
}

export class InboxCoprocessor implements Coprocessor {
  readonly sessions: Sessions;
  private readonly life: SessionLife;
  private readonly queue: Queue;
  readonly adopted: Adopted;
  private readonly adoption: Adoption;
  private readonly witness: InboxWitness;
  private told = NO_HINTS;

  constructor(rangeId: number, hashKeys: HashKeys, witness: InboxWitness) {
    this.witness = witness;
    this.sessions = new Sessions(rangeId, hashKeys, witness.filter, witness.stored);
    this.life = new SessionLife(this.sessions, attachment => witness.taken(attachment));
    this.queue = new Queue(this.sessions, witness.queued);
    this.adopted = new Adopted(SERVICE.SESSIONS, rangeId);
    this.adoption = new Adoption(this.sessions, this.life, this.queue, this.adopted);
  }

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { queue, life } = this;
    switch (input.u8()) {
      case INBOX_COMMAND.INSERT:
        return queue.insert(input, writer, output);
      case INBOX_COMMAND.INSERT_SHARE:
        return queue.insert(input, writer, output, { from: input.text(), to: input.text() });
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
        return life.attach(input, writer, output);
      case INBOX_COMMAND.DETACH:
        return life.detach(input, writer, output);
      case INBOX_COMMAND.SUBSCRIBE:
        return this.subscribe(input, writer, output);
      case INBOX_COMMAND.UNSUBSCRIBE:
        return this.unsubscribe(input, writer, output);
      case INBOX_COMMAND.DETACH_STORE:
        return life.detachStore(input, writer);
      case INBOX_COMMAND.EXPIRE:
        return life.expire(input, writer);
      case INBOX_COMMAND.WILLS_DUE:
        return life.willsDue(input, writer);
      case INBOX_COMMAND.WILL_DONE:
        return life.willDone(input, writer);
      case INBOX_COMMAND.COLLECT:
        return life.collectMore(input, writer);
      case INBOX_COMMAND.RESIDE:
        return life.reside(input, writer);
      case INBOX_COMMAND.ADD:
        return this.adoption.add(input, writer);
      case INBOX_COMMAND.ADD_QUEUED:
        return this.adoption.addQueued(input, writer);
      default:
        assert(false, 'an inbox command is one of INBOX_COMMAND');
    }
  }

  private subscribe(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { sessions } = this;
    const session = sessions.attached.get(input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (const subscription of readSubscriptions(input)) {
      const { filter, options, subscriptionId } = subscription;
      const key = sessions.keys.filter(session.tenant, session.instance, filter);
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
    const session = sessions.attached.get(input.u53());
    output.u8(session === undefined ? STATUS.GONE : STATUS.OK);
    if (session === undefined) return;
    for (const filter of readFilters(input)) {
      const key = sessions.keys.filter(session.tenant, session.instance, filter);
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
    this.adopted.finish(writer);
  }

  reset(boundary: Boundary, reader: KvReader): void {
    this.witness.reset();
    this.sessions.reset(boundary, reader);
    this.adopted.reset();
  }

  hints(): RangeHints {
    const { bytes } = this.sessions;
    if (this.told.bytes !== bytes) this.told = { ...NO_HINTS, bytes };
    return this.told;
  }
}
