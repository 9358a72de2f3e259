import { ByteWriter } from '../../../common/base/bytes.js';
import type { KvWriter } from '../engine/engine.js';
import type { Coprocessor } from '../kv.js';
import type { Outcome } from './commands.js';

/** Returned in place of an OUTCOME if the entry cannot be applied yet and nothing was changed. */
export const WAITS = -1;
/** Returned in place of an OUTCOME for an entry that has no proposer to answer. */
export const NO_OUTCOME = -2;
export type ApplyResult = Outcome | typeof WAITS | typeof NO_OUTCOME;

/** Receives the outcomes of the proposals made on this store. It is called between turns, never during a write. */
export interface OutcomeSink {
  /** Reports a proposal's outcome, which is one of OUTCOME. The bytes are valid only during the call. */
  outcome(
    range: number,
    session: number,
    sequence: number,
    outcome: Outcome,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void;
}

/** Buffers the outcomes of a turn until the turn is durable. */
export class Outcomes {
  private ranges: number[] = [];
  private sessions: number[] = [];
  private sequences: number[] = [];
  private kinds: Outcome[] = [];
  private ends: number[] = [];
  /** The output of the command being applied is appended here. */
  readonly output = new ByteWriter(4096);

  get count(): number {
    return this.kinds.length;
  }

  /** Records an outcome, whose bytes are everything appended to `output` since the previous outcome. */
  add(range: number, session: number, sequence: number, outcome: Outcome): void {
    this.ranges.push(range);
    this.sessions.push(session);
    this.sequences.push(sequence);
    this.kinds.push(outcome);
    this.ends.push(this.output.length);
  }

  /** Discards the output since the previous outcome, because no proposer on this store is waiting for it. */
  drop(): void {
    this.output.length = this.ends.at(-1) ?? 0;
  }

  /** Reports all outcomes to `sink`. The buffer is cleared first, because the sink may make new proposals. */
  deliver(sink: OutcomeSink): void {
    const { ranges, sessions, sequences, kinds, ends } = this;
    if (kinds.length === 0) return;
    const bytes = this.output.bytes;
    this.clear();
    for (let at = 0, start = 0; at < kinds.length; at++) {
      const end = ends[at]!;
      sink.outcome(ranges[at]!, sessions[at]!, sequences[at]!, kinds[at]!, bytes, start, end);
      start = end;
    }
  }

  /** Reports `outcome` in place of every buffered outcome, after the transaction has failed. */
  fail(sink: OutcomeSink, outcome: Outcome): void {
    const { ranges, sessions, sequences, output } = this;
    this.clear();
    for (let at = 0; at < ranges.length; at++)
      sink.outcome(ranges[at]!, sessions[at]!, sequences[at]!, outcome, output.bytes, 0, 0);
  }

  private clear(): void {
    this.ranges = [];
    this.sessions = [];
    this.sequences = [];
    this.kinds = [];
    this.ends = [];
    this.output.reset();
  }
}

/** The state of a store's transaction while it is being built. */
export class Turn {
  readonly outcomes = new Outcomes();
  /** The writer of the current transaction. */
  writer!: KvWriter;
  private readonly touched = new Set<Coprocessor>();

  begin(writer: KvWriter): void {
    this.writer = writer;
    this.touched.clear();
  }

  /** Notes that a coprocessor may have buffered writes, which `end` must flush. */
  touch(coprocessor: Coprocessor): void {
    this.touched.add(coprocessor);
  }

  /** Makes a coprocessor write its buffered changes now, because its keys are about to be read directly. */
  settle(coprocessor: Coprocessor): void {
    if (this.touched.delete(coprocessor)) coprocessor.finish(this.writer);
  }

  end(): void {
    for (const coprocessor of this.touched) coprocessor.finish(this.writer);
    this.touched.clear();
  }
}
