import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { copyOf, ordered53, RECORD_REST_AT, readOrdered53, recordKey } from '../keys.js';
import type { EarlyRules } from '../migrate/old-rules.js';
import { readVersion } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';

/** The states that a proposal's sequence number can have in a range. */
export const SEQUENCE_STATE = {
  /** No proposal with this number was applied. */
  NEW: 0,
  APPLIED: 1,
  /** The number is too old for the range to know whether it was applied. */
  FORGOTTEN: 2,
} as const;

/**
 * A session keeps at most this many runs of consecutive sequence numbers. This is half of the calls that a client may
 * have in flight (CLIENT_LIMITS), the most gaps that can arise when all are resent to a new leader in any order. Older
 * numbers are forgotten and never applied. That affects only a proposer that does not report its lowest unanswered
 * number, or whose lowest call is stuck at another range.
 */
export const RUNS_MAX = 8192;
/**
 * A range keeps at most this many sessions, and evicts the one that was applied longest ago. The number of live
 * proposers must stay below this limit, or a slow one could be evicted and have a command applied twice.
 */
export const SESSIONS_MAX = 16_384;

interface ProposerSession {
  /** Sequence numbers up to this one are forgotten, unless a run contains them. */
  floor: number;
  /** The applied sequence numbers as (first, last) pairs, in rising order and with gaps between them. */
  runs: number[];
  /** Orders sessions by last use. It is the index of the last applied entry, or a higher number with the same order. */
  index: number;
}

/**
 * Records which sequence numbers of each session have been applied, so that a repeated proposal is applied only once.
 * This is replicated state with one record per session, and a turn writes the records that it changed.
 *
 * A command carries its proposer's lowest unanswered number (Raft thesis, section 6.3). Lower numbers are never
 * retried, so they are forgotten, and a late copy of such a proposal is never applied. Without this, a proposer that
 * alternates between ranges would leave a gap at every second number in each range.
 */
export class ProposalDedup {
  /** The highest `index` of any session. */
  latest = 0;
  earlyRules: EarlyRules | undefined;
  private readonly rangeId: number;
  private readonly byId = new Map<number, ProposerSession>();
  private readonly dirty = new Set<number>();
  private readonly key = new ByteWriter(32);
  private readonly value = new ByteWriter(256);
  private lastId = -1;
  private last: ProposerSession | undefined;

  constructor(rangeId: number) {
    this.rangeId = rangeId;
  }

  get count(): number {
    return this.byId.size;
  }

  private get countMax(): number {
    return this.earlyRules?.proposersMax ?? SESSIONS_MAX;
  }

  /** Discards the in-memory state and loads the stored sessions. */
  open(reader: KvReader): void {
    this.byId.clear();
    this.dirty.clear();
    this.lastId = -1;
    this.latest = 0;
    const { start, end } = sessionSpan(this.rangeId);
    const record = new ByteReader();
    reader.scan(start, end, (key, value) => {
      readVersion(record.over(value));
      const session: ProposerSession = { index: record.u53(), floor: record.u53(), runs: [] };
      while (record.remaining > 0) {
        const first = record.u53();
        session.runs.push(first, first + record.u32());
      }
      this.byId.set(readOrdered53(key, RECORD_REST_AT), session);
      this.latest = Math.max(this.latest, session.index);
      return true;
    });
  }

  /** Returns the {@link SEQUENCE_STATE} of a session's sequence number. */
  lookup(id: number, sequence: number): number {
    const session = this.find(id);
    if (session === undefined) return SEQUENCE_STATE.NEW;
    const { runs } = session;
    if (runs.length === 0 || sequence > runs[runs.length - 1]!)
      return sequence > session.floor ? SEQUENCE_STATE.NEW : SEQUENCE_STATE.FORGOTTEN;
    for (let at = runs.length - 2; at >= 0; at -= 2) {
      if (sequence > runs[at + 1]!) break;
      if (sequence >= runs[at]!) return SEQUENCE_STATE.APPLIED;
    }
    return sequence > session.floor ? SEQUENCE_STATE.NEW : SEQUENCE_STATE.FORGOTTEN;
  }

  /** Returns the number up to which a session's proposer has its responses. */
  floorOf(id: number): number {
    return this.find(id)?.floor ?? 0;
  }

  /** Returns whether every number below `sequence` has been applied or will never be retried. */
  isNext(id: number, sequence: number, lowest: number): boolean {
    const session = this.find(id);
    const last = session === undefined ? 0 : (session.runs.at(-1) ?? session.floor);
    return sequence === Math.max(last, lowest - 1) + 1;
  }

