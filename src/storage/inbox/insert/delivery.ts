import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { ANSWER, type Answer, higherAnswer, INSERT_RESULT } from '../../../common/contract/inbox.js';
import {
  copyInsert,
  type InsertReader,
  type InsertTarget,
  isToBeDrawn,
  writeTargets,
} from '../../../common/contract/inbox-messages.js';
import type { InsertSpans, Span } from '../../../common/contract/spans.js';
import { type Boundary, contains, covers, intersection, onlyKey, overlap } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type CommandEncoder, type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import { unserved } from '../format/delivered-set.js';
import { InboxKeys } from '../format/keys.js';
import type { Chunk, Stamp } from '../format/message-commands.js';
import {
  EVERYBODY,
  releaseCommand,
  writeBegin,
  writeBeginWill,
  writeMark,
  writePartHead,
  writePartProgress,
} from '../format/message-commands.js';
import { NO_PROGRESS, type Progress, readProgress } from '../format/progress.js';
import { numbersCommand } from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { keysOfChunk } from '../state/subscriber-chunks.js';
import { type Draw, type DrawContext, drawMember } from './group-members.js';
import { InsertTotal } from './insert-total.js';
import { LineCommand, type PublisherLine } from './publisher-lines.js';

export interface DeliveryContext extends DrawContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  /** Answers a request at once, as if it had timed out. */
  refuse(request: RangeRequest, isFull: boolean): void;
  /** Returns true if a request must not time out (waiting-inserts.ts). */
  waits(request: RangeRequest): boolean;
  /** Refuses all further messages of a connection. */
  close(source: number): void;
}

/** An INSERT or INSERT_CHUNK, as the router has read it. */
export interface RoutedInsert {
  readonly request: RangeRequest;
  /** The offset of the INBOX_INSERT body in the request's command. */
  readonly bodyAt: number;
  readonly chunk: Chunk;
  readonly tenant: string;
  readonly tenantSpan: Boundary;
  readonly stamp: Stamp | undefined;
}

const KEYS = new InboxKeys();
const NONE: readonly never[] = [];
const ADVANCE_COUNTER = numbersCommand(2 ** 20);

/**
 * Brings one message to the ranges that overlap its spans or hold its targets. It uses only commands and READs,
 * so the store needs no replica of any range.
 *
 * 1. A member is drawn for each shared group that has no target yet (group-members.ts).
 * 2. BEGIN writes a partial mark with a new number and the members into the session of a QoS 2 publisher. A repeat gets
 *    the same number and members back. A will with members stores them in its tenant's first range likewise.
 * 3. When all earlier commands of the publisher have been sent (publisher-lines.ts), INSERT_PART goes to the ranges.
 *    Each notes the number, the clients that it has served and their answer, and skips those in a repeat. A range
 *    refuses a part if it knows a later connection of the publisher (inbox/state/publisher-dedup.ts).
 * 4. MARK completes the mark with the answer of all parts, and the publisher gets its PUBREC. From then on the mark stops repeats, so RELEASE_PART
 *    removes the notes at once, and nobody waits for it. A note that it misses has a lower number than the next message
 *    with the packet id, and is swept (note-sweep.ts).
 *
 * A QoS 1 message takes only steps 1 and 3. A QoS 2 message whose receivers all lie in its publisher's range takes one
 * entry instead of steps 2 to 4.
 */
export class Delivery extends LineCommand {
  private readonly context: DeliveryContext;
  private readonly line: PublisherLine;
  private readonly insert: RoutedInsert;
  /** The packet id that is to be marked as received, or 0. */
  private readonly packetId: number;
  private readonly answer: Answer;
  private readonly deduplicationId: number;
  private readonly publishedAtMs: number;
  private readonly messageAt: number;
  private readonly messageEnd: number;
  /** The spans of the ordinary subscribers, in all chunks. */
  private readonly spans: readonly Boundary[];
  /** The targets. A group keeps its empty client id if it has no stored member. */
  private targets: InsertTarget[];
  private progress: Progress = NO_PROGRESS;
  private readonly total = new InsertTotal();

  constructor(
    context: DeliveryContext,
    line: PublisherLine,
    insert: RoutedInsert,
    body: InsertReader,
    { subscribers }: InsertSpans,
  ) {
    super(insert.request, body.source);
    this.context = context;
    this.line = line;
    this.insert = insert;
    this.packetId = body.source === 0 ? 0 : body.packetId;
    this.answer = body.answer;
    this.deduplicationId = body.deduplicationId;
    this.publishedAtMs = body.message.publishedAtMs;
    this.messageAt = body.messageAt;
    this.messageEnd = body.messageEnd;
    this.spans = !body.isForAll ? NONE : subscribers.length > 0 ? subscribers : [insert.tenantSpan];
    this.targets = insert.chunk.from === '' ? [...body.targets] : [];
  }

  // -- Steps 1 and 2 -------------------------------------------------------------------------------------------

