import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { BATCH_MESSAGES_MAX, InsertReader } from '../../../common/contract/inbox-messages.js';
import type { Span } from '../../../common/contract/spans.js';
import { type Boundary, intersection, overlap } from '../../kv/kv.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import type { AbandonedLoad } from '../background/abandoned-load.js';
import { InboxKeys } from '../format/keys.js';
import type { Chunk } from '../format/message-commands.js';
import { EVERYBODY } from '../format/message-commands.js';
import { READ } from '../format/read-kinds.js';
import type { Sessions } from '../state/sessions.js';
import { boundAt, clientsIn, keysOfChunk } from '../state/subscriber-chunks.js';
import { InsertTotal } from './insert-total.js';

/** The outcome of an INBOX_INSERT request. A batch with several topics has one job for each message. */
class Result {
  readonly total = new InsertTotal();
  openJobs = 0;
  /** The status of the first failure, and whether it was a time-out. */
  status: Status = STATUS.OK;
  isTimedOut = false;
}

/** A message, or a batch with one topic, that is proposed in chunks. */
interface FanoutJob {
  /** The thread that waits for the reply, or -1 if that thread is gone. */
  peer: number;
  readonly callId: number;
  readonly body: Buffer;
  readonly tenant: string;
  readonly topic: string;
  /** The approximate number of sessions in each chunk. */
  readonly chunkSessions: number;
  /** True if the chunk with the open end marks a QoS 2 message as received, so that it must come last. */
  readonly isMarked: boolean;
  /** Messages with the same key may take their steps together. A message that must go alone has ''. */
  readonly stepKey: string;
  /** The number of messages, and the index of the first one in its request. */
  readonly count: number;
  readonly index: number;
  readonly result: Result;
  /** The number of sections that have not ended. */
  open: number;
}

/** The part of a job for the clients of one line. The first and the last section of a job have open ends. */
interface Section extends Chunk {
  readonly job: FanoutJob;
  /** The keys whose range is asked for the bounds, or undefined if this store's memory is. */
  readonly keys: Boundary | undefined;
  /** The client ids that separate the chunks. They may be undefined until the section reaches the front of its line. */
  bounds: readonly string[] | undefined;
  chunksDone: number;
}

/** The sections that wait for the clients of one range, or of a whole tenant. */
interface Line extends Chunk {
  readonly tenant: string;
  readonly sections: Fifo<Section>;
  /** The number of sections for each topic. */
  readonly topics: Map<string, number>;
  /** True while the next step of the first section is due or under way. */
  isBusy: boolean;
}

/** The same chunk of the first sections of a line. Their proposals have consecutive numbers from `first` on. */
interface Step {
  readonly line: Line;
  readonly first: number;
  /** The result for each section, or undefined while it is under way. */
  readonly statuses: (Status | undefined)[];
}

/** The clients of one range that a message concerns. */
interface Share extends Chunk {
  readonly keys: Boundary | undefined;
  readonly bounds: readonly string[] | undefined;
}

export interface ChunkedFanoutOptions {
  /** The approximate number of sessions per chunk. Only tests override the default. */
  readonly chunkSessions: number | undefined;
  readonly reads: () => RangeReads;
  /** Returns the boundaries of the ranges that overlap `span`, in key order. */
  readonly boundariesIn: (span: Boundary) => readonly Boundary[];
  /** Returns the sessions of the local replicas. */
  readonly sessions: () => Sessions;
  readonly abandoned: Pick<AbandonedLoad, 'mayHaveSlow' | 'isSlow'>;
  /**
   * Proposes the request for the client ids in [from, to), where '' is an open end. `applied` or `timedOut` follows.
   */
  readonly propose: (number: number, from: string, to: string, body: Uint8Array) => void;
  /** Handles a request with several sources as one request for each (split-inserts.ts). */
  readonly split: (peer: number, callId: number, body: ByteReader) => void;
  /** Returns true if a request must not time out (waiting-inserts.ts). */
  readonly waits: (body: Uint8Array) => boolean;
  /** Reports the time-out of a request at once, although its reply waits for its other sections. */
  readonly onTimeOut: (body: Uint8Array) => void;
  readonly reply: (peer: number, callId: number, body: Uint8Array) => void;
  /** Refuses a message whose tenant is moving, after the delay that keeps its publisher from repeating it at once. */
  readonly refuseLater: (peer: number, callId: number) => void;
}

