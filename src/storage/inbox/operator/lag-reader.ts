import { GroupCounts, type LagPart, NO_GROUP, type Waiting } from '../../../common/clients/lag.js';
import { type ClientKey, SLICE_ITEMS_MAX } from '../../../common/clients/scan.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { entryBytes, groupOfEntry, lifetimeOf } from '../../../common/contract/queue-entry.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { SERVICE } from '../../kv/keys.js';
import { contains } from '../../kv/kv.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { InboxKeys } from '../format/keys.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import type { SessionReader } from './session-reader.js';

export interface LagReaderOptions {
  readonly engine: KvReader;
  readonly raft: Pick<RaftStore, 'replicas'>;
  readonly memory: () => Sessions;
  readonly sessionReader: () => SessionReader;
}

/** The longest queues of a tenant are reported, if they have this many messages outside shared groups. */
const SESSIONS_MAX = 20;
const SESSION_MESSAGES_MIN = 100;
/** One step reads at most this much of a queue, and one reading takes at most so many further steps in all queues. */
const STEP_MESSAGES_MAX = 128; // @tiny 2 16
const STEP_BYTES_MAX = 256 * 1024;
const FURTHER_STEPS_MAX = 400;

/** The count of a queue's oldest messages. It stays true until a message is removed. */
class Count extends GroupCounts {
  nextSeq = 0;
  readonly removed: number;
  /** The reading that has begun the count. It takes only a sample, because a busy queue would void more. */
  readonly reading: number;

  constructor(session: SessionRecord, reading: number) {
    super();
    this.removed = removedFrom(session);
    this.reading = reading;
  }
}

/**
 * Reports the stored queues of the members of shared groups, of bridges, sinks and job queues, and the longest others.
 *
 * A session's record has only the totals of its queue, and each entry names its group. A reading therefore samples the oldest
 * entries. While no message leaves a queue, further readings continue the count until it is exact.
 */
export class LagReader {
  private readonly options: LagReaderOptions;
  private readonly keys = new InboxKeys();
  private readonly counts = new WeakMap<SessionRecord, Count>();
  private reading = 0;
  private stepsLeft = 0;

  constructor(options: LagReaderOptions) {
    this.options = options;
  }

  /** Commands may be applied between any two results. */
  *parts(): Generator<LagPart | undefined> {
    this.reading++;
    this.stepsLeft = FURTHER_STEPS_MAX;
    for (const { tenant, subscribers, queueLengths } of this.options.memory().tenantStates.values()) {
      for (const [group, { members }] of subscribers?.sharedGroups ?? [])
        for (const clientId of members.keys()) yield yield* this.partOf({ tenant, clientId }, group);
      for (const clientId of queueLengths.longest(SESSIONS_MAX, SESSION_MESSAGES_MIN) ?? []) {
        if (clientId.startsWith(BRIDGE_ID_PREFIX)) continue;
        const part = yield* this.partOf({ tenant, clientId }, NO_GROUP);
        yield (part?.waiting?.messages ?? 0) < SESSION_MESSAGES_MIN ? undefined : part;
      }
    }
    const own = { filter: { prefix: BRIDGE_ID_PREFIX }, limit: SLICE_ITEMS_MAX };
    for (let from: string | undefined = ''; from !== undefined;) {
      const { items, next } = this.options.sessionReader().findClients({ ...own, from });
      for (const client of items) yield yield* this.partOf(client, NO_GROUP);
      yield;
      from = next;
    }
  }

  private *partOf(client: ClientKey, group: string): Generator<undefined, LagPart | undefined> {
    const { tenant, clientId } = client;
    for (;;) {
      const replica = this.replicaOf(client);
      const session = replica && this.options.memory().load(tenant, clientId, this.options.engine);
      if (session === undefined) return undefined;
      if (this.countFurther(session)) yield;
      else
        return {
          tenant,
          group: group || undefined,
          clientId,
          isOffline: !session.isAttached || undefined,
          replica,
          waiting: this.waitingOf(session, group),
          received: group === NO_GROUP && !session.hasGroupMessages ? session.nextSeq : undefined,
        };
    }
  }

  private replicaOf({ tenant, clientId }: ClientKey): LagPart['replica'] {
    const key = this.keys.client(tenant, clientId);
    for (const { descriptor, isLeader, isCatchingUp } of this.options.raft.replicas)
      if (descriptor?.service === SERVICE.SESSIONS && contains(descriptor.boundary, key))
        return isLeader ? 'leader' : isCatchingUp ? undefined : 'follower';
    return undefined;
  }

  /** Takes a step of a queue's count, and returns true if this reading should take another. */
  private countFurther(session: SessionRecord): boolean {
    if (session.queueMessages === 0) return false;
    const earlier = this.counts.get(session);
    const count = earlier?.removed === removedFrom(session) ? earlier : new Count(session, this.reading);
    if (count !== earlier) this.counts.set(session, count);
    else if (
      count.messages === session.queueMessages ||
      !session.hasGroupMessages ||
      count.reading === this.reading ||
      this.stepsLeft-- <= 0
    )
      return false;
    const [messagesMax, bytesMax] = [count.messages + STEP_MESSAGES_MAX, count.bytes + STEP_BYTES_MAX];
    this.options.memory().journal.scan(session, count.nextSeq, this.options.engine, (seq, entry) => {
      count.add(groupOfEntry(entry), 1, entryBytes(entry), lifetimeOf(entry).publishedAtMs);
      count.nextSeq = seq + 1;
      return count.messages < messagesMax && count.bytes < bytesMax;
    });
    return count === earlier;
  }

  private waitingOf(session: SessionRecord, group: string): Waiting | undefined {
    const { queueMessages: messages, queueBytes: bytes, hasGroupMessages } = session;
    if (messages === 0) return undefined;
    const count = this.counts.get(session)!;
    const mayBeMixed = hasGroupMessages && count.messages < messages;
    const subscriptions = mayBeMixed ? this.options.memory().subscriptions(session, this.options.engine) : [];
    return count.partOf(group, { messages, bytes }, subscriptions.length);
  }
}

function removedFrom({ nextSeq, queueMessages }: SessionRecord): number {
  return nextSeq - queueMessages;
}