  /**
   * Joins the publisher's line, and takes steps 1 and 2 without waiting for earlier commands. If the lines or the queue
   * of any range are full, the message is refused before any of its parts is queued.
   */
  start({ message: { qos, retain } }: InsertReader, { groups }: InsertSpans, isFull: boolean): void {
    const { tenant, chunk } = this.insert;
    this.line.add(this);
    const scopes = this.scopes(chunk, this.targets);
    if (isFull || scopes.some(span => this.context.proposer.isFullFor(span)))
      return this.context.refuse(this.request, true);
    let open = 0;
    this.targets.forEach((one, at) => {
      if (!isToBeDrawn(one)) return;
      open++;
      this.draw({ tenant, group: one.group, draw: one.draw, qos, retain }, groups.get(one.group), member => {
        this.targets[at] = member ?? one;
        if (--open === 0) this.begin();
      });
    });
    if (open === 0) this.begin();
  }

  /** A message that must not time out keeps its place in the line, and draws until a range answers. */
  private draw(
    draw: Draw,
    spans: readonly Span[] | undefined,
    done: (member: InsertTarget | null) => void,
  ): void {
    drawMember(this.context, draw, this.spansOf(spans), member => {
      if (this.hasEnded) return;
      if (member !== undefined) return done(member);
      this.line.timeOut(this.source);
      if (!this.hasEnded) this.draw(draw, spans, done);
    });
  }

  private spansOf(group: readonly Span[] = NONE): readonly Span[] {
    if (group.length > 0) return group;
    const { tenantSpan } = this.insert;
    const ranges = this.context.proposer.boundariesIn(tenantSpan);
    return ranges.map(range => ({ ...intersection(range, tenantSpan), weight: 1 }));
  }

  private begin(): void {
    const { packetId, deduplicationId, targets } = this;
    if (packetId === 0 && (deduplicationId === 0 || targets.length === 0)) return this.ready();
    const members = targets.filter(({ clientId, group }) => clientId !== '' && group !== '');
    const { tenant, tenantSpan, chunk } = this.insert;
    if (packetId === 0) {
      const write: CommandEncoder = writer =>
        writeBeginWill(writer, { tenant, deduplicationId, nowMs: this.publishedAtMs, members });
      return this.step(onlyKey(tenantSpan.start), write, output => this.begun(output));
    }
    this.isWhole = chunk === EVERYBODY && targets.length === 0;
    // After a split or merge the commands are encoded again in their order, so a message that is no longer one entry
    // also holds back those behind it. The reverse change could let it overtake parts in the other half of a merge.
    const write: CommandEncoder = (writer, _, range) => {
      this.isWhole &&= this.ahead?.isWhole !== false && this.spans.every(span => covers(range, span));
      if (this.isWhole) writer.raw(this.request.command);
      else writeBegin(writer, this.source, packetId, members);
    };
    this.step(this.publisherKey, write, output =>
      this.isWhole ? this.context.proposer.finish(this.request, output) : this.begun(output),
    );
  }

  private get publisherKey(): Boundary {
    const { tenant, clientId } = this.insert.stamp!;
    return onlyKey(KEYS.client(tenant, clientId));
  }

  private begun(output: Uint8Array): void {
    // The mark is complete, so an earlier attempt has reached all receivers.
    if (output.length === 1) {
      this.total.addEarlier(this.answer && ANSWER.TAKEN);
      return this.respond();
    }
    const progress = (this.progress = readProgress(output.subarray(1)));
    this.total.addEarlier(progress.delivered.answer);
    this.targets = unserved(progress.delivered, this.targets).map(
      one => progress.members.find(({ group }) => group === one.group) ?? one,
    );
    this.ready();
  }

  private ready(): void {
    this.isReady = true;
    this.line.advance();
  }

  // -- Steps 3 and 4 -------------------------------------------------------------------------------------------

  /** Returns the spans of the subscribers in `chunk`, followed by the keys of the targets outside them. */
  private scopes(chunk: Chunk, targets: readonly InsertTarget[]): readonly Boundary[] {
    const spans = this.spansIn(chunk);
    if (targets.length === 0) return spans;
    const scopes = [...spans];
    for (const { clientId } of targets) {
      const key = KEYS.client(this.insert.tenant, clientId);
      if (clientId !== '' && !scopes.some(scope => contains(scope, key))) scopes.push(onlyKey(key));
    }
    return scopes;
  }

  private spansIn(chunk: Chunk): readonly Boundary[] {
    if (chunk === EVERYBODY) return this.spans;
    const keys = keysOfChunk(this.insert.tenant, chunk, this.insert.tenantSpan);
    return this.spans.filter(span => overlap(span, keys)).map(span => intersection(span, keys));
  }

