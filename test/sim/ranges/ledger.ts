import { type ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import type { Clock } from '../../../src/base/env.js';
import type { KvReader, KvWriter } from '../../../src/kv/engine/engine.js';
import { SERVICE } from '../../../src/kv/keys.js';
import { type Coprocessor, wholeService } from '../../../src/kv/kv.js';
import { ProposalQueue, type ProposalQueueOwner } from '../../../src/kv/propose/proposal-queue.js';
import { randomU53 } from '../../../src/kv/replicated/identity.js';
import type { RaftStore } from '../../../src/kv/replicated/raft-store.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';

/** One of those of which every store has a replica. */
export const LEDGER = SERVICE.RETAINED;
export const WHOLE_LEDGER = wholeService(LEDGER);
const COMMAND = { LANE: 0, LINE: 1 } as const;
/** A line may be this long without any word, whatever happens: the time without a range, and a tick. */
const SILENCE_MS_MAX = 31_000;
/** In the calm it is done within this. */
const PATIENCE_MS = 5_000;
const WAIT_MS = 3_000;
const BURST = 5;
const OPEN_MAX = 200;

/**
 * What all lanes together have made of the ledger: for each the numbers of its lines, in the order in which they were
 * applied. Replicas apply the same, so whoever is first says what the others have to do.
 */
export class LedgerTruth {
  /** Quorums are given up: what was done may be lost. Then only that order is kept is checked. */
  mayLose = false;
  readonly #lines = new Map<number, number[]>();

  does(lane: number, count: number, number: number): void {
    if (this.mayLose) return;
    const lines = this.linesOf(lane);
    if (count > lines.length + 1) fail(`ledger: line ${count} of a lane comes behind line ${lines.length}`);
    if (count === lines.length + 1) lines.push(number);
    else if (lines[count - 1] !== number)
      fail(`ledger: line ${count} is ${number} here and ${lines[count - 1]} elsewhere`);
  }

  linesOf(lane: number): number[] {
    let lines = this.#lines.get(lane);
    if (lines === undefined) this.#lines.set(lane, (lines = []));
    return lines;
  }
}

/** Keeps of each lane its last line, and how many there were. */
export class LedgerRange implements Coprocessor {
  readonly #truth: LedgerTruth;
  readonly #value = new ByteWriter(16);
  #lane = 0;

  constructor(truth: LedgerTruth) {
    this.#truth = truth;
  }

  query(): void {}

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    if (input.u8() === COMMAND.LANE) {
      this.#lane = input.u53();
      return;
    }
    const number = input.u32();
    const key = this.#value.reset().u8(LEDGER).u53(this.#lane).copy();
    const { last, count } = lineAt(writer, key);
    if (number <= last) fail(`ledger: ${number} is done behind ${last}`);
    this.#truth.does(this.#lane, count + 1, number);
    writer.put(
      key,
      this.#value
        .reset()
        .u32(number)
        .u32(count + 1)
        .view(),
    );
    output.u32(count + 1);
  }

  finish(): void {}

  reset(): void {}
}

function lineAt(reader: KvReader, key: Uint8Array): { readonly last: number; readonly count: number } {
  const value = reader.get(key);
  if (value === undefined) return { last: 0, count: 0 };
  const bytes = Buffer.from(value);
  return { last: bytes.readUInt32LE(0), count: bytes.readUInt32LE(4) };
}

/** Whether a line is one that is done though it was refused. */
function mustBe(number: number): boolean {
  return number % 5 === 0;
}

interface Line {
  readonly atMs: number;
  readonly asker: number;
}

/** The lane of one process, and what becomes of its lines. */
export class LedgerWriter implements ProposalQueueOwner {
  readonly lane: ProposalQueue;
  readonly #label: string;
  readonly #truth: LedgerTruth;
  readonly #random: SeededRandom;
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  /** Neither done nor refused, by number. */
  readonly #open = new Map<number, Line>();
  /** Refused, and to be done all the same. */
  readonly #owed = new Set<number>();
  /** Refused, with the last line that there was then. */
  readonly #refused = new Map<number, number>();
  #asker = 1;
  #last = 0;
  #lastDone = 0;
  #heard = 0;

  constructor(
    label: string,
    store: RaftStore,
    truth: LedgerTruth,
    random: SeededRandom,
    clock: Pick<Clock, 'monotonicMs'>,
  ) {
    this.#label = label;
    this.#truth = truth;
    this.#random = random;
    this.#clock = clock;
    const find = () => [...store.replicas].find(({ descriptor }) => descriptor?.service === LEDGER);
    this.lane = new ProposalQueue(randomU53(random) || 1, store, find, this, clock);
    this.lane.prelude = new ByteWriter(16).u8(COMMAND.LANE).u53(this.lane.session).copy();
  }

