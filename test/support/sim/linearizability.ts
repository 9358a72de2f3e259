/**
 * Checks whether some order of a register's operations, each placed between its start and its end, explains every
 * answer.
 *
 * The search is Wing and Gong's ("Testing and Verifying Concurrent Objects", 1993): take any operation that no other
 * one precedes, check that its answer fits, continue with the rest, and backtrack at a dead end. It has Lowe's
 * improvements ("Testing for linearizability", 2017): each configuration (the placed operations and the register's
 * value) is entered once, and a history is first split by key, since linearizability is local.
 *
 * An operation without an answer may have taken effect at any time after its start, or never. Many of them make the
 * search exponential, so `settle` first resolves as many as it can. If each value is written by only one operation, an
 * unanswered write whose value was seen took effect before the observer ended, and a write whose value was never seen
 * can be dropped.
 *
 * The work is bounded. "undecided" is a verdict of its own, which callers count as a failure.
 */
export const OPERATION = { READ: 0, WRITE: 1, SWAP: 2, ADD: 3 } as const;

export interface Operation {
  /** One of {@link OPERATION}. SWAP is compare-and-set. */
  readonly kind: number;
  /** The value to write or to add. */
  readonly value: number;
  /** The value that SWAP expects. SWAP changes nothing if the register holds another value. */
  readonly expected: number;
  /** The register's previous value according to the answer, or undefined if the answer does not give it. */
  readonly seen: number | undefined;
  /** The start on any clock. An operation that ended before another one started must be ordered before it. */
  readonly startedAt: number;
  /** Infinity when the outcome is unknown. */
  readonly endedAt: number;
}

export interface KeyedOperation extends Operation {
  readonly key: number;
}

export type Verdict =
  | { readonly kind: 'linearizable'; readonly work: number }
  | { readonly kind: 'undecided'; readonly work: number }
  | {
      readonly kind: 'violation';
      readonly work: number;
      /** The operation that cannot be placed, and the last ones placed before it in the longest order found. */
      readonly stuck: Operation;
      readonly before: readonly Operation[];
      /** The register's value at that point. */
      readonly held: number;
    };

const WORK_MAX = 1_000_000;
const BEFORE_KEPT = 12;

export function checkRegister(history: readonly Operation[], initial: number, workMax = WORK_MAX): Verdict {
  const settled = settle(history, initial);
  return settled.kind === 'history' ? new Search(settled.operations, initial, workMax).run() : settled;
}

/**
 * Returns the first verdict that is not "linearizable" with its key, or undefined if the history of every key is
 * linearizable.
 */
export function checkByKey(
  history: Iterable<KeyedOperation>,
  initial: number,
  workMax = WORK_MAX,
): { readonly key: number; readonly verdict: Verdict } | undefined {
  const byKey = new Map<number, KeyedOperation[]>();
  for (const operation of history) {
    const list = byKey.get(operation.key);
    if (list === undefined) byKey.set(operation.key, [operation]);
    else list.push(operation);
  }
  for (const [key, operations] of byKey) {
    const verdict = checkRegister(operations, initial, workMax);
    if (verdict.kind !== 'linearizable') return { key, verdict };
  }
  return undefined;
}

export function operationWords({ kind, value, expected, seen, startedAt, endedAt }: Operation): string {
  const what = ['read', `write ${value}`, `swap ${expected} for ${value}`, `add ${value}`][kind]!;
  const answer = seen === undefined ? '' : ` saw ${seen}`;
  return `[${startedAt.toFixed(1)}, ${endedAt === Number.POSITIVE_INFINITY ? 'unknown' : endedAt.toFixed(1)}] ${what}${answer}`;
}

export function verdictWords(verdict: Verdict): string {
  if (verdict.kind !== 'violation') return `${verdict.kind} after ${verdict.work} steps`;
  return [
    'not linearizable; the longest order found ends with',
    ...verdict.before.map(operation => `  ${operationWords(operation)}`),
    `which leaves ${verdict.held}, and this one fits nowhere:`,
    `  ${operationWords(verdict.stuck)}`,
  ].join('\n');
}

type Settled = { readonly kind: 'history'; readonly operations: readonly Operation[] } | Verdict;

