import { ByteReader, ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import type { RefusalReason } from '../raft/ready.js';
import { OUTCOME } from '../replicated/commands.js';
import { type Descriptor, ROLE } from '../replicated/descriptor.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { RangeSink } from '../replicated/replica.js';
import { ASK, type Attempt } from './client.js';
import { LoadMeter } from './load-meter.js';
import type { Place } from './range-cache.js';
import type { AttemptCaller } from './store-server.js';

/** Attempts under way at one store; beyond, OVERLOADED at once. */
export const ATTEMPTS_MAX = 65_536;
/** Ranges beside the asked one that an answer names. */
const NEIGHBOURS_MAX = 3;

/** Who hears what becomes of a store's ranges, beside those who asked. */
export interface StoreHost {
  outcome(session: number, sequence: number, outcome: number): void;
  changed(): void;
}

interface Question {
  readonly attempt: Attempt;
  readonly caller: AttemptCaller;
}

/**
 * Answers the attempts of clients at one store: commands by proposing them, questions by a linearizable read, and what
 * belongs elsewhere with the places that this store knows better.
 *
 * It is its store's sink, and counts what ranges are asked. An attempt that is made again while the former is under way takes its place: the former caller has given it up.
 */
export class Attempts implements RangeSink {
  /** What ranges are asked. */
  readonly load: LoadMeter;
  private readonly clock: Clock;
  private store: RaftStore | undefined;
  private host: StoreHost | undefined;
  private readonly mode: 'index' | 'lease';
  /** By session, then number. */
  private readonly commands = new Map<number, Map<number, AttemptCaller>>();
  private readonly questions = new Map<number, Question>();
  private lastContext = 0;
  private underWay = 0;
  private readonly input = new ByteReader();
  private readonly output = new ByteWriter(4096);

  /** `mode`: how questions are made sure of; leases count on clocks, see `RaftTiming.clockDriftMax`. */
  constructor(clock: Clock, mode: 'index' | 'lease') {
    this.clock = clock;
    this.load = new LoadMeter(() => clock.monotonicMs());
    this.mode = mode;
  }

  /** The store's sink is made before the store. What happens before this, as while it is opened, nobody is told. */
  serve(store: RaftStore, host: StoreHost): void {
    this.store = store;
    this.host = host;
  }

  /** Attempts without answer. */
  get size(): number {
    return this.underWay;
  }

  attempt(attempt: Attempt, caller: AttemptCaller): void {
    const store = this.store!;
    const { range, epoch, ask, session, sequence, lowest, body } = attempt;
    const replica = store.replica(range);
    if (replica !== undefined) this.load.asked(range, ask === ASK.MUTATE);
    if (this.underWay >= ATTEMPTS_MAX) return answer(caller, sequence, OUTCOME.OVERLOADED);
    const descriptor = replica?.descriptor;
    if (descriptor === undefined || descriptor.epoch !== epoch) {
      answer(caller, sequence, OUTCOME.WRONG_RANGE, NO_BYTES, this.placesAround(range));
      return;
    }
    this.underWay++;
    if (ask === ASK.MUTATE) {
      this.remember(session, sequence, caller);
      store.propose(range, epoch, session, sequence, body, lowest);
    } else {
      const context = ++this.lastContext;
      this.questions.set(context, { attempt, caller });
      store.read(range, context, this.mode);
    }
  }

  private remember(session: number, sequence: number, caller: AttemptCaller): void {
    let ofSession = this.commands.get(session);
    if (ofSession === undefined) this.commands.set(session, (ofSession = new Map()));
    if (ofSession.has(sequence)) this.underWay--;
    ofSession.set(sequence, caller);
  }

  // -- RangeSink -----------------------------------------------------------------------------------------------

  outcome(
    range: number,
    session: number,
    sequence: number,
    outcome: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.host?.outcome(session, sequence, outcome);
    const ofSession = this.commands.get(session);
    const caller = ofSession?.get(sequence);
    if (ofSession === undefined || caller === undefined) return;
    ofSession.delete(sequence);
    if (ofSession.size === 0) this.commands.delete(session);
    this.underWay--;
    if (outcome === OUTCOME.DONE) answer(caller, sequence, outcome, bytes.subarray(start, end));
    else answer(caller, sequence, outcome, NO_BYTES, this.placesFor(outcome, range));
  }

  readable(range: number, context: number): void {
    const question = this.take(context);
    if (question === undefined) return;
    const startedMs = this.clock.monotonicMs();
    this.answerQuestion(range, question);
    this.load.ran(range, this.clock.monotonicMs() - startedMs);
  }

  private answerQuestion(range: number, question: Question): void {
    const { attempt, caller } = question;
    const { sequence, epoch, body } = attempt;
    const input = this.input.over(body, 0, body.length);
    const isRead = this.store!.query(range, epoch, input, this.output.reset());
    if (isRead) answer(caller, sequence, OUTCOME.DONE, this.output.view());
    else answer(caller, sequence, OUTCOME.WRONG_RANGE, NO_BYTES, this.placesAround(range));
  }

  readRefused(range: number, context: number, reason: RefusalReason | 'wrong-range'): void {
    const question = this.take(context);
    if (question === undefined) return;
    const outcome = outcomeOf(reason);
    answer(question.caller, question.attempt.sequence, outcome, NO_BYTES, this.placesFor(outcome, range));
  }

  changed(): void {
    this.host?.changed();
  }

  private take(context: number): Question | undefined {
    const question = this.questions.get(context);
    if (question === undefined) return undefined;
    this.questions.delete(context);
    this.underWay--;
    return question;
  }

  // -- Places --------------------------------------------------------------------------------------------------

  private placesFor(outcome: number, range: number): readonly Place[] {
    if (outcome === OUTCOME.WRONG_RANGE || outcome === OUTCOME.MERGING) return this.placesAround(range);
    return outcome === OUTCOME.NOT_LEADER ? this.placeOf(range) : [];
  }

  private placeOf(range: number): Place[] {
    const replica = this.store!.replica(range);
    const descriptor = replica?.descriptor;
    if (replica === undefined || descriptor === undefined) return [];
    return [placeOf(descriptor, replica.raft.term, replica.leaderStore)];
  }

  /** The range as it is here, or what absorbed it, and the neighbours that it may have been divided into. */
  private placesAround(range: number): readonly Place[] {
    const places = this.placeOf(range);
    const own = places[0];
    for (const { rangeId, descriptor } of this.store!.replicas) {
      if (descriptor === undefined || rangeId === range || places.length > NEIGHBOURS_MAX) continue;
      const isNear =
        own === undefined
          ? descriptor.absorbed.some(absorbed => absorbed.range === range)
          : Buffer.compare(own.boundary.end, descriptor.boundary.start) === 0 ||
            Buffer.compare(descriptor.boundary.end, own.boundary.start) === 0;
      if (isNear) places.push(...this.placeOf(rangeId));
    }
    return places;
  }
}

function answer(
  caller: AttemptCaller,
  sequence: number,
  outcome: number,
  output: Uint8Array = NO_BYTES,
  places: readonly Place[] = [],
): void {
  caller.answer({ sequence, outcome, output, places });
}

/** A read changes nothing, so whoever did not get it may simply ask again. */
function outcomeOf(reason: RefusalReason | 'wrong-range'): number {
  if (reason === 'wrong-range') return OUTCOME.WRONG_RANGE;
  return reason === 'overloaded' ? OUTCOME.OVERLOADED : OUTCOME.NOT_LEADER;
}

export function placeOf(descriptor: Descriptor, term: number, leader: number): Place {
  const { id: range, epoch, boundary, genesis, pristine, members } = descriptor;
  const stores = members.filter(({ role }) => role !== ROLE.LEAVING).map(({ store }) => store);
  return { range, epoch, boundary, genesis, pristine, term, leader, stores };
}
