import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { hashText } from '../../../common/base/hash.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import { groupOfEntry, skipTarget } from '../../../common/contract/queue-entry.js';
import { RETURNED_ID_MIN } from '../../../common/contract/will.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import { ORDERED_GROUPS_VERSION } from '../../kv/replicated/records.js';
import { type Client, nameOf } from '../format/keys.js';
import { returnCommand, returnDoneCommand, skipMemberCommand } from '../format/queue-commands.js';
import { isLongGone } from '../state/group-draw.js';
import { type AwayMember, type ReturnedMessage, returnableTo } from '../state/group-messages.js';
import type { SessionRecord } from '../state/session-record.js';
import { type PartDone, type StepContext, StepLoop } from './step-loop.js';

/** One step reads at most this many messages of a client, and stops when they exceed the size. */
const STEP_MESSAGES_MAX = 256; // @tiny 1 4
const STEP_BYTES_MAX = 128 * 1024; // @tiny 128 2048
/** The most clients that have a step in progress. */
const STEPS_MAX = 16; // @tiny 1 2
/** One tick visits at most this many away members. */
const AWAY_PER_TICK = 1000;

/**
 * Gives returned messages (state/group-messages.ts) to their shared groups, on the leader of the range that has them.
 * It works in steps (step-loop.ts):
 *
 * - If the client has returned messages, an mqtt thread publishes the oldest to their groups, and RETURN_DONE deletes
 *   them. Each has a deduplication id (contract/will.ts), so persistent members get it once even if the step is
 *   repeated after a failure, or by another leader.
 * - Otherwise, if the client is away, an mqtt thread says which of its groups have a connected member. Once a group has had
 *   one for long enough, RETURN takes the next messages of that group out of the client's queue. The time in which all
 *   members were away does not count, so the first one that returns leaves the others their queues. An ordered group first
 *   gets SKIP_MEMBER, which moves the member's publishers (state/ordered-groups.ts).
 *
 * A step without progress is repeated after a tick.
 */
export class GroupReturns {
  private readonly context: StepContext;
  readonly loop: StepLoop<Client>;
  /** The position of the round-robin iteration over the away members. */
  private round: Iterator<AwayMember> | undefined;

  constructor(context: StepContext) {
    this.context = context;
    this.loop = new StepLoop(context, STEPS_MAX, (client, begin) => this.step(client, begin));
  }

  /** Lets the next turn take a step for a client. */
  visit({ tenant, clientId }: Client): void {
    this.loop.add({ tenant, clientId });
  }

  /** Call it about once a second. */
  tick(): void {
    const { returners, awayMembers } = this.context.sessions().groupMessages;
    for (const client of returners.values()) this.visit(client);
    for (let left = Math.min(AWAY_PER_TICK, awayMembers.size); left > 0;) {
      const next = (this.round ??= awayMembers.values()).next();
      if (next.done === true) this.round = undefined;
      else {
        // A former leader has missed the changes of the group since then.
        if (this.context.publishesFor(next.value)) this.visit(next.value);
        else next.value.servedSinceMs.clear();
        left--;
      }
    }
  }

  private step(client: Client, begin: () => PartDone): void {
    const { groupMessages } = this.context.sessions();
    const name = nameOf(client.tenant, client.clientId);
    const member = groupMessages.awayMembers.get(name);
    if (groupMessages.returners.has(name)) this.publishOldest(client, begin);
    else if (member !== undefined) this.examine(member, begin);
  }

  // -- Returned messages ---------------------------------------------------------------------------------------

  private publishOldest(client: Client, begin: () => PartDone): void {
    const { sessions, engine } = this.context;
    const byGroup = new Map<string, ReturnedMessage[]>();
    for (const one of sessions().groupMessages.oldest(client, STEP_MESSAGES_MAX, STEP_BYTES_MAX, engine)) {
      const group = groupOfEntry(one.entry);
      if (byGroup.get(group)?.push(one) === undefined) byGroup.set(group, [one]);
    }
    for (const [group, messages] of byGroup) this.publish(client, group, messages, begin());
  }

  private publish(client: Client, group: string, messages: readonly ReturnedMessage[], done: PartDone): void {
    const write = (body: ByteWriter) => {
      body.text(client.tenant).text(group);
      for (const { number, entry } of messages) {
        const reader = new ByteReader(entry);
        skipTarget(reader);
        body.u53(deduplicationIdOf(client, number)).raw(entry, reader.position);
      }
    };
    this.context.threads.request(OP.INBOX_RETURNED, write, status => {
      if (status !== STATUS.OK) return done(false);
      const numbers = messages.map(({ number }) => number);
      this.loop.propose(client, returnDoneCommand(client, numbers), done);
    });
  }

