import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { comparePlacement, PHASE } from '../../../common/contract/placement.js';
import {
  RECORD,
  type ReadRequest,
  STATE,
  type StatePage,
  type StateRecord,
  type TransferState,
  writeRecord,
} from '../../../common/contract/state.js';
import type { Marks } from '../../../common/contract/stores.js';
import type { QueuedEntry } from '../../inbox/format/import-commands.js';
import { writeQueueExport, writeSessionExport } from '../../inbox/format/import-commands.js';
import { InboxKeys } from '../../inbox/format/keys.js';
import { entryEncoder } from '../../inbox/state/bodies.js';
import { Placements } from '../../kv/coprocessor/placements.js';
import type { EngineSnapshot } from '../../kv/engine/engine.js';
import { compareKeys, copyOf, SERVICE } from '../../kv/keys.js';
import { type Boundary, contains, wholeService } from '../../kv/kv.js';
import type { Descriptor } from '../../kv/replicated/descriptor.js';
import { RangeLog } from '../../kv/replicated/log.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { StoreRanges } from '../store.js';
import { heldRanges, leadingRanges } from './held-ranges.js';
import type { Notes } from './notes.js';
import { CURRENT_LAYOUT, StoredState } from './reader.js';

/** A page of an export takes records until it has this many bytes. */
const FILLED_BYTES = 128 * 1024;
/** A larger page continues in the next one. A part of a long queue fits, because each page costs a round trip. */
const PIECE_BYTES_MAX = 320 * 1024;
/** The most time spent on one page of an export, so that other requests are not starved. */
const WORK_MS = 5;

/**
 * Yields the retained messages, or the sessions and delayed messages, lazily. Each body is valid until the next is read.
 * A move leaves out the wills that have fired, because its source goes on publishing them.
 */
export function* recordsOf(state: StoredState, service: number, isMove = false): Generator<StateRecord> {
  const writer = new ByteWriter(4096);
  if (service === SERVICE.RETAINED) {
    for (const { tenant, message } of state.retained(isMove))
      yield { kind: RECORD.RETAINED, body: writer.reset().text(tenant).raw(message).view() };
    return;
  }
  const encode = entryEncoder(state.engine);
  const encoded = (entries: readonly QueuedEntry[]) =>
    entries.map(({ seq, value }) => ({ seq, value: encode(value) }));
  for (const { session, more } of state.sessions(0, !isMove)) {
    writeSessionExport(writer.reset(), { ...session, queue: encoded(session.queue) });
    yield { kind: RECORD.SESSION, body: writer.view() };
    for (const entries of more) {
      writeQueueExport(writer.reset(), session, encoded(entries));
      yield { kind: RECORD.QUEUE, body: writer.view() };
    }
  }
  for (const { tenant, delayed } of state.delayed())
    yield { kind: RECORD.DELAYED, body: writer.reset().text(tenant).raw(delayed).view() };
}

/**
 * Exports a consistent snapshot of the keys that the local replicas hold from a given key on. It includes every write
 * that any node acknowledged before the export began. The export reads a snapshot of the store's engine page by page,
 * so the store keeps working, and its ranges may split, merge and move. The export writes nothing, and keeps only one
 * page and the tails of the queue journal in memory. The engine retains the data that is overwritten meanwhile.
 */
export class StateExport implements Closable {
  readonly id: number;
  /** The monotonic time of the last request for a page. */
  lastRequestMs = 0;
  private readonly ranges: StoreRanges;
  private readonly request: ReadRequest;
  private readonly clock: MonotonicClock;
  /** The keys that the caller wants, and the first of them, which this export covers. */
  private readonly wanted: Boundary;
  private span: Boundary;
  /** The index that each local replica must have on disk. */
  private marks: Marks | undefined;
  /**
   * Only a move has notes. In a backup, a note could be newer than the part of the sessions that it names, and a
   * restored broker would then skip clients that lack the message.
   */
  private notes: Notes | undefined;
  /** The state to report while the export is not open. */
  private waiting: TransferState = STATE.LATER;
  private snapshot: EngineSnapshot | undefined;
  private records: Iterator<StateRecord> | undefined;
  /** The records that have been read. The bytes before the offset `given` have been returned already. */
  private readonly bytes = new ByteWriter(2 * FILLED_BYTES);
  private given = 0;
  private isRead = false;

  constructor(id: number, request: ReadRequest, ranges: StoreRanges, clock: MonotonicClock) {
    const { service, leaving, from } = request;
    this.id = id;
    this.request = request;
    this.ranges = ranges;
    this.clock = clock;
    const all =
      leaving === undefined ? wholeService(service) : new InboxKeys(service).ofTenant(leaving.tenant);
    this.wanted = from !== undefined && contains(all, from) ? { start: copyOf(from), end: all.end } : all;
    this.span = { start: this.wanted.start, end: leadingRanges(this.local, this.wanted).end };
    if (!this.isEnough(this.span.end)) this.waiting = STATE.ELSEWHERE;
    else if (service === SERVICE.RETAINED)
      ranges.writeBarrier.after(() => {
        this.marks = ranges.marks();
      });
    else if (leaving === undefined) this.findMarks();
    else this.collectNotes(leaving.tenant);
  }

