import { ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { comparePlacement, PHASE } from '../../contract/placement.js';
import {
  RECORD,
  type ReadRequest,
  STATE,
  type StatePage,
  type StateRecord,
  writeRecord,
} from '../../contract/state.js';
import type { Marks } from '../../contract/stores.js';
import { writeQueueExport, writeSessionExport } from '../../inbox/state/import.js';
import type { EngineSnapshot } from '../../kv/engine/engine.js';
import { SERVICE } from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import { RangeLog } from '../../kv/replicated/log.js';
import type { StoreRanges } from '../store.js';
import { CURRENT_LAYOUT, StoredState } from './reader.js';

/** The most bytes in one page of an export. A record that does not fit continues in the next page. */
const PIECE_BYTES = 128 * 1024;
/** The most time spent on one page of an export, so that other requests are not starved. */
const WORK_MS = 5;

/**
 * Yields the retained messages or the sessions as records, lazily. Each body is valid until the next record is read.
 */
export function* recordsOf(state: StoredState, service: number): Generator<StateRecord> {
  const writer = new ByteWriter(4096);
  if (service === SERVICE.RETAINED) {
    for (const { tenant, message } of state.retained())
      yield { kind: RECORD.RETAINED, body: writer.reset().text(tenant).raw(message).view() };
    return;
  }
  for (const { session, more } of state.sessions(0)) {
    writeSessionExport(writer.reset(), session);
    yield { kind: RECORD.SESSION, body: writer.view() };
    for (const entries of more) {
      writeQueueExport(writer.reset(), session, entries);
      yield { kind: RECORD.QUEUE, body: writer.view() };
    }
  }
}

/**
 * Exports a consistent snapshot of one service, including every write that any node acknowledged before the export
 * began. The export reads a snapshot of the store's engine page by page, so the store keeps working and only one page
 * is in memory. The engine retains the data that is overwritten in the meantime.
 */
export class StateExport implements Closable {
  readonly id: number;
  /** The monotonic time of the last request for a page. */
  lastRequestMs = 0;
  private readonly ranges: StoreRanges;
  private readonly request: ReadRequest;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  private marks: Marks | undefined;
  private snapshot: EngineSnapshot | undefined;
  private records: Iterator<StateRecord> | undefined;
  /** The records that have been read. The bytes before the offset `given` have been returned already. */
  private readonly bytes = new ByteWriter(2 * PIECE_BYTES);
  private given = 0;
  private isRead = false;
  /** True if the tenant's move has passed the phase for which this export was requested. */
  private isPast = false;

  constructor(id: number, request: ReadRequest, ranges: StoreRanges, clock: Pick<Clock, 'monotonicMs'>) {
    this.id = id;
    this.request = request;
    this.ranges = ranges;
    this.clock = clock;
    ranges.writeBarrier.after(() => {
      this.marks = ranges.marks();
    });
  }

  next(): StatePage {
    this.records ??= this.open();
    if (this.records === undefined)
      return {
        state: this.isPast ? STATE.LOST : STATE.LATER,
        reader: this.id,
        isLast: false,
        piece: NO_BYTES,
      };
    const { bytes } = this;
    if (this.given === bytes.length) this.fill(this.records);
    const end = Math.min(this.given + PIECE_BYTES, bytes.length);
    const piece = bytes.bytes.subarray(this.given, end);
    this.given = end;
    return { state: STATE.OK, reader: this.id, isLast: this.isRead && end === bytes.length, piece };
  }

  /**
   * Opens the snapshot, or returns undefined until all earlier writes are on disk and the queue journal is empty.
   */
  private open(): Iterator<StateRecord> | undefined {
    const { marks, ranges, request } = this;
    const rangeIds = ranges.serviceOf(request.service).proposer.ranges.map(({ rangeId }) => rangeId);
    if (marks === undefined || rangeIds.length === 0) return undefined;
    const snapshot = ranges.raft.engine.snapshot();
    const isBehind = rangeIds.some(
      range => (RangeLog.open(range, snapshot)?.applied ?? 0) < (marks.get(range) ?? 0),
    );
    const ahead = this.aheadOfMove(snapshot);
    this.isPast = ahead > 0;
    if (isBehind || ahead !== 0 || !ranges.journal.isComplete(wholeService(request.service), snapshot)) {
      snapshot.close();
      return undefined;
    }
    this.snapshot = snapshot;
    const leaving = request.leaving && { tenant: request.leaving.tenant, ranges: rangeIds };
    return recordsOf(new StoredState(snapshot, CURRENT_LAYOUT, leaving), request.service);
  }

  /**
   * Returns 0 if all ranges are in the LEAVING phase of the requested move, less if one is before it, and more if one
   * is past it. A tenant is exported only while it is frozen, because every export for a move must give the same
   * records.
   */
  private aheadOfMove(snapshot: EngineSnapshot): number {
    const { service, leaving } = this.request;
    if (leaving === undefined) return 0;
    const step = { move: leaving.move, phase: PHASE.LEAVING };
    const aheads = this.ranges
      .serviceOf(service)
      .proposer.coprocessors.map(({ placements }) =>
        comparePlacement(placements.storedIn(snapshot, leaving.tenant), step),
      );
    return aheads.find(ahead => ahead > 0) ?? Math.min(...aheads);
  }

  private fill(records: Iterator<StateRecord>): void {
    const endMs = this.clock.monotonicMs() + WORK_MS;
    this.bytes.reset();
    this.given = 0;
    while (!this.isRead && this.bytes.length < PIECE_BYTES) {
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