  // -- Away members --------------------------------------------------------------------------------------------

  /** Returns a member's session if the member is still away. */
  private sessionOf(member: AwayMember): SessionRecord | undefined {
    const { tenant, clientId } = member;
    const sessions = this.context.sessions();
    if (sessions.groupMessages.awayMembers.get(nameOf(tenant, clientId)) !== member) return undefined;
    return sessions.load(tenant, clientId, this.context.engine);
  }

  private examine(member: AwayMember, begin: () => PartDone): void {
    const { sessions, engine, threads } = this.context;
    const session = this.sessionOf(member);
    if (session === undefined) return;
    const { groups } = member;
    // QoS 0 entries name no group.
    if (member.searchedSeq === 0)
      for (const { filter } of sessions().subscriptions(session, engine))
        if (isOrderedKey(filter)) groups.set(filter, 0);
    member.searchedSeq = this.search(session, member.searchedSeq, (group, seq) => {
      if (!groups.has(group)) groups.set(group, seq);
    });
    if (member.searchedSeq < session.nextSeq) begin()(true);
    for (const group of groups.keys()) {
      const done = begin();
      threads.request(
        OP.INBOX_HAS_MEMBER,
        body => body.text(member.tenant).text(group),
        status => {
          if (status === STATUS.OK) return this.onServed(member, group, done);
          if (status === STATUS.GONE) member.servedSinceMs.delete(group);
          done(false);
        },
      );
    }
  }

  /** Handles the reply that another member of a group is connected. */
  private onServed(member: AwayMember, group: string, done: PartDone): void {
    const { sessions, proposer } = this.context;
    const session = this.sessionOf(member);
    if (session === undefined) return done(false);
    const { tenant, clientId } = member;
    const nowMs = this.context.nowMs();
    const servedMs = nowMs - member.servedSinceMs.getOrInsert(group, nowMs);
    if (!isOrderedKey(group) || !sessions().subscribersOf(tenant)?.isMember(group, clientId))
      return servedMs < TIMINGS.memberAwayMs ? done(false) : this.takeNext(member, session, group, done);
    if (session.skippedBy.includes(group)) return this.takeNext(member, session, group, done);
    if (servedMs < TIMINGS.orderedMemberAwayMs && !isLongGone(session, nowMs)) return done(false);
    const range = proposer.directory.replicaAt(sessions().keys.client(tenant, clientId))?.descriptor;
    if (range === undefined || range.version < ORDERED_GROUPS_VERSION)
      return this.takeNext(member, session, group, done);
    this.loop.propose(member, skipMemberCommand(member, session.lastAttachment, group), () => done(false));
  }

  /** Proposes to return the next messages of one group. */
  private takeNext(member: AwayMember, session: SessionRecord, group: string, done: PartDone): void {
    const seqs: number[] = [];
    const endSeq = this.search(session, member.groups.get(group)!, (found, seq) => {
      if (found === group) seqs.push(seq);
    });
    if (endSeq < session.nextSeq) member.groups.set(group, endSeq);
    else {
      member.groups.delete(group);
      member.servedSinceMs.delete(group);
    }
    if (seqs.length === 0) return done(true);
    this.loop.propose(member, returnCommand(member, session.lastAttachment, seqs), done);
  }

  /** Visits the returnable messages in one step's part of a queue, and returns the sequence number behind that part. */
  private search(
    session: SessionRecord,
    fromSeq: number,
    visit: (group: string, seq: number) => void,
  ): number {
    const { sessions, engine } = this.context;
    let endSeq = session.nextSeq;
    let count = 0;
    let bytes = 0;
    sessions().journal.scan(session, fromSeq, engine, (seq, entry) => {
      const group = returnableTo(entry, seq, session.sentSeq);
      if (group !== '') visit(group, seq);
      bytes += entry.length;
      if (++count < STEP_MESSAGES_MAX && bytes <= STEP_BYTES_MAX) return true;
      endSeq = seq + 1;
      return false;
    });
    return endSeq;
  }
}

/**
 * Returns the id by which receivers recognize a returned message. The counter never repeats for a client, and the
 * hash of its name keeps the ids of different clients far apart.
 */
function deduplicationIdOf({ tenant, clientId }: Client, number: number): number {
  const name = nameOf(tenant, clientId);
  const offset = (hashText(name, 1) >>> 12) * 2 ** 32 + (hashText(name, 2) >>> 0);
  return RETURNED_ID_MIN + ((offset + (number % RETURNED_ID_MIN)) % RETURNED_ID_MIN);
}