  private get replicas(): readonly Replica[] {
    return this.ranges.serviceOf(this.request.service).proposer.directory.replicas;
  }

  private get local(): Descriptor[] {
    return this.replicas.map(({ descriptor }) => descriptor!);
  }

  /** Returns true if the caller can use an export that ends at `end`. Only a request with a key can be continued. */
  private isEnough(end: Uint8Array): boolean {
    const { wanted, request } = this;
    return request.from === undefined
      ? compareKeys(end, wanted.end) === 0
      : compareKeys(end, wanted.start) > 0;
  }

  /**
   * The log of a range's only voter has all that was acknowledged. Such a replica is not asked, because on a full disk it
   * cannot store its own election.
   */
  private findMarks(): void {
    const { replicas, ranges } = this;
    if (!replicas.every(({ raft, isCatchingUp }) => raft.isSoleVoter && !isCatchingUp))
      return this.requestLeaders();
    this.marks = new Map(
      replicas.map(({ rangeId }) => [rangeId, RangeLog.open(rangeId, ranges.raft.engine)?.lastIndex ?? 0]),
    );
  }

  private requestLeaders(): void {
    this.ranges.survey.statuses(SERVICE.SESSIONS, { span: this.span }, statuses => {
      if (statuses === undefined) this.waiting = STATE.ELSEWHERE;
      else this.marks = new Map(statuses.map(({ range, appliedIndex }) => [range, appliedIndex]));
    });
  }

  private collectNotes(tenant: string): void {
    this.ranges.survey.notes(tenant, notes => {
      this.notes = notes;
      if (notes === undefined) this.waiting = STATE.ELSEWHERE;
      else this.requestLeaders();
    });
  }

  next(): StatePage {
    const { id: reader, bytes, wanted } = this;
    this.records ??= this.open();
    if (this.records === undefined) return { state: this.waiting, reader, isLast: false, piece: NO_BYTES };
    if (this.given === bytes.length) this.fill(this.records);
    const end = Math.min(this.given + PIECE_BYTES_MAX, bytes.length);
    const piece = bytes.bytes.subarray(this.given, end);
    this.given = end;
    const isLast = this.isRead && end === bytes.length;
    const next = isLast && compareKeys(this.span.end, wanted.end) < 0 ? this.span.end : undefined;
    return { state: STATE.OK, reader, isLast, next, piece };
  }

  /** Opens the snapshot, or returns undefined until all earlier writes are on disk. */
  private open(): Iterator<StateRecord> | undefined {
    const { marks, ranges } = this;
    const { service } = this.request;
    if (!this.isEnough(leadingRanges(this.local, this.span).end)) this.waiting = STATE.ELSEWHERE;
    if (marks === undefined || this.waiting !== STATE.LATER) return undefined;
    const snapshot = ranges.raft.engine.snapshot({ reusesValues: true });
    const { leading, end } = leadingRanges(heldRanges(snapshot, service), this.span);
    const isBehind = leading.some(
      ({ id }) => (RangeLog.storedState(id, snapshot)?.applied ?? 0) < (marks.get(id) ?? 0),
    );
    // A replica on a full disk would never reach its mark.
    if (isBehind && leading.some(({ id }) => ranges.raft.replica(id)?.isCatchingUp))
      this.waiting = STATE.ELSEWHERE;
    const ahead = this.aheadOfMove(leading, snapshot);
    if (ahead > 0) this.waiting = STATE.LOST;
    if (!this.isEnough(end) || isBehind || ahead !== 0) {
      snapshot.close();
      return undefined;
    }
    this.snapshot = snapshot;
    this.span = { start: this.span.start, end };
    const tails = service === SERVICE.SESSIONS ? ranges.journal.freeze() : undefined;
    const part = {
      span: this.span,
      tails,
      notes: this.notes,
      expiryLimits: ranges.expiryLimits,
      clock: this.clock,
    };
    return recordsOf(
      new StoredState(snapshot, CURRENT_LAYOUT, part),
      service,
      this.request.leaving !== undefined,
    );
  }

  /**
   * Returns 0 if all ranges are in the LEAVING phase of the requested move, less if one is before it, and more if one
   * is past it. A tenant is exported only while it is frozen, because every export for a move must give the same
   * records.
   */
  private aheadOfMove(ranges: readonly Descriptor[], snapshot: EngineSnapshot): number {
    const { service, leaving } = this.request;
    if (leaving === undefined) return 0;
    const step = { move: leaving.move, phase: PHASE.LEAVING };
    const aheads = ranges.map(({ id }) =>
      comparePlacement(new Placements(service, id).storedIn(snapshot, leaving.tenant), step),
    );
    return aheads.find(ahead => ahead > 0) ?? Math.min(0, ...aheads);
  }

  private fill(records: Iterator<StateRecord>): void {
    const endMs = this.clock.monotonicMs() + WORK_MS;
    this.bytes.reset();
    this.given = 0;
    while (!this.isRead && this.bytes.length < FILLED_BYTES) {
      const { done, value } = records.next();
      if (done === true) this.isRead = true;
      else writeRecord(this.bytes, value);
      if (this.clock.monotonicMs() >= endMs) break;
    }
  }

  close(): void {
    this.snapshot?.close();
    this.snapshot = undefined;
  }
}
