import { type ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import type { Clock } from '../../../../src/common/base/env.js';
import type { KvReader, KvWriter } from '../../../../src/storage/kv/engine/engine.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { type Boundary, type Coprocessor, wholeService } from '../../../../src/storage/kv/kv.js';
import { ProposalQueue, type ProposalQueueOwner } from '../../../../src/storage/kv/propose/proposal-queue.js';
import { randomU53 } from '../../../../src/storage/kv/replicated/identity.js';
import type { RaftStore } from '../../../../src/storage/kv/replicated/raft-store.js';
import { localTarget } from '../../unit/storage/kv/propose/local-target.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';

/** The ledger uses a service of which every store has a replica. */
export const LEDGER = SERVICE.RETAINED;
export const WHOLE_LEDGER = wholeService(LEDGER);
const COMMAND = { QUEUE: 0, LINE: 1 } as const;
/** The longest time without an answer to a line, whatever the faults: the wait for a range, plus a tick. */
const SILENCE_MS_MAX = 31_000;
/** Without faults, a line is applied within this time. */
const TIMEOUT_MS = 5_000;
const WAIT_MS = 3_000;
const BURST = 5;
const OPEN_MAX = 200;

/**
 * Records, for each proposal queue, the numbers of its lines in the order of application. All replicas must apply the
 * same lines, so the first replica to apply one sets the expectation for the others.
 *
 * A sole voter applies an entry in the transaction that commits it, and a crash or a full disk may undo both. Its lines are
 * therefore tentative until their writer has heard of them, or another replica has applied them.
 */
export class LedgerTruth {
  /** True if forced recoveries may lose applied lines. Only the order of the lines is checked then. */
  mayLose = false;
  readonly #lines = new Map<number, number[]>();
  /** The number of each queue's lines that are no longer tentative. */
  readonly #confirmed = new Map<number, number>();
  /** The store that has applied the tentative lines of each queue. */
  readonly #authors = new Map<number, string>();

  /** `soleVoter` names the applying store if it is the only voter. */
  does(queue: number, count: number, number: number, soleVoter: string | undefined): void {
    if (this.mayLose) return;
    const lines = this.linesOf(queue);
    if (count > lines.length + 1) fail(`ledger: line ${count} of a queue comes behind line ${lines.length}`);
    if (count === lines.length + 1) lines.push(number);
    else if (lines[count - 1] !== number)
      fail(`ledger: line ${count} is ${number} here and ${lines[count - 1]} elsewhere`);
    if (soleVoter === undefined) this.confirm(queue, count);
    else this.#authors.set(queue, soleVoter);
  }

  confirm(queue: number, count: number): void {
    this.#confirmed.set(queue, Math.max(count, this.#confirmed.get(queue) ?? 0));
  }

  /** Forgets the tentative lines of a store that its disk does not have. */
  rollBack(store: string, disk: KvReader): void {
    for (const [queue, author] of this.#authors)
      if (author === store)
        this.linesOf(queue).splice(
          Math.max(lineAt(disk, keyOf(queue)).count, this.#confirmed.get(queue) ?? 0),
        );
  }

  linesOf(queue: number): number[] {
    let lines = this.#lines.get(queue);
    if (lines === undefined) this.#lines.set(queue, (lines = []));
    return lines;
  }
}

/** A coprocessor that stores the last line and the number of lines of each proposal queue. */
export class LedgerRange implements Coprocessor {
  readonly #truth: LedgerTruth;
  readonly #value = new ByteWriter(16);
  readonly #store: string;
  readonly #isSoleVoter: () => boolean;
  #queue = 0;

  constructor(truth: LedgerTruth, store: string, isSoleVoter: () => boolean) {
    this.#truth = truth;
    this.#store = store;
    this.#isSoleVoter = isSoleVoter;
  }

  query(): void {}

  mutate(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    if (input.u8() === COMMAND.QUEUE) {
      this.#queue = input.u53();
      return;
    }
    const number = input.u32();
    const key = keyOf(this.#queue);
    const { last, count } = lineAt(writer, key);
    if (number <= last) fail(`ledger: ${number} is done behind ${last}`);
    this.#truth.does(this.#queue, count + 1, number, this.#isSoleVoter() ? this.#store : undefined);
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

  reset(_boundary: Boundary, reader: KvReader): void {
    this.#truth.rollBack(this.#store, reader);
  }
}

function keyOf(queue: number): Uint8Array {
  return new ByteWriter(16).u8(LEDGER).u53(queue).copy();
}

function lineAt(reader: KvReader, key: Uint8Array): { readonly last: number; readonly count: number } {
  const value = reader.get(key);
  if (value === undefined) return { last: 0, count: 0 };
  const bytes = Buffer.from(value);
  return { last: bytes.readUInt32LE(0), count: bytes.readUInt32LE(4) };
}

/** Returns true for the lines that must be applied even after they were refused. */
function mustBe(number: number): boolean {
  return number % 5 === 0;
}

interface Line {
  readonly atMs: number;
  readonly caller: number;
}

/** Writes lines through the proposal queue of one process, and checks their outcomes. */
export class LedgerWriter implements ProposalQueueOwner {
  readonly queue: ProposalQueue;
  readonly #label: string;
  readonly #truth: LedgerTruth;
  readonly #random: SeededRandom;
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  /** The lines that are neither applied nor refused, by number. */
  readonly #open = new Map<number, Line>();
  /** The lines that were refused and must still be applied. */
  readonly #owed = new Set<number>();
  /** Maps each refused line to the last line that had been written when it was refused. */
  readonly #refused = new Map<number, number>();
  #caller = 1;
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
    this.queue = new ProposalQueue(randomU53(random) || 1, localTarget(store, find), this, clock);
    store.memory.holders.push(this.queue);
    this.queue.prelude = new ByteWriter(16).u8(COMMAND.QUEUE).u53(this.queue.session).copy();
  }

  /** Writes a few lines in one turn. */
  write(): void {
    const atMs = this.#clock.monotonicMs();
    for (let left = 1 + this.#random.below(BURST); left > 0 && this.#open.size < OPEN_MAX; left--) {
      const number = ++this.#last;
      this.#open.set(number, { atMs, caller: this.#caller });
      this.queue.begin(this.#caller, number).u8(COMMAND.LINE).u32(number);
      this.queue.end(this.#random.chance(0.3));
    }
    if (this.#random.chance(0.01)) this.#forget();
    if (this.#random.chance(0.05)) this.#wait(atMs);
  }

  /** Replaces the caller with a new one, as if it had died. */
  #forget(): void {
    this.queue.forget(this.#caller++);
    this.#open.clear();
  }

  #wait(atMs: number): void {
    const upTo = this.#last;
    this.queue.whenDone(() => {
      if (this.#clock.monotonicMs() - atMs >= WAIT_MS) return;
      for (const number of this.#open.keys())
        if (number <= upTo) this.#fail(`all up to ${upTo} is said to be done, and ${number} is not`);
    }, WAIT_MS);
  }

  #fail(words: string): never {
    fail(`ledger of ${this.#label}: ${words}`);
  }

  applied(caller: number, _callId: number, command: ByteReader, output: ByteReader | undefined): void {
    if (command.u8() !== COMMAND.LINE) return;
    const number = command.u32();
    if (number <= this.#lastDone) this.#fail(`${number} is told behind ${this.#lastDone}`);
    this.#lastDone = number;
    // A refused line whose result was lost may not have been applied.
    const isOpen = output === undefined && this.#refused.has(number);
    if (isOpen && !this.#truth.mayLose && this.#truth.linesOf(this.queue.session)[this.#heard] !== number) {
      this.#refused.delete(number);
      return;
    }
    this.#heard++;
    this.#checkRefused(number);
    const line = this.#open.get(number);
    if (caller >= 0 && line?.caller !== caller)
      this.#fail(`${number} is told to ${caller}, who is not waiting`);
    if (caller < 0 && line !== undefined) this.#fail(`${number} is done, and nobody is told`);
    this.#open.delete(number);
    if (this.#truth.mayLose) return;
    const done = this.#truth.linesOf(this.queue.session)[this.#heard - 1];
    if (done !== number) this.#fail(`${number} is told as line ${this.#heard}, which is ${done}`);
    this.#truth.confirm(this.queue.session, this.#heard);
    if (output !== undefined && output.u32() !== this.#heard) this.#fail(`${number} has another's answer`);
  }

  timedOut(caller: number, callId: number): boolean {
    if (caller >= 0 && this.#open.get(callId)?.caller !== caller)
      this.#fail(`${callId} is refused, and nobody waits for it`);
    this.#open.delete(callId);
    if (mustBe(callId)) this.#owed.add(callId);
    else this.#refused.set(callId, this.#last);
    return mustBe(callId);
  }

  /**
   * A refused caller may retry, so a line written between the refused line and its refusal must not be applied without
   * it.
   */
  #checkRefused(done: number): void {
    this.#owed.delete(done);
    this.#refused.delete(done);
    for (const [number, upTo] of this.#refused) {
      if (upTo < done) this.#refused.delete(number);
      else if (number < done && !mustBe(done))
        this.#fail(`${done} is done, and ${number} was refused before`);
    }
  }

  /** `calmMs` is the time since the last fault ended. */
  check(calmMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    for (const [number, { atMs }] of this.#open) {
      const forMs = nowMs - atMs;
      if (forMs > SILENCE_MS_MAX || (forMs > TIMEOUT_MS && calmMs > forMs))
        this.#fail(`liveness: nothing is heard of ${number} for ${forMs.toFixed(0)} ms`);
    }
  }

  /** Describes a deviation from the expected state after the last write, or returns undefined if there is none. */
  difference(): string | undefined {
    if (this.#owed.size > 0) return `${this.#label} waits for lines that have to be done`;
    if (!this.queue.isEmpty) return `the proposal queue of ${this.#label} is not empty`;
    const { length } = this.#truth.linesOf(this.queue.session);
    if (!this.#truth.mayLose && length !== this.#heard)
      return `${this.#label} has heard of ${this.#heard} lines, and ${length} are done`;
    return undefined;
  }
}
