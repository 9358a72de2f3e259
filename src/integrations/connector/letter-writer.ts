/** Stores the dead letters of one source in their session (contract/dead-letters.ts), in batches and with retries. */
import type { MonotonicClock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import type { QueueLimits } from '../../common/base/queue-limits.js';
import { type Appended, isQueued } from '../../common/clients/raw-entries.js';
import { RENEW_SECONDS } from '../../common/contract/dead-letters.js';
import type { Message } from '../../common/contract/message.js';
import { queueEntryBytes } from '../../common/contract/queue-entry.js';

/** The fate of a letter that has no room. With `return`, its source keeps the message and goes on trying it. */
export type IfNoRoom = 'drop' | 'wait' | 'return';
export type LetterResult = 'kept' | 'dropped' | 'returned';

export interface Letter {
  readonly message: Message;
  readonly id: readonly number[];
  /** True if the source's queue has the message until `done` is called. */
  readonly isStored: boolean;
  readonly ifNoRoom: IfNoRoom;
  done(result: LetterResult): void;
}

export interface LetterWriterOptions {
  readonly clock: MonotonicClock;
  /** It is infinite if only the disk limits the letters. */
  bytesMax(): number;
  /** Creates the session or renews it, and resolves with false if that has failed. */
  renew(limits: QueueLimits): Promise<boolean>;
  append(letter: Letter): Promise<Appended>;
  /** Called for each letter that only memory has, and that the store has failed to take. */
  onDropped(): void;
  /** Called for each letter that its source gives up for lack of room. */
  onDroppedForRoom(): void;
  /** Called when letters begin to wait for room. */
  onFull(): void;
  /** Resolves when a failed attempt is to be repeated. */
  pause(): Promise<void>;
}

/** Letters without a limit may always take this much, and grow beyond it while the queues have room. */
const GUARANTEED_BYTES = 256 * 1024 * 1024;
const BATCH_LETTERS_MAX = 256;
const BATCH_BYTES_MAX = 1024 * 1024;
/** A session can lose its limits in a move, so it counts as full only this long after they were set. */
const LIMITS_TRUSTED_MS = 1_000;
/** A sink without a stored queue must work without a store, so its letters wait for this many failures in a row at most. */
const FAILURES_MAX = 5;

/**
 * A letter never replaces another. The waiting letters are bounded by their source, which counts each as held until it is
 * done.
 */
export class LetterWriter {
  private readonly options: LetterWriterOptions;
  private readonly waiting = new Fifo<Letter>();
  /** The letters that are being stored and are still wanted. */
  private readonly batch = new Set<Letter>();
  private renewed: { readonly bytesMax: number; readonly atMs: number } | undefined;
  private failures = 0;
  private isFull = false;
  private isRunning = false;

  constructor(options: LetterWriterOptions) {
    this.options = options;
  }

  keep(letter: Letter): void {
    this.waiting.push(letter);
    if (this.isRunning) return;
    this.isRunning = true;
    queueMicrotask(() => this.run());
  }

  /** Abandons letters without calling their `done`. */
  forget(isForgotten: (letter: Letter) => boolean): void {
    this.waiting.prepend(this.waiting.takeAll().filter(letter => !isForgotten(letter)));
    for (const letter of this.batch) if (isForgotten(letter)) this.batch.delete(letter);
  }

  private async run(): Promise<void> {
    while (this.waiting.length > 0) {
      const problem = await this.storeBatch();
      this.failures = problem === 'failed' ? this.failures + 1 : 0;
      if (problem === 'full' && !this.isFull) this.options.onFull();
      this.isFull = problem === 'full';
      if (problem === undefined) continue;
      // The session may have been ended, or may have lost its limits in a move.
      this.renewed = undefined;
      if (this.isFull || this.failures >= FAILURES_MAX) this.endWaits();
      await this.options.pause();
    }
    this.isRunning = false;
  }

  /** Returns the result of a letter that must be repeated after a pause, if there is one. */
  private async storeBatch(): Promise<Appended | undefined> {
    const { options, batch, renewed } = this;
    const ageMs = options.clock.monotonicMs() - (renewed?.atMs ?? 0);
    const isDue = renewed?.bytesMax !== options.bytesMax() || ageMs >= RENEW_SECONDS * 1_000;
    if (isDue && !(await this.renew())) return 'failed';
    // After a problem, one letter shows whether it has ended.
    const letters = this.takeBatch(isDue ? 1 : BATCH_LETTERS_MAX);
    const results = await Promise.all(letters.map(letter => options.append(letter)));
    let problem: Appended | undefined;
    for (const [at, letter] of letters.entries()) {
      const result = results[at]!;
      if (!batch.has(letter)) continue;
      if (isQueued(result)) this.finish(letter, 'kept');
      else if (result !== 'full') problem = result;
      else if (!isDue && ageMs >= LIMITS_TRUSTED_MS) this.renewed = undefined;
      else if (letter.ifNoRoom !== 'drop') problem ??= result;
      else {
        options.onDroppedForRoom();
        this.finish(letter, 'dropped');
      }
    }
    this.waiting.prepend([...batch]);
    batch.clear();
    return problem;
  }

  private finish(letter: Letter, result: LetterResult): void {
    this.batch.delete(letter);
    letter.done(result);
  }

  private async renew(): Promise<boolean> {
    const { options } = this;
    const bytesMax = options.bytesMax();
    this.renewed = { bytesMax, atMs: options.clock.monotonicMs() };
    const mayGrow = bytesMax === Number.POSITIVE_INFINITY;
    // A letter that is larger than the whole space would wait for ever.
    const queueBytesMax = Math.max(mayGrow ? GUARANTEED_BYTES : bytesMax, bytesOf(this.waiting.at(0)!));
    return options.renew({
      queueMessagesMax: queueBytesMax,
      queueBytesMax,
      queueDropPolicy: 'newest',
      mayGrow,
    });
  }

  private takeBatch(countMax: number): Letter[] {
    const { waiting, batch } = this;
    for (let bytes = 0; waiting.length > 0 && batch.size < countMax && bytes < BATCH_BYTES_MAX;) {
      const letter = waiting.shift()!;
      bytes += bytesOf(letter);
      batch.add(letter);
    }
    return [...batch];
  }

  private endWaits(): void {
    for (const letter of this.waiting.takeAll()) {
      if (letter.ifNoRoom === 'return') letter.done('returned');
      else if (letter.isStored || this.isFull) this.waiting.push(letter);
      else {
        this.options.onDropped();
        letter.done('dropped');
      }
    }
  }
}

function bytesOf({ id, message: { topic, payload, properties, origin } }: Letter): number {
  return queueEntryBytes(id, '', topic, payload.length + properties.length + (origin?.length ?? 0));
}
