import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { hashText } from '../../base/hash.js';
import { TIMINGS } from '../../base/timings.js';
import { WaitGroup } from '../../base/wait-group.js';
import { OP, STATUS } from '../../contract/contract.js';
import { groupOfEntry, skipTarget, writeSeqList, writeSeqs } from '../../contract/inbox-messages.js';
import { RETURNED_ID_MIN } from '../../contract/will.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { onlyKey } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import { type CommandKind, INBOX_COMMAND } from '../state/commands.js';
import { type AwayMember, type ReturnedMessage, returnableTo } from '../state/group-messages.js';
import { type Client, InboxKeys, nameOf } from '../state/keys.js';
import type { Session } from '../state/session.js';
import type { Sessions } from '../state/sessions.js';
import type { ThreadCalls } from './thread-calls.js';

export interface GroupReturnsContext {
  readonly proposer: RangeProposer;
  readonly threads: ThreadCalls;
  readonly engine: KvReader;
  readonly sessions: () => Sessions;
  /** Returns true if this store may publish for the range of a client. */
  readonly publishesFor: (client: Client) => boolean;
  readonly nowMs: () => number;
}

/** One step reads at most this many messages of a client, and stops when they exceed the size. */
const STEP_MESSAGES_MAX = 256;
const STEP_BYTES_MAX = 128 * 1024;
/** The most clients that have a step in progress. */
const STEPS_MAX = 16;
/** One tick visits at most this many away members. */
const AWAY_PER_TICK = 1000;
const KEYS = new InboxKeys();

/**
 * Gives returned messages (state/group-messages.ts) to their shared groups, on the leader of the range that has them.
 * It works in steps, of which a client has one at a time:
 *
 * - If the client has returned messages, an mqtt thread publishes the oldest to their groups, and RETURN_DONE deletes
 *   them. Each has a number as a will does (contract/will.ts), so persistent members get it once even if the step is
 *   repeated after a failure, or by another leader.
 * - Otherwise, if the client has been away for long, an mqtt thread says which of its groups have a connected member,
 *   and RETURN takes the next messages of those groups out of its queue.
 *
 * A step that has made progress is followed by the next at once. Any other is repeated after a tick.
 */
export class GroupReturns {
  private readonly context: GroupReturnsContext;
  /** The clients that wait for a step, and those that have one, by {@link nameOf}. */
  private readonly waiting = new Map<string, Client>();
  private readonly running = new Set<string>();
  /** The position of the round-robin iteration over the away members. */
  private round: Iterator<AwayMember> | undefined;

  constructor(context: GroupReturnsContext) {
    this.context = context;
  }

  /** Lets the next turn take a step for a client. */
  visit({ tenant, clientId }: Client): void {
    const name = nameOf(tenant, clientId);
    if (!this.running.has(name)) this.waiting.set(name, { tenant, clientId });
  }

  /** Call it about once a second. */
  tick(): void {
    const { returners, awayMembers } = this.context.sessions().groupMessages;
    for (const client of returners.values()) this.visit(client);
    for (let left = Math.min(AWAY_PER_TICK, awayMembers.size); left > 0; ) {
      const next = (this.round ??= awayMembers.values()).next();
      if (next.done === true) this.round = undefined;
      else {
        this.visit(next.value);
        left--;
      }
    }
  }

  /** True if `turned` has work. */
  get behind(): boolean {
    return this.waiting.size > 0 && this.running.size < STEPS_MAX && this.context.threads.hasRoom;
  }

  turned(): void {
    for (let left = this.waiting.size; left > 0 && this.behind; left--) {
      const [name, client] = this.waiting.entries().next().value!;
      this.waiting.delete(name);
      if (this.context.publishesFor(client)) this.step(name, client);
    }
  }