  /** Records that a new proposal was applied at `entryIndex`, and forgets the session's numbers below `lowest`. */
  mark(id: number, sequence: number, lowest: number, entryIndex: number, writer: KvWriter): void {
    assert(this.lookup(id, sequence) === SEQUENCE_STATE.NEW, 'a proposal is applied once');
    // Sessions that were inherited from another log must not look newer than those of this one.
    const index = this.earlyRules?.ranksByIndex ? entryIndex : Math.max(entryIndex, this.latest + 1);
    let session = this.find(id);
    if (session === undefined) {
      if (this.byId.size >= this.countMax) this.forgetOldest(writer);
      session = { floor: 0, runs: [], index };
      this.byId.set(id, session);
      this.lastId = -1;
    }
    const wasLatest = session.index === this.latest;
    session.index = index;
    if (index >= this.latest) this.latest = index;
    else if (wasLatest) this.latest = Math.max(...Array.from(this.byId.values(), one => one.index));
    add(session, sequence, sequence);
    if (lowest - 1 > session.floor) raiseFloor(session, lowest - 1);
    this.dirty.add(id);
  }

  /** Writes the sessions that have changed. It is called at the end of a transaction. */
  finish(writer: KvWriter): void {
    if (this.dirty.size === 0) return;
    for (const id of this.dirty) {
      const session = this.byId.get(id);
      if (session !== undefined) this.put(id, session, writer);
    }
    this.dirty.clear();
  }

  /** Adds all sessions and applied numbers of `other` to this table. */
  merge(other: ProposalDedup, writer: KvWriter): void {
    for (const [id, { floor, runs, index }] of other.byId) {
      const own = this.byId.get(id) ?? { floor: 0, runs: [], index: 0 };
      own.index = Math.max(own.index, index);
      for (let at = 0; at < runs.length; at += 2) add(own, runs[at]!, runs[at + 1]!);
      raiseFloor(own, Math.max(own.floor, floor));
      this.byId.set(id, own);
      this.dirty.add(id);
    }
    this.lastId = -1;
    this.latest = Math.max(this.latest, other.latest);
    while (this.byId.size > this.countMax) this.forgetOldest(writer);
    this.finish(writer);
  }

  private find(id: number): ProposerSession | undefined {
    if (id !== this.lastId) {
      this.last = this.byId.get(id);
      this.lastId = id;
    }
    return this.last;
  }

  private forgetOldest(writer: KvWriter): void {
    let oldest = -1;
    let lowest = Number.POSITIVE_INFINITY;
    for (const [id, { index }] of this.byId)
      if (index < lowest || (index === lowest && id < oldest)) {
        lowest = index;
        oldest = id;
      }
    this.byId.delete(oldest);
    this.dirty.delete(oldest);
    this.lastId = -1;
    writer.remove(this.keyOf(oldest));
  }

  private put(id: number, { floor, runs, index }: ProposerSession, writer: KvWriter): void {
    const value = this.value.reset().u8(RECORDS_VERSION).u53(index).u53(floor);
    for (let at = 0; at < runs.length; at += 2) value.u53(runs[at]!).u32(runs[at + 1]! - runs[at]!);
    writer.put(this.keyOf(id), value.view());
  }

  private keyOf(id: number): Uint8Array {
    return ordered53(recordKey(this.key, RECORD.SESSIONS, this.rangeId), id).view();
  }
}

/** Returns the interval that holds all session records of a range. */
export function sessionSpan(rangeId: number): { readonly start: Uint8Array; readonly end: Uint8Array } {
  return {
    start: copyOf(recordKey(new ByteWriter(16), RECORD.SESSIONS, rangeId).view()),
    end: copyOf(recordKey(new ByteWriter(16), RECORD.SESSIONS, rangeId + 1).view()),
  };
}

/** Sets the session's floor, and drops the runs that end at or below it. */
function raiseFloor(session: ProposerSession, floor: number): void {
  const { runs } = session;
  session.floor = floor;
  let below = 0;
  while (below < runs.length && runs[below + 1]! <= floor) below += 2;
  if (below > 0) runs.splice(0, below);
}

/** Adds the numbers from `first` to `last` to the session. The length of a run must fit in a u32. */
function add(session: ProposerSession, first: number, last: number): void {
  const { runs } = session;
  let at = runs.length;
  while (at > 0 && runs[at - 2]! > first) at -= 2;
  // A run that starts at `first` belongs at position `at`.
  if (at > 0 && runs[at - 1]! + 1 >= first && last - runs[at - 2]! < RUN_LENGTH_MAX) {
    runs[at - 1] = Math.max(runs[at - 1]!, last);
    at -= 2;
  } else runs.splice(at, 0, first, last);
  while (
    at + 2 < runs.length &&
    runs[at + 2]! <= runs[at + 1]! + 1 &&
    runs[at + 3]! - runs[at]! < RUN_LENGTH_MAX
  ) {
    runs[at + 1] = Math.max(runs[at + 1]!, runs[at + 3]!);
    runs.splice(at + 2, 2);
  }
  while (runs.length > RUNS_MAX * 2) {
    session.floor = Math.max(session.floor, runs[1]!);
    runs.splice(0, 2);
  }
}

const RUN_LENGTH_MAX = 0xffff_ffff;