/**
 * Queuing a message for this many sessions takes under 10 ms. Each chunk costs a commit, so smaller ones
 * slow a wide message down.
 */
const CHUNK_SESSIONS = 1000; // @tiny 1 2
/** Each chunk carries the message through the log, so a large message gets a session for so many bytes, up to a limit. */
const LOGGED_BYTES_PER_SESSION = 256;
const CHUNK_SESSIONS_MAX = 8000; // @tiny 2 3
/** A step takes up to so many messages of one topic, which then share a commit and a write to each socket. */
const STEP_MESSAGES_MAX = BATCH_MESSAGES_MAX;
const STEP_BYTES_MAX = 256 * 1024; // @tiny 128 2048
/** New requests are refused while the waiting jobs exceed this size, as they are when the proposal queue is full. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/**
 * The next chunk is proposed one full turn after the previous chunk was applied, so other requests get a turn to
 * themselves.
 */
const PAUSE_TURNS = 2;

const NONE: readonly never[] = [];
const KEYS = new InboxKeys();

/**
 * Splits a message for very many stored sessions into one log entry per chunk of clients, because a single entry would
 * stall all other requests. Other requests get a turn between two chunks. The publisher gets its reply after the last
 * chunk. The messages for many abandoned sessions take such turns too, even if each is a single chunk.
 *
 * The weights of a message's spans say whether it may be that wide, and each range of such a span is asked for its
 * bounds. A message without spans is judged by the local replicas, which then hold its tenant unless it is small.
 *
 * Each range has a line, in which one message or batch is processed at a time, so ranges work side by side and a stalled range
 * holds only its own line. Later messages on a waiting topic join the lines too, and a line waits for older lines that
 * overlap it, so each session receives a publisher's messages on a topic in order even while ranges split and merge. A
 * client that subscribes or unsubscribes meanwhile may or may not get the message, as if it had acted before or after
 * the publish.
 */
export class ChunkedFanout {
  private readonly options: ChunkedFanoutOptions;
  /** The lines of each tenant, oldest first. */
  private readonly lines = new Map<string, Line[]>();
  /** The lines whose next chunk waits for its turn. */
  private readonly due = new Fifo<Line>();
  /** The steps that are under way, by the number of each proposal. */
  private readonly proposed = new Map<number, Step>();
  private heldBytes = 0;
  /** The number of turns that must end before the next chunk is proposed. */
  private pauseTurns = 0;
  private lastNumber = 0;