  send(): void {
    const { targets, spans, total } = this;
    const { chunk, stamp } = this.insert;
    const isPlain =
      stamp === undefined && this.deduplicationId === 0 && targets.length === 0 && chunk === EVERYBODY;
    if (isPlain && spans.length === 1) return this.sendPlain(spans[0]!);
    for (const { clientId } of targets) if (clientId === '') total.addDropped('', INSERT_RESULT.GONE);
    const spanCount = this.spansIn(chunk).length;
    const scopes = this.scopes(chunk, targets);
    let open = scopes.length;
    if (open === 0) this.mark();
    scopes.forEach((span, at) => {
      const write: CommandEncoder = (writer, scope) => this.writePart(writer, scope, at < spanCount);
      this.scatter(span, write, outputs => {
        for (const output of outputs) total.add(new ByteReader(output, 1));
        if (--open === 0) this.mark();
      });
    });
  }

  /** Takes step 3 for ordinary subscribers in one span. A range whose clients all lie in it gets the shorter INSERT. */
  private sendPlain(span: Boundary): void {
    const { request, tenantSpan } = this.insert;
    const write: CommandEncoder = (writer, scope, range) =>
      covers(scope, intersection(range, tenantSpan))
        ? writer.raw(request.command, 0, this.messageEnd)
        : this.writePart(writer, scope, true);
    this.scatter(span, write, outputs => {
      if (outputs.length === 1) return this.context.proposer.finish(request, outputs[0]);
      for (const output of outputs) this.total.add(new ByteReader(output, 1));
      this.respond();
    });
  }

  private writePart(writer: ByteWriter, scope: Boundary, isForAll: boolean): void {
    const { request, bodyAt, chunk, tenant, stamp } = this.insert;
    const { messageAt, messageEnd, packetId } = this;
    const isInScope = ({ clientId }: InsertTarget) =>
      clientId !== '' && contains(scope, KEYS.client(tenant, clientId));
    writePartHead(writer, scope, stamp, chunk);
    copyInsert(writer, request.command, bodyAt, messageAt, messageEnd, isForAll);
    writeTargets(writer, this.targets.filter(isInScope), this.deduplicationId, packetId !== 0);
    if (packetId !== 0) writePartProgress(writer, this.progress);
  }

  private mark(): void {
    const { packetId } = this;
    const { chunk, stamp } = this.insert;
    if (packetId === 0 || chunk.to !== '') return this.respond();
    const answer = this.answer && higherAnswer(this.answer, this.total.answer);
    const write: CommandEncoder = writer => writeMark(writer, stamp!, packetId, answer);
    this.step(this.publisherKey, write, () => {
      this.release();
      this.respond();
    });
  }

  /** Removes the message's notes. The commands wait for the next proposal to their ranges. */
  private release(): void {
    const { number, members } = this.progress;
    const command = releaseCommand(this.insert.stamp!, this.packetId, number);
    const request = new RangeRequest(NO_CALLER, 0, command, true);
    for (const span of this.scopes(EVERYBODY, members))
      this.context.proposer.scatter(request, span, part => part.raw(command));
  }

  // -- Results -------------------------------------------------------------------------------------------------

  private step(key: Boundary, write: CommandEncoder, done: (output: Uint8Array) => void): void {
    this.scatter(key, write, ([output]) => done(output!));
  }

  /** Sends a command to the ranges of `span`, and calls `done` if all of them accept it. */
  private scatter(
    span: Boundary,
    write: CommandEncoder,
    done: (outputs: readonly Uint8Array[]) => void,
  ): void {
    this.context.proposer.scatter(this.request, span, write, outputs => {
      if (this.hasEnded) return;
      const at = outputs.findIndex(output => output?.[0] !== STATUS.OK);
      if (at < 0) return done(outputs as readonly Uint8Array[]);
      const status = (outputs[at]?.[0] ?? STATUS.UNAVAILABLE) as Status;
      if (status === STATUS.GONE && this.insert.stamp !== undefined) this.advanceCounter();
      this.fail(status);
    });
  }

  /**
   * Advances the counter of the publisher's range after a range has claimed to know a later connection. Usually that is
   * true. But if the publisher's range was put back to an older copy, the later connection is a lost one, and the
   * publisher would be refused until the counter had passed it.
   */
  private advanceCounter(): void {
    this.context.proposer.submitIn(this.publisherKey, ADVANCE_COUNTER);
  }

  private respond(): void {
    this.context.proposer.finish(this.request, this.total.reply());
  }

  /** Fails the message together with the unsent messages behind it, which would otherwise overtake its repeat. */
  private fail(status: Status): void {
    if (this.hasEnded) return;
    const { request, context } = this;
    this.line.forEachWaiting(this.source, later => {
      if (later instanceof Delivery && later !== this) later.fail(status);
    });
    this.closeIfMarked();
    context.proposer.finish(request, Uint8Array.of(status));
    request.mustApply = false;
    request.caller = NO_CALLER;
  }

  override timeOut(): void {
    if (!this.context.waits(this.request)) this.context.refuse(this.request, false);
  }

  override timedOut(): void {
    this.closeIfMarked();
  }

  /** The mqtt thread closes the connection after any failure of a marked message, and may have sent more by then. */
  private closeIfMarked(): void {
    if (this.packetId !== 0) this.context.close(this.source);
  }
}
