import type { Marks } from '../../contract/stores.js';

/** How the store threads of a cluster speak of fences: one a node. */
export interface WriteBarrierWire {
  /** Those of other nodes. */
  peers(): Iterable<number>;
  /** "Tell me when all that you have now is done." */
  ask(peer: number, round: number): void;
  answer(peer: number, round: number, marks: Marks): void;
}

/** How this thread reads what the others of its node send. */
export interface Rings {
  /** Times that it has read, the one under way included. */
  readonly polls: number;
  /** The last time did not read all that there was. */
  readonly more: boolean;
  /** After so many times all has been read that was there at first. */
  readonly pollsMax: number;
}

/** What this store has under way. */
export interface Fenced {
  /** Calls it when all that is here now is done, or after a time. */
  whenDone(run: () => void, timeoutMs: number): void;
  /** How far the ranges are by then. */
  marks(): Marks;
}

/** What this store has to read. */
export interface Readable {
  /** Whether the replica here is not as far; false for a range that is none of this store's business. */
  lacks(range: number, index: number): boolean;
}

interface Round {
  readonly number: number;
  /** Whom it still waits for; this thread is {@link SELF}. */
  readonly missing: Set<number>;
  /** How far the ranges have to be here. */
  readonly marks: Map<number, number>;
  readonly runs: readonly (() => void)[];
  readonly dueMs: number;
}

interface Question {
  readonly peer: number;
  readonly round: number;
  /** Times that the rings had been read when it came. */
  readonly since: number;
}

const SELF = 0;
/** Longer than this nobody is waited for. */
const WAIT_MS = 1_000;

/**
 * Lets a reader see all that was given to any node's ranges before it asked.
 *
 * Who subscribes gets what is published from then on, and looks up what was published before. A message between the two
 * would be neither: dispatched when nobody knew of the subscription yet, and still on its way into the range when that is
 * looked through. So a reader waits until all that was on its way has arrived here: from the other threads of this node, by
 * reading all rings to their ends once more, and from other nodes by asking them to do the same. One round is for all
 * readers that gathered during the last.
 */
export class WriteBarrier {
  private readonly rings: Rings;
  private readonly wire: WriteBarrierWire;
  private readonly own: Fenced & Readable;
  private readonly nowMs: () => number;
  private gathered: (() => void)[] = [];
  private round: Round | undefined;
  private lastNumber = 0;
  /** Not answered before all rings have been read. */
  private questions: Question[] = [];

  /** `nowMs`: monotonic. */
  constructor(rings: Rings, wire: WriteBarrierWire, own: Fenced & Readable, nowMs: () => number) {
    this.rings = rings;
    this.wire = wire;
    this.own = own;
    this.nowMs = nowMs;
  }

  /** The rings have to be read once more, soon. */
  get isWaiting(): boolean {
    return this.questions.length > 0;
  }

  /** Calls it when all that was given before now can be read here. */
  after(run: () => void): void {
    this.gathered.push(run);
    if (this.round === undefined) this.begin();
  }

  private begin(): void {
    const number = ++this.lastNumber;
    const missing = new Set(this.wire.peers());
    for (const peer of missing) this.wire.ask(peer, number);
    missing.add(SELF);
    const dueMs = this.nowMs() + WAIT_MS;
    this.round = { number, missing, marks: new Map(), runs: this.gathered, dueMs };
    this.gathered = [];
    this.asked(SELF, number);
  }

  asked(peer: number, round: number): void {
    this.questions.push({ peer, round, since: this.rings.polls });
  }

  /** The rings have been read. */
  polled(): void {
    if (this.questions.length === 0) return;
    const { polls, more, pollsMax } = this.rings;
    const { questions } = this;
    this.questions = [];
    for (const question of questions) {
      const times = polls - question.since;
      if (times >= pollsMax || (times > 0 && !more)) this.own.whenDone(() => this.isDone(question), WAIT_MS);
      else this.questions.push(question);
    }
  }

  private isDone({ peer, round }: Question): void {
    if (peer === SELF) this.answered(SELF, round, NO_MARKS);
    else this.wire.answer(peer, round, this.own.marks());
  }

  answered(peer: number, number: number, marks: Marks): void {
    const { round } = this;
    if (round?.number !== number) return;
    for (const [range, index] of marks) round.marks.set(range, Math.max(round.marks.get(range) ?? 0, index));
    this.settle(peer);
  }

  /** Nothing more is heard of it. */
  lost(peer: number): void {
    if (this.round !== undefined) this.settle(peer);
  }

  private settle(peer: number): void {
    this.round!.missing.delete(peer);
    this.look();
  }

  /** The ranges may be further. */
  look(): void {
    const { round } = this;
    if (round === undefined || round.missing.size > 0) return;
    for (const [range, index] of round.marks) if (this.own.lacks(range, index)) return;
    this.end();
  }

  /** Some times a second. */
  tick(): void {
    if (this.round !== undefined && this.nowMs() >= this.round.dueMs) this.end();
  }

  private end(): void {
    const { runs } = this.round!;
    this.round = undefined;
    for (const run of runs) run();
    if (this.round === undefined && this.gathered.length > 0) this.begin();
  }
}

const NO_MARKS: Marks = new Map();