  private step(name: string, client: Client): void {
    const { groupMessages } = this.context.sessions();
    let hasProgressed = false;
    const all = new WaitGroup(() => {
      this.running.delete(name);
      if (hasProgressed) this.visit(client);
    });
    const begin = (): PartDone => {
      const done = all.add();
      return isProgress => {
        hasProgressed ||= isProgress;
        done();
      };
    };
    this.running.add(name);
    const member = groupMessages.awayMembers.get(name);
    if (groupMessages.returners.has(name)) this.publishOldest(client, begin);
    else if (member !== undefined) this.examine(member, begin);
    all.close();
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
        body.u53(publicationNumber(client, number)).raw(entry, reader.position);
      }
    };
    this.context.threads.ask(OP.INBOX_RETURNED, write, status => {
      if (status !== STATUS.OK) return done(false);
      const numbers = messages.map(({ number }) => number);
      this.propose(client, INBOX_COMMAND.RETURN_DONE, body => writeSeqList(body, numbers), done);
    });
  }

  // -- Away members --------------------------------------------------------------------------------------------

  /** Returns a member's session if the member is still away, and has been for long enough. */
  private overdue(member: AwayMember): Session | undefined {
    const { tenant, clientId } = member;
    const sessions = this.context.sessions();
    if (sessions.groupMessages.awayMembers.get(nameOf(tenant, clientId)) !== member) return undefined;
    const session = sessions.load(tenant, clientId, this.context.engine);
    const isOverdue = session && session.detachedAtMs + TIMINGS.memberAwayMs <= this.context.nowMs();
    return isOverdue ? session : undefined;
  }

  private examine(member: AwayMember, begin: () => PartDone): void {
    const session = this.overdue(member);
    if (session === undefined) return;
    const { groups } = member;
    member.searchedSeq = this.search(session, member.searchedSeq, (group, seq) => {
      if (!groups.has(group)) groups.set(group, seq);
    });
    if (member.searchedSeq < session.nextSeq) begin()(true);
    for (const group of groups.keys()) {
      const done = begin();
      this.context.threads.ask(
        OP.INBOX_HAS_MEMBER,
        body => body.text(member.tenant).text(group),
        status => (status === STATUS.OK ? this.takeNext(member, group, done) : done(false)),
      );
    }
  }

  /** Proposes to return the next messages of one group. */
  private takeNext(member: AwayMember, group: string, done: PartDone): void {
    const session = this.overdue(member);
    if (session === undefined) return done(false);
    const seqs: number[] = [];
    const endSeq = this.search(session, member.groups.get(group)!, (found, seq) => {
      if (found === group) seqs.push(seq);
    });
    if (endSeq < session.nextSeq) member.groups.set(group, endSeq);
    else member.groups.delete(group);
    if (seqs.length === 0) return done(true);
    this.propose(member, INBOX_COMMAND.RETURN, body => writeSeqs(body, session.lastAttachment, seqs), done);
  }

  /** Visits the returnable messages in one step's part of a queue, and returns the sequence number behind that part. */
  private search(session: Session, fromSeq: number, visit: (group: string, seq: number) => void): number {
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

  private propose(
    client: Client,
    kind: CommandKind,
    write: (body: ByteWriter) => void,
    done: PartDone,
  ): void {
    const { tenant, clientId } = client;
    const writer = new ByteWriter(256).u8(kind).text(tenant).text(clientId);
    write(writer);
    const command = writer.view();
    this.context.proposer.scatter(
      new RangeRequest(NO_CALLER, 0, command),
      onlyKey(KEYS.client(tenant, clientId)),
      part => part.raw(command),
      () => done(true),
    );
  }
}

/** Ends one part of a step. */
type PartDone = (isProgress: boolean) => void;

/**
 * Returns the number by which receivers recognize a returned message. The counter never repeats for a client, and the
 * hash of its name keeps the numbers of different clients far apart.
 */
function publicationNumber({ tenant, clientId }: Client, number: number): number {
  const name = nameOf(tenant, clientId);
  const offset = (hashText(name, 1) >>> 12) * 2 ** 32 + (hashText(name, 2) >>> 0);
  return RETURNED_ID_MIN + ((offset + (number % RETURNED_ID_MIN)) % RETURNED_ID_MIN);
}