  constructor(options: ChunkedFanoutOptions) {
    this.options = options;
  }

  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX;
  }

  /** True if the next chunk is waiting for further turns. */
  get behind(): boolean {
    return this.pauseTurns > 0;
  }

  // -- Taking messages -----------------------------------------------------------------------------------------

  /**
   * Takes over an INBOX_INSERT that `insert` has read, copying `body`. Returns false if the caller should propose it as one command: no
   * message on its topic is waiting, and it has few receivers.
   */
  take(peer: number, callId: number, body: ByteReader, insert: InsertReader): boolean {
    const { options } = this;
    const chunkSessions = options.chunkSessions ?? this.chunkSessionsFor(body.remaining);
    const { tenant, isForAll, isMixed } = insert;
    const spans = insert.spans.subscribers;
    // These cheap checks spare most messages a second match against the subscriptions.
    const mayBeWide =
      spans.length > 0
        ? spans.some(({ weight }) => weight > chunkSessions)
        : options.sessions().subscribersOf(tenant)?.mayReach(chunkSessions) === true;
    const mayBeSlow = isForAll && options.abandoned.mayHaveSlow(tenant);
    if (!mayBeWide && !mayBeSlow && this.lines.size === 0) return false;
    const request = body.bytes.subarray(body.position, body.end);
    const topics = isMixed ? topicsOf(readerOf(request)) : [insert.topic];
    const mustWait = topics.some(
      topic =>
        this.lines.get(tenant)?.some(line => line.topics.has(topic)) ||
        (mayBeSlow && options.abandoned.isSlow(tenant, topic)),
    );
    if (!mustWait && !(mayBeWide && isForAll)) return false;
    let shares: readonly Share[] = [{ ...EVERYBODY, keys: undefined, bounds: isForAll ? undefined : NONE }];
    if (isForAll && spans.length > 0) shares = this.sharesOf(tenant, spans, chunkSessions);
    else if (!mustWait) {
      const all = topics.map(topic => this.localBounds(tenant, topic, chunkSessions));
      if (all.every(bounds => bounds.length === 0)) return false;
      if (!isMixed) shares = [{ ...EVERYBODY, keys: undefined, bounds: all[0] }];
    }
    if (insert.hasSources) {
      options.split(peer, callId, body);
      return true;
    }
    const result = new Result();
    for (const [index, one] of (isMixed ? readerOf(request).split() : [request]).entries()) {
      const part = isMixed ? readerOf(one).readRest() : insert;
      const stepKey = stepKeyOf(part);
      const message = { tenant, topic: part.topic, isMarked: part.packetId !== 0, count: part.count, index };
      result.openJobs++;
      this.add(
        {
          peer,
          callId,
          body: duplicate(one),
          chunkSessions,
          stepKey,
          result,
          open: shares.length,
          ...message,
        },
        shares,
      );
    }
    return true;
  }

  private chunkSessionsFor(bytes: number): number {
    return Math.min(
      CHUNK_SESSIONS_MAX,
      Math.max(CHUNK_SESSIONS, Math.ceil(bytes / LOGGED_BYTES_PER_SESSION)),
    );
  }

  private localBounds(tenant: string, topic: string, chunkSessions: number): readonly string[] {
    return this.options.sessions().subscribersOf(tenant)?.chunkBounds(topic, chunkSessions) ?? NONE;
  }

  /** Divides a tenant's clients at the boundaries of its ranges, and returns the shares that overlap the spans. */
  private sharesOf(tenant: string, spans: readonly Span[], chunkSessions: number): Share[] {
    const all = KEYS.ofTenant(tenant);
    const ranges = this.options.boundariesIn(all);
    const cuts = ranges.map(({ start }, at) => (at === 0 ? '' : boundAt(start)));
    return ranges.flatMap((range, at) => {
      const chunk = { from: cuts[at]!, to: cuts[at + 1] ?? '' };
      if (chunk.from === cuts[at + 1]) return [];
      const keys = keysOfChunk(tenant, chunk, all);
      const wanted = spans.filter(span => overlap(span, keys));
      const bounds = wanted.some(({ weight }) => weight > chunkSessions) ? undefined : NONE;
      return wanted.length === 0 ? [] : [{ ...chunk, keys: intersection(range, all), bounds }];
    });
  }

  private add(job: FanoutJob, shares: readonly Share[]): void {
    const { tenant, topic } = job;
    const lines = this.lines.get(tenant) ?? [];
    this.lines.set(tenant, lines);
    this.heldBytes += job.body.length;
    shares.forEach(({ from, to, keys, bounds }, at) => {
      let line = lines.findLast(other => chunksOverlap(other, { from, to }));
      if (line?.from !== from || line.to !== to)
        lines.push((line = { tenant, from, to, sections: new Fifo(), topics: new Map(), isBusy: false }));
      const ends = { from: at === 0 ? '' : from, to: at === shares.length - 1 ? '' : to };
      line.sections.push({ job, ...ends, keys, bounds, chunksDone: 0 });
      line.topics.set(topic, (line.topics.get(topic) ?? 0) + 1);
    });
    this.schedule(tenant);
  }

  // -- Proposing chunks ----------------------------------------------------------------------------------------

  /** Removes the empty lines of a tenant, and makes those due that can take their next step. */
  private schedule(tenant: string): void {
    const lines = this.lines.get(tenant)!.filter(({ sections }) => sections.length > 0);
    if (lines.length > 0) this.lines.set(tenant, lines);
    else this.lines.delete(tenant);
    assert(this.lines.size > 0 || this.heldBytes === 0, 'only the jobs in a line count as held');
    for (const line of lines) {
      if (line.isBusy || lines.find(other => chunksOverlap(other, line)) !== line) continue;
      const section = line.sections.at(0)!;
      if (marksNext(section) && section.job.open > 1) continue;
      line.isBusy = true;
      this.due.push(line);
      this.pauseTurns ||= PAUSE_TURNS;
    }
  }

  /** Takes the next step once its pause is over. Call it after each turn of the store. */
  turned(): void {
    if (this.pauseTurns === 0 || --this.pauseTurns > 0) return;
    const line = this.due.shift()!;
    if (this.due.length > 0) this.pauseTurns = PAUSE_TURNS;
    assert(line.isBusy && line.sections.length > 0, 'a line that is due has a section');
    const section = line.sections.at(0)!;
    const { job, from, to, keys, chunksDone } = section;
    if (keys !== undefined && section.bounds === undefined) return this.readBounds(line, section, keys);
    const bounds = (section.bounds ??= this.localBounds(job.tenant, job.topic, job.chunkSessions));
    if (marksNext(section) && job.result.status !== STATUS.OK) {
      this.endSection(line, job.result.status);
      return this.resume(line);
    }
    // The mark must also keep the answer of the other ranges' chunks.
    if (marksNext(section)) readerOf(job.body).raiseAnswer(job.result.total.answer);
    const jobs = joinStep(line.sections);
    const step = { line, first: this.lastNumber + 1, statuses: jobs.map(() => undefined) };
    for (const _ of jobs) this.proposed.set(++this.lastNumber, step);
    // A refusal may end the step at once.
    for (const [at, { body }] of jobs.entries())
      if (this.proposed.has(step.first))
        this.options.propose(step.first + at, bounds[chunksDone - 1] ?? from, bounds[chunksDone] ?? to, body);
  }

  private readBounds(line: Line, section: Section, span: Boundary): void {
    const { tenant, topic, chunkSessions } = section.job;
    const body = new ByteWriter(64).text(tenant).text(topic).u32(chunkSessions).view();
    this.options.reads().request({ kind: READ.BOUNDS, span, body }, response => {
      if (response === undefined) return this.timeOut(line);
      const bounds: string[] = [];
      for (const reader = new ByteReader(response.body); reader.remaining > 0;) bounds.push(reader.text());
      section.bounds = bounds.filter(bound => bound > line.from && (line.to === '' || bound < line.to));
      this.resume(line);
    });
  }

  private resume(line: Line): void {
    line.isBusy = false;
    this.schedule(line.tenant);
  }

  // -- Results -------------------------------------------------------------------------------------------------

  /** Adds the ranges' output for one chunk to its job. An output that was lost is undefined. */
  applied(number: number, output: ByteReader | undefined): void {
    const step = this.proposed.get(number);
    if (step === undefined) return;
    const { line, first, statuses } = step;
    statuses[number - first] = (output?.u8() ?? STATUS.UNAVAILABLE) as Status;
    const { result, index } = line.sections.at(number - first)!.job;
    if (statuses[number - first] === STATUS.OK) result.total.add(output!, index);
    if (statuses.includes(undefined)) return;
    this.forget(step);
    const unfinished: Section[] = [];
    for (const status of statuses) {
      const section = line.sections.at(0)!;
      if (status !== STATUS.OK || ++section.chunksDone > section.bounds!.length)
        this.endSection(line, status!);
      else unfinished.push(line.sections.shift()!);
    }
    line.sections.prepend(unfinished);
    this.resume(line);
  }

  private forget({ first, statuses }: Step): void {
    for (const at of statuses.keys()) this.proposed.delete(first + at);
  }

  /** Returns true if a chunk must not time out. */
  waits(number: number): boolean {
    const job = this.proposed.get(number)?.line.sections.at(0)?.job;
    return job !== undefined && this.isWaiting(job);
  }

  private isWaiting({ peer, body }: FanoutJob): boolean {
    return peer >= 0 && this.options.waits(body);
  }

  /** Handles the time-out of a chunk. If the chunk `waits`, it stays under way and only those behind it fail. */
  timedOut(number: number): void {
    const step = this.proposed.get(number);
    if (step === undefined) return;
    if (this.waits(number)) return this.failUnlessWaiting(step.line);
    this.forget(step);
    this.timeOut(step.line);
  }

  private timeOut(line: Line): void {
    this.failUnlessWaiting(line);
    this.resume(line);
  }

  /**
   * Fails the sections of a line and of the lines that wait for it, except those that must not time out. Otherwise they
   * could overtake the message when its publisher sends it again.
   */
  private failUnlessWaiting(line: Line): void {
    for (const other of this.lines.get(line.tenant)!) {
      const { sections } = other;
      for (let left = chunksOverlap(other, line) ? sections.length : 0; left > 0; left--) {
        const { job } = sections.at(0)!;
        if (this.isWaiting(job)) sections.push(sections.shift()!);
        else {
          job.result.isTimedOut = true;
          this.options.onTimeOut(job.body);
          this.endSection(other, STATUS.NO_QUORUM);
        }
      }
    }
  }

  /** Removes the first section of a line, and replies if it was the last of its job. */
  private endSection({ sections, topics }: Line, status: Status): void {
    const { job } = sections.shift()!;
    const left = topics.get(job.topic)! - 1;
    if (left === 0) topics.delete(job.topic);
    else topics.set(job.topic, left);
    assert(job.open > 0 && left >= 0, 'a section ends once');
    if (job.result.status === STATUS.OK) job.result.status = status;
    if (--job.open > 0) return;
    this.heldBytes -= job.body.length;
    const { peer, callId } = job;
    if (--job.result.openJobs > 0 || peer < 0 || callId === 0) return;
    if (job.result.status === STATUS.NO_QUORUM && !job.result.isTimedOut)
      this.options.refuseLater(peer, callId);
    else
      this.options.reply(
        peer,
        callId,
        job.result.status === STATUS.OK ? job.result.total.reply() : Uint8Array.of(job.result.status),
      );
  }

  /** Drops the replies for a thread that has died. Its messages are still delivered. */
  peerLost(peer: number): void {
    for (const { sections } of [...this.lines.values()].flat())
      for (let at = 0; at < sections.length; at++) {
        const { job } = sections.at(at)!;
        if (job.peer === peer) job.peer = -1;
      }
  }
}

