import { ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { comparePlacement, PHASE } from '../../contract/placement.js';
import {
  RECORD,
  type ReadAsk,
  STATE,
  type StatePage,
  type StateRecord,
  writeRecord,
} from '../../contract/state.js';
import type { Marks } from '../../contract/stores.js';
import { writeQueueExport, writeSessionExport } from '../../inbox/state/import.js';
import type { EngineSnapshot } from '../../kv/engine/engine.js';
import { SERVICE } from '../../kv/keys.js';
import { RangeLog } from '../../kv/replicated/log.js';
import type { StoreRanges } from '../store.js';
import { CURRENT_LAYOUT, StoredState } from './reader.js';

/** Of one answer; the last record may go over, and is cut. */
const PIECE_BYTES = 128 * 1024;
/** Work of one answer: others want to be served. */
const WORK_MS = 5;

/** Retained messages or sessions as records, each of them when it is asked for. The bodies are valid until the next. */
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
 * One reading of all that the cluster has of a service, as it was at one moment: with everything that was acknowledged, on
 * any node, before it was asked for. It is read from a snapshot of the store's engine in pieces, so the store goes on, and a
 * piece is all that is in memory. The engine keeps what is replaced meanwhile.
 */
export class StateReading implements Closable {
  readonly id: number;
  /** When it was last asked. */
  askedMs = 0;
  private readonly ranges: StoreRanges;
  private readonly wanted: ReadAsk;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  private marks: Marks | undefined;
  private snapshot: EngineSnapshot | undefined;
  private records: Iterator<StateRecord> | undefined;
  /** Read, and given up to `given`. */
  private readonly bytes = new ByteWriter(2 * PIECE_BYTES);
  private given = 0;
  private isRead = false;
  /** The move is over for which a tenant was to be read. */
  private isPast = false;

  constructor(id: number, wanted: ReadAsk, ranges: StoreRanges, clock: Pick<Clock, 'monotonicMs'>) {
    this.id = id;
    this.wanted = wanted;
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

  /** Undefined while not all is on disk that was done when it was asked for, which takes two ticks of the store. */
  private open(): Iterator<StateRecord> | undefined {
    const { marks, ranges, wanted } = this;
    const own = ranges.serviceOf(wanted.service).proposer.ranges.map(({ rangeId }) => rangeId);
    if (marks === undefined || own.length === 0) return undefined;
    const snapshot = ranges.raft.engine.snapshot();
    const isBehind = own.some(
      range => (RangeLog.open(range, snapshot)?.applied ?? 0) < (marks.get(range) ?? 0),
    );
    const ahead = this.aheadOfMove(snapshot);
    this.isPast = ahead > 0;
    if (isBehind || ahead !== 0) {
      snapshot.close();
      return undefined;
    }
    this.snapshot = snapshot;
    const leaving = wanted.leaving && { tenant: wanted.leaving.tenant, ranges: own };
    return recordsOf(new StoredState(snapshot, CURRENT_LAYOUT, leaving), wanted.service);
  }

  /** A tenant is read while it stands still, and only then: each reading for a move has to give the same records. */
  private aheadOfMove(snapshot: EngineSnapshot): number {
    const { service, leaving } = this.wanted;
    if (leaving === undefined) return 0;
    const wanted = { move: leaving.move, phase: PHASE.LEAVING };
    const aheads = this.ranges
      .serviceOf(service)
      .proposer.coprocessors.map(({ placements }) =>
        comparePlacement(placements.storedIn(snapshot, leaving.tenant), wanted),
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