/** Drops unanswered operations that explain nothing, and gives an end to those that must have taken effect. */
function settle(history: readonly Operation[], initial: number): Settled {
  const operations = history.filter(
    ({ kind, endedAt, seen }) => kind !== OPERATION.READ || (isKnown(endedAt) && seen !== undefined),
  );
  const makers = makersOf(operations, initial);
  if (makers === undefined) return { kind: 'history', operations };
  const ends = operations.map(({ endedAt }) => endedAt);
  const isSeen = new Uint8Array(operations.length);
  const open: number[] = [];
  const see = (value: number, by: number) => {
    const maker = makers.get(value);
    if (maker === undefined) return;
    // If an observer that ended earlier saw the value too, the bound tightens and is passed on to the value that the
    // writer saw.
    if (isSeen[maker] === 1 && ends[by]! >= ends[maker]!) return;
    isSeen[maker] = 1;
    ends[maker] = Math.min(ends[maker]!, ends[by]!);
    open.push(maker);
  };
  operations.forEach(({ seen }, at) => {
    if (seen !== undefined) see(seen, at);
  });
  for (let at = open.pop(); at !== undefined; at = open.pop()) {
    if (operations[at]!.kind === OPERATION.SWAP) see(operations[at]!.expected, at);
  }
  const settled: Operation[] = [];
  for (const [at, operation] of operations.entries()) {
    const endedAt = ends[at]!;
    if (!isKnown(endedAt)) continue;
    if (endedAt < operation.startedAt)
      return { kind: 'violation', work: 0, stuck: operation, before: [], held: operation.value };
    settled.push(endedAt === operation.endedAt ? operation : { ...operation, endedAt });
  }
  return { kind: 'history', operations: settled };
}

/** Maps each value to the operation that writes it. Returns undefined if that is ambiguous. */
function makersOf(operations: readonly Operation[], initial: number): Map<number, number> | undefined {
  const makers = new Map<number, number>();
  for (const [at, { kind, value }] of operations.entries()) {
    if (kind === OPERATION.READ) continue;
    if (kind === OPERATION.ADD || value === initial || makers.has(value)) return undefined;
    makers.set(value, at);
  }
  return makers;
}

function isKnown(endedAt: number): boolean {
  return endedAt !== Number.POSITIVE_INFINITY;
}

const HEAD = 0;

class Search {
  /** The answered operations in order of their start, followed by the unanswered ones. */
  readonly #operations: readonly Operation[];
  /** The number of answered operations. */
  readonly #known: number;
  readonly #workMax: number;
  /** A ring of starts and ends by time, without those of placed operations. Start of operation n: 1 + 2 n, end: 2 + 2 n. */
  readonly #next: Int32Array;
  readonly #previous: Int32Array;
  readonly #isPlaced: Uint8Array;
  readonly #entered = new Set<string>();
  /** The placed operations in order, with the register's value before each. */
  readonly #order: number[] = [];
  readonly #heldBefore: number[] = [];
  #held: number;
  #left: number;
  /** All operations below this index are placed. */
  #low = 0;
  #work = 0;
  /** The last operations of the longest order that reached a dead end. */
  #best:
    | { readonly length: number; readonly last: readonly number[]; readonly held: number; stuck: number }
    | undefined;

  constructor(operations: readonly Operation[], initial: number, workMax: number) {
    const byStart = (left: Operation, right: Operation) => left.startedAt - right.startedAt;
    const known = operations.filter(({ endedAt }) => isKnown(endedAt)).sort(byStart);
    const unknown = operations.filter(({ endedAt }) => !isKnown(endedAt)).sort(byStart);
    this.#operations = [...known, ...unknown];
    this.#known = known.length;
    this.#left = known.length;
    this.#held = initial;
    this.#workMax = workMax;
    this.#isPlaced = new Uint8Array(this.#operations.length);
    this.#next = new Int32Array(2 * this.#operations.length + 1);
    this.#previous = new Int32Array(2 * this.#operations.length + 1);
    this.#link();
  }