function readerOf(request: Uint8Array): InsertReader {
  return new InsertReader().over(new ByteReader(request));
}

function topicsOf(batch: InsertReader): string[] {
  return Array.from({ length: batch.count }, () => {
    batch.nextPart();
    return batch.topic;
  });
}

/** Messages with one topic and one publisher have the same chunks, and time out alike. */
function stepKeyOf(insert: InsertReader): string {
  const { source, packetId, deduplicationId, isForAll, waits } = insert;
  if (packetId !== 0 || deduplicationId !== 0 || !isForAll) return '';
  return `${source} ${waits} ${insert.publisher}\0${insert.topic}`;
}

/** Gives the first section's bounds to the following ones with its key, and returns the jobs of the next step. */
function joinStep(sections: Fifo<Section>): FanoutJob[] {
  const { job, from, to, bounds, chunksDone } = sections.at(0)!;
  const jobs = [job];
  let bytes = job.body.length;
  let messages = job.count;
  while (job.stepKey !== '' && bytes < STEP_BYTES_MAX) {
    const next = sections.at(jobs.length);
    if (
      next?.job.stepKey !== job.stepKey ||
      next.job.peer !== job.peer ||
      next.from !== from ||
      next.to !== to
    )
      break;
    messages += next.job.count;
    if (messages > STEP_MESSAGES_MAX) break;
    if (next.chunksDone !== chunksDone || (next.bounds ??= bounds) !== bounds) break;
    jobs.push(next.job);
    bytes += next.job.body.length;
  }
  return jobs;
}

/** Returns true if a section's next chunk completes the mark of a QoS 2 message. */
function marksNext({ job, to, bounds, chunksDone }: Section): boolean {
  return job.isMarked && to === '' && chunksDone === bounds?.length;
}

function chunksOverlap(one: Chunk, other: Chunk): boolean {
  return (one.to === '' || other.from < one.to) && (other.to === '' || one.from < other.to);
}

/** Answers READ.BOUNDS with the client ids that cut a topic's subscribers in the asked span into chunks. */
export function serveBounds({ span, body, respond }: ServedRead, sessions: Sessions): void {
  const reader = new ByteReader(body);
  const tenant = reader.text();
  const isMeant = clientsIn(tenant, span);
  const writer = new ByteWriter(256);
  for (const bound of sessions.subscribersOf(tenant)?.chunkBounds(reader.text(), reader.u32(), isMeant) ??
    NONE)
    writer.text(bound);
  respond(writer.view());
}
