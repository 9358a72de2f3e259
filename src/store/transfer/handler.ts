import { ByteReader, ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import {
  type AdoptAsk,
  type ReadAsk,
  readStateAsk,
  STATE,
  STATE_REQUEST,
  writeAdopting,
  writeStatePage,
} from '../../contract/state.js';
import type { StoreRanges } from '../store.js';
import { StateReading } from './export.js';
import { StateIntake, standingOf } from './import.js';
import { answerTenantAsk } from './tenants.js';

/** Of one store: each keeps a snapshot of its engine. */
const READINGS_MAX = 4;
const INTAKES_MAX = 4;
/** Whoever has not asked for so long has gone. */
const SILENCE_MS = 60_000;

/** Gives and takes what the cluster keeps, piece by piece (contract/state.ts). Answers at once. */
export class TransferHandler implements Closable {
  private readonly ranges: StoreRanges;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  private readonly nowMs: () => number;
  private readonly readings = new Map<number, StateReading>();
  private lastReading: number;
  /** The last ones. */
  private intakes: StateIntake[] = [];
  private readonly answer = new ByteWriter(256 * 1024);

  /** `nowMs`: the time by which the node's threads say when something was. */
  constructor(ranges: StoreRanges, clock: Pick<Clock, 'monotonicMs'>, nowMs: () => number) {
    this.ranges = ranges;
    this.clock = clock;
    this.nowMs = nowMs;
    // Whoever read from a former life of this thread must not go on in somebody else's reading.
    this.lastReading = Math.floor(ranges.inbox.proposer.incarnation / 2);
  }

  /** The answer is valid until the next one; empty for what this release does not know. The ask is kept. */
  ask(bytes: Uint8Array): Uint8Array {
    const ask = readStateAsk(new ByteReader(bytes));
    if (ask === undefined) return NO_BYTES;
    if (ask.kind === STATE_REQUEST.READ) return this.read(ask).view();
    if (ask.kind === STATE_REQUEST.IMPORT) return this.adopt(ask).view();
    return answerTenantAsk(this.ranges, ask, this.answer.reset()).view();
  }

  private read(ask: ReadAsk): ByteWriter {
    const { service, reader } = ask;
    const refused = (state: number) =>
      writeStatePage(this.answer.reset(), { state, reader, isLast: false, piece: NO_BYTES });
    if (!this.ranges.has(service)) return refused(STATE.ELSEWHERE);
    if (reader === 0 && this.readings.size >= READINGS_MAX) return refused(STATE.LATER);
    const reading = reader === 0 ? this.begin(ask) : this.readings.get(reader);
    if (reading === undefined) return refused(STATE.LOST);
    reading.askedMs = this.clock.monotonicMs();
    const page = reading.next();
    if (page.isLast || page.state === STATE.LOST) this.end(reading);
    return writeStatePage(this.answer.reset(), page);
  }

  private begin(ask: ReadAsk): StateReading {
    const reading = new StateReading(++this.lastReading, ask, this.ranges, this.clock);
    this.readings.set(reading.id, reading);
    return reading;
  }

  private end(reading: StateReading): void {
    reading.close();
    this.readings.delete(reading.id);
  }

  private adopt({ service, source, at, piece }: AdoptAsk): ByteWriter {
    const { ranges, answer } = this;
    const standing = { ...standingOf(ranges, service, source), state: STATE.OK, taken: 0 };
    if (!ranges.has(service)) return writeAdopting(answer.reset(), { ...standing, state: STATE.ELSEWHERE });
    if (piece.length === 0) return writeAdopting(answer.reset(), standing);
    let intake = this.intakes.find(one => one.source === source && one.service === service);
    if (at === 0) {
      // Whoever gave the same before was interrupted.
      this.intakes = this.intakes.filter(one => one !== intake).slice(1 - INTAKES_MAX);
      intake = new StateIntake(service, source, ranges, this.nowMs);
      this.intakes.push(intake);
    }
    if (intake === undefined) return writeAdopting(answer.reset(), { ...standing, state: STATE.LOST });
    return writeAdopting(answer.reset(), intake.take(at, piece));
  }

  /** Some times a second. */
  closeIdle(): void {
    if (this.readings.size === 0) return;
    const sinceMs = this.clock.monotonicMs() - SILENCE_MS;
    for (const reading of this.readings.values()) if (reading.askedMs < sinceMs) this.end(reading);
  }

  close(): void {
    for (const reading of this.readings.values()) this.end(reading);
  }
}