  /** At equal times starts come before ends, so operations that touch count as concurrent. */
  #link(): void {
    const points: { readonly at: number; readonly node: number }[] = [];
    this.#operations.forEach(({ startedAt, endedAt }, index) => {
      points.push({ at: startedAt, node: 1 + 2 * index });
      if (isKnown(endedAt)) points.push({ at: endedAt, node: 2 + 2 * index });
    });
    points.sort((left, right) => left.at - right.at || (right.node & 1) - (left.node & 1));
    let last = HEAD;
    for (const { node } of points) {
      this.#next[last] = node;
      this.#previous[node] = last;
      last = node;
    }
    this.#next[last] = HEAD;
    this.#previous[HEAD] = last;
  }

  run(): Verdict {
    let node = this.#next[HEAD]!;
    while (this.#left > 0) {
      const index = (node - 1) >> 1;
      if ((node & 1) === 1) {
        this.#work += 1;
        if (this.#work > this.#workMax) return { kind: 'undecided', work: this.#work };
        node = this.#place(index) ? this.#next[HEAD]! : this.#next[node]!;
        continue;
      }
      // This operation ends here without being placed, so an earlier placement was wrong.
      this.#remember(index);
      const last = this.#order.pop();
      if (last === undefined) return this.#violation();
      this.#held = this.#heldBefore.pop()!;
      this.#putBack(last);
      node = this.#next[1 + 2 * last]!;
    }
    return { kind: 'linearizable', work: this.#work };
  }

  #place(index: number): boolean {
    const { kind, value, expected, seen } = this.#operations[index]!;
    const held = this.#held;
    if (seen !== undefined && seen !== held) return false;
    let after = held;
    if (kind === OPERATION.WRITE) after = value;
    else if (kind === OPERATION.ADD) after = held + value;
    else if (kind === OPERATION.SWAP && held === expected) after = value;
    // An unanswered operation is worth placing only if it changes the register.
    if (index >= this.#known && after === held) return false;
    this.#isPlaced[index] = 1;
    const lowBefore = this.#low;
    while (this.#low < this.#known && this.#isPlaced[this.#low] === 1) this.#low += 1;
    const key = this.#configuration(after);
    if (this.#entered.has(key)) {
      this.#isPlaced[index] = 0;
      this.#low = lowBefore;
      return false;
    }
    this.#entered.add(key);
    this.#order.push(index);
    this.#heldBefore.push(held);
    this.#held = after;
    this.#take(1 + 2 * index);
    if (index < this.#known) {
      this.#take(2 + 2 * index);
      this.#left -= 1;
    }
    return true;
  }

  #putBack(index: number): void {
    if (index < this.#known) {
      this.#untake(2 + 2 * index);
      this.#left += 1;
    }
    this.#untake(1 + 2 * index);
    this.#isPlaced[index] = 0;
    if (index < this.#low) this.#low = index;
  }

  #take(node: number): void {
    this.#next[this.#previous[node]!] = this.#next[node]!;
    this.#previous[this.#next[node]!] = this.#previous[node]!;
  }

  /** Must be called in the reverse order of removal, so that the node's links are still valid. */
  #untake(node: number): void {
    this.#next[this.#previous[node]!] = node;
    this.#previous[this.#next[node]!] = node;
  }

  /**
   * Returns an exact key of the search state: the register's value, the placed prefix, and the placed operations beyond
   * it.
   */
  #configuration(held: number): string {
    const low = this.#low;
    let key = `${held}:${low}`;
    let placedBeyond = this.#order.length + 1 - low;
    for (let at = low + 1; placedBeyond > 0 && at < this.#operations.length; at += 1) {
      if (this.#isPlaced[at] === 0) continue;
      key += `,${at}`;
      placedBeyond -= 1;
    }
    return key;
  }

  #remember(stuck: number): void {
    const { length } = this.#order;
    if (this.#best !== undefined && this.#best.length >= length) return;
    this.#best = { length, last: this.#order.slice(-BEFORE_KEPT), held: this.#held, stuck };
  }

  #violation(): Verdict {
    const { last, held, stuck } = this.#best!;
    return {
      kind: 'violation',
      work: this.#work,
      stuck: this.#operations[stuck]!,
      before: last.map(index => this.#operations[index]!),
      held,
    };
  }
}
