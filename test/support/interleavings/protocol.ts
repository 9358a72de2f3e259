/** The interface between the explorer and the description of a protocol in shared memory. */

/** The services of the explorer for a thread that it runs. */
export interface Thread {
  /** The thread appends its observations here, for `Scenario.judge`. */
  readonly notes: unknown[];
  /**
   * Declares that the thread's future depends only on its notes and on the fields that are reachable from `state`, except
   * those named in `ignored`. The explorer then continues only one of the histories that lead to this state.
   */
  checkpoint(state: unknown, ignored?: ReadonlySet<string>): void;
  /** Runs one callback of `setImmediate` or `Atomics.waitAsync`. Returns false if none is due and `waits` is false. */
  runTask(waits: boolean): boolean;
}

/** Two programs on prepared memory. Each is run many times, so it must create its own objects, and be deterministic. */
export interface Scenario {
  readonly threads: readonly ((thread: Thread) => void)[];
  /** Checks the notes and the memory when no thread can go on. A thread may also throw by itself. */
  judge(notes: readonly (readonly unknown[])[]): void;
}

export interface Protocol<Case> {
  /** True if plain accesses are meant to race. Otherwise a data race is a failure. */
  readonly allowsRaces: boolean;
  /** Returns all cases in which the two programs have `size` operations together. */
  cases(size: number): Case[];
  /** Allocates and prepares the memory. */
  scenarioOf(each: Case): Scenario;
}

/** Returns all sequences of `length` operations. `next` returns those that may follow a sequence. */
export function sequences<Op>(length: number, next: (before: readonly Op[]) => readonly Op[]): Op[][] {
  if (length === 0) return [[]];
  return sequences(length - 1, next).flatMap(before => next(before).map(op => [...before, op]));
}

/** Returns all pairs of programs with `size` operations together, of which the second has at least `secondMin`. */
export function pairs<Op>(
  size: number,
  next: (before: readonly Op[], thread: number) => readonly Op[],
  secondMin = 1,
): Op[][][] {
  const all: Op[][][] = [];
  for (let length = 1; length <= size - secondMin; length++)
    for (const first of sequences<Op>(length, before => next(before, 0)))
      for (const second of sequences<Op>(size - length, before => next(before, 1))) all.push([first, second]);
  return all;
}

/**
 * Counts the finished operations of both threads in shared memory. An oracle learns from it which operations of the other
 * thread were concurrent with one of its own.
 */
export class Progress {
  private readonly words = new Int32Array(new SharedArrayBuffer(8));

  finish(thread: number, count: number): void {
    Atomics.store(this.words, thread, count);
  }

  /**
   * Returns the result of `read`, and each state that the other thread may have had meanwhile. `states` are those before
   * its first operation and after each.
   */
  during<Result, State>(other: number, states: readonly State[], read: () => Result): [Result, State[]] {
    const first = Atomics.load(this.words, other);
    const result = read();
    return [result, states.slice(first, Atomics.load(this.words, other) + 2)];
  }
}

/** Returns the state before a program and after each of its operations. */
export function statesOf<State, Op>(
  initial: State,
  program: readonly Op[],
  apply: (state: State, op: Op) => State,
): State[] {
  const states = [initial];
  for (const op of program) states.push(apply(states.at(-1)!, op));
  return states;
}