  /** Some lines of one turn. */
  write(): void {
    const atMs = this.#clock.monotonicMs();
    for (let left = 1 + this.#random.below(BURST); left > 0 && this.#open.size < OPEN_MAX; left--) {
      const number = ++this.#last;
      this.#open.set(number, { atMs, asker: this.#asker });
      this.lane.begin(this.#asker, number).u8(COMMAND.LINE).u32(number);
      this.lane.end(this.#random.chance(0.3));
    }
    if (this.#random.chance(0.01)) this.#forget();
    if (this.#random.chance(0.05)) this.#wait(atMs);
  }

  /** Whoever asked is gone, and another one begins. */
  #forget(): void {
    this.lane.forget(this.#asker++);
    this.#open.clear();
  }

  #wait(atMs: number): void {
    const upTo = this.#last;
    this.lane.whenDone(() => {
      if (this.#clock.monotonicMs() - atMs >= WAIT_MS) return;
      for (const number of this.#open.keys())
        if (number <= upTo) this.#fail(`all up to ${upTo} is said to be done, and ${number} is not`);
    }, WAIT_MS);
  }

  #fail(words: string): never {
    fail(`ledger of ${this.#label}: ${words}`);
  }

  applied(asker: number, _callId: number, command: ByteReader, output: ByteReader | undefined): void {
    if (command.u8() !== COMMAND.LINE) return;
    const number = command.u32();
    if (number <= this.#lastDone) this.#fail(`${number} is told behind ${this.#lastDone}`);
    this.#lastDone = number;
    // Refused, and what became of it is lost: it may not be done.
    const isOpen = output === undefined && this.#refused.has(number);
    if (isOpen && !this.#truth.mayLose && this.#truth.linesOf(this.lane.session)[this.#heard] !== number) {
      this.#refused.delete(number);
      return;
    }
    this.#heard++;
    this.#checkRefused(number);
    const line = this.#open.get(number);
    if (asker >= 0 && line?.asker !== asker) this.#fail(`${number} is told to ${asker}, who does not wait`);
    if (asker < 0 && line !== undefined) this.#fail(`${number} is done, and nobody is told`);
    this.#open.delete(number);
    if (this.#truth.mayLose) return;
    const done = this.#truth.linesOf(this.lane.session)[this.#heard - 1];
    if (done !== number) this.#fail(`${number} is told as line ${this.#heard}, which is ${done}`);
    if (output !== undefined && output.u32() !== this.#heard) this.#fail(`${number} has another's answer`);
  }

  timedOut(asker: number, callId: number): boolean {
    if (asker >= 0 && this.#open.get(callId)?.asker !== asker)
      this.#fail(`${callId} is refused, and nobody waits for it`);
    this.#open.delete(callId);
    if (mustBe(callId)) this.#owed.add(callId);
    else this.#refused.set(callId, this.#last);
    return mustBe(callId);
  }

  /** Whoever is refused may ask again: what was given behind that, and before the refusal, is then not to stand before it. */
  #checkRefused(done: number): void {
    this.#owed.delete(done);
    this.#refused.delete(done);
    for (const [number, upTo] of this.#refused) {
      if (upTo < done) this.#refused.delete(number);
      else if (number < done && !mustBe(done))
        this.#fail(`${done} is done, and ${number} was refused before`);
    }
  }

  /** `calmMs`: for how long nothing has been broken. */
  check(calmMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    for (const [number, { atMs }] of this.#open) {
      const forMs = nowMs - atMs;
      if (forMs > SILENCE_MS_MAX || (forMs > PATIENCE_MS && calmMs > forMs))
        this.#fail(`liveness: nothing is heard of ${number} for ${forMs.toFixed(0)} ms`);
    }
  }

  /** What is not as it has to be when nothing is written any more. */
  difference(): string | undefined {
    if (this.#owed.size > 0) return `${this.#label} waits for lines that have to be done`;
    if (!this.lane.isEmpty) return `the lane of ${this.#label} is not empty`;
    const { length } = this.#truth.linesOf(this.lane.session);
    if (!this.#truth.mayLose && length !== this.#heard)
      return `${this.#label} has heard of ${this.#heard} lines, and ${length} are done`;
    return undefined;
  }
}
