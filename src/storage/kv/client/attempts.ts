import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { Clock } from '../../../common/base/env.js';
import type { RefusalReason } from '../raft/ready.js';
import { OUTCOME, type Outcome } from '../replicated/commands.js';
import { type Descriptor, ROLE } from '../replicated/descriptor.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { RangeSink } from '../replicated/replica.js';
import { type Attempt, CALL_KIND } from './client.js';
import { LoadMeter } from './load-meter.js';
import type { RangeLocation } from './range-cache.js';
import type { AttemptCaller } from './store-server.js';

/** A store has at most this many attempts in flight, and answers further ones with OVERLOADED. */
export const ATTEMPTS_MAX = 65_536;
/** A response names at most this many ranges besides the requested one. */
const NEIGHBOURS_MAX = 3;

/** Observes all outcomes and range changes of a store, in addition to the callers that wait for them. */
export interface StoreHost {
  outcome(session: number, sequence: number, outcome: Outcome): void;
  changed(): void;
}

interface Query {
  readonly attempt: Attempt;
  readonly caller: AttemptCaller;
}

/**
 * Serves clients' attempts at one store. It proposes commands, runs queries as linearizable reads, and answers a
 * misrouted attempt with the range locations that this store knows.
 *
 * It is also the store's sink, and measures the load of each range. A repeated attempt replaces the one still in
 * flight, because the earlier caller has given up.
 */
export class Attempts implements RangeSink {
  /** The request rates of the store's ranges. */
  readonly load: LoadMeter;
  private readonly clock: Clock;
  private store: RaftStore | undefined;
  private host: StoreHost | undefined;
  private readonly mode: 'index' | 'lease';
  /** The callers of the commands in flight, keyed by session and then by sequence number. */
  private readonly commands = new Map<number, Map<number, AttemptCaller>>();
  private readonly queries = new Map<number, Query>();
  private lastContext = 0;
  private underWay = 0;
  private readonly input = new ByteReader();
  private readonly output = new ByteWriter(4096);

  /** `mode` selects how reads are made linearizable. Leases rely on clocks (see `RaftTiming.clockDriftMax`). */
  constructor(clock: Clock, mode: 'index' | 'lease') {
    this.clock = clock;
    this.load = new LoadMeter(() => clock.monotonicMs());
    this.mode = mode;
  }

  /**
   * Attaches the store, which is created after its sink. Events before this call, such as during opening, are dropped.
   */
  serve(store: RaftStore, host: StoreHost): void {
    this.store = store;
    this.host = host;
  }

  /** The number of unanswered attempts. */
  get size(): number {
    return this.underWay;
  }

  attempt(attempt: Attempt, caller: AttemptCaller): void {
    const store = this.store!;
    const { range, epoch, callKind, session, sequence, lowest, body } = attempt;
    const replica = store.replica(range);
    if (replica !== undefined && callKind !== CALL_KIND.MUTATE) this.load.onRequest(range);
    if (this.underWay >= ATTEMPTS_MAX) return respond(caller, sequence, OUTCOME.OVERLOADED);
    const descriptor = replica?.descriptor;
    if (descriptor === undefined || descriptor.epoch !== epoch) {
      respond(caller, sequence, OUTCOME.WRONG_RANGE, NO_BYTES, this.locationsAround(range));
      return;
    }
    this.underWay++;
    if (callKind === CALL_KIND.MUTATE) {
      this.remember(session, sequence, caller);
      store.propose(range, epoch, session, sequence, body, lowest);
    } else {
      const context = ++this.lastContext;
      this.queries.set(context, { attempt, caller });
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
    outcome: Outcome,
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
    if (outcome === OUTCOME.DONE) respond(caller, sequence, outcome, bytes.subarray(start, end));
    else respond(caller, sequence, outcome, NO_BYTES, this.locationsFor(outcome, range));
  }

  readable(range: number, context: number): void {
    const query = this.take(context);
    if (query === undefined) return;
    const startedMs = this.clock.monotonicMs();
    this.respondToQuery(range, query);
    this.load.ran(range, this.clock.monotonicMs() - startedMs);
  }

  private respondToQuery(range: number, query: Query): void {
    const { attempt, caller } = query;
    const { sequence, epoch, body } = attempt;
    const input = this.input.over(body, 0, body.length);
    const isRead = this.store!.query(range, epoch, input, this.output.reset());
    if (isRead) respond(caller, sequence, OUTCOME.DONE, this.output.view());
    else respond(caller, sequence, OUTCOME.WRONG_RANGE, NO_BYTES, this.locationsAround(range));
  }

  readRefused(range: number, context: number, reason: RefusalReason | 'wrong-range'): void {
    const query = this.take(context);
    if (query === undefined) return;
    const outcome = outcomeOf(reason);
    respond(query.caller, query.attempt.sequence, outcome, NO_BYTES, this.locationsFor(outcome, range));
  }

  changed(): void {
    this.host?.changed();
  }

  private take(context: number): Query | undefined {
    const query = this.queries.get(context);
    if (query === undefined) return undefined;
    this.queries.delete(context);
    this.underWay--;
    return query;
  }

  // -- Locations -----------------------------------------------------------------------------------------------

  private locationsFor(outcome: Outcome, range: number): readonly RangeLocation[] {
    if (outcome === OUTCOME.WRONG_RANGE || outcome === OUTCOME.MERGING) return this.locationsAround(range);
    return outcome === OUTCOME.NOT_LEADER ? this.locationOf(range) : [];
  }

  private locationOf(range: number): RangeLocation[] {
    const replica = this.store!.replica(range);
    const descriptor = replica?.descriptor;
    if (replica === undefined || descriptor === undefined) return [];
    return [locationOf(descriptor, replica.raft.term, replica.leaderStore)];
  }

  /**
   * Returns the local location of a range and of the neighbours that may have split off, or of the range that absorbed
   * it.
   */
  private locationsAround(range: number): readonly RangeLocation[] {
    const locations = this.locationOf(range);
    const own = locations[0];
    for (const { rangeId, descriptor } of this.store!.replicas) {
      if (descriptor === undefined || rangeId === range || locations.length > NEIGHBOURS_MAX) continue;
      const isNear =
        own === undefined
          ? descriptor.absorbed.some(absorbed => absorbed.range === range)
          : Buffer.compare(own.boundary.end, descriptor.boundary.start) === 0 ||
            Buffer.compare(descriptor.boundary.end, own.boundary.start) === 0;
      if (isNear) locations.push(...this.locationOf(rangeId));
    }
    return locations;
  }
}

function respond(
  caller: AttemptCaller,
  sequence: number,
  outcome: Outcome,
  output: Uint8Array = NO_BYTES,
  locations: readonly RangeLocation[] = [],
): void {
  caller.respond({ sequence, outcome, output, locations });
}

/** Maps a refused read to an outcome. A read has no effect, so the client can always retry it. */
function outcomeOf(reason: RefusalReason | 'wrong-range'): Outcome {
  if (reason === 'wrong-range') return OUTCOME.WRONG_RANGE;
  return reason === 'overloaded' ? OUTCOME.OVERLOADED : OUTCOME.NOT_LEADER;
}

export function locationOf(descriptor: Descriptor, term: number, leader: number): RangeLocation {
  const { id: range, epoch, boundary, keySpaceId, isEmpty, members } = descriptor;
  const stores = members.filter(({ role }) => role !== ROLE.LEAVING).map(({ store }) => store);
  return { range, epoch, boundary, keySpaceId, isEmpty, term, leader, stores };
}
