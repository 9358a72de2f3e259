/** Compares the explorer, which skips most schedules, with a search that plays every one. */
import { expect, it } from 'vitest';
import { explore } from '../support/interleavings/explorer.js';
import type { Protocol, Scenario } from '../support/interleavings/protocol.js';
import { GLOBALS } from '../support/interleavings/shared-memory.js';
import { cases, randomFor } from '../support/seed.js';

const shared = GLOBALS as unknown as typeof globalThis;
const WORDS = 3;

/** The word of an operation moves on by the thread's previous result, so the schedule decides what conflicts. */
interface Op {
  readonly name: 'load' | 'exchange' | 'or' | 'wait';
  readonly word: number;
  readonly operand: number;
}
type Programs = readonly (readonly Op[])[];

const wordOf = ({ word }: Op, previous: number) => (word + previous) % WORDS;

/** Returns all outcomes: the memory, and for each thread the number of its finished operations and its last result. */
function outcomesOf(programs: Programs): Set<string> {
  const outcomes = new Set<string>();
  const play = (memory: readonly number[], threads: readonly (readonly [number, number])[]): void => {
    let isStuck = true;
    for (const [self, [at, previous]] of threads.entries()) {
      const op = programs[self]![at];
      if (op === undefined) continue;
      const word = wordOf(op, previous);
      const old = memory[word]!;
      if (op.name === 'wait' && old === op.operand) continue;
      isStuck = false;
      const next = { load: old, wait: old, exchange: op.operand, or: old | op.operand }[op.name];
      play(memory.with(word, next), threads.with(self, [at + 1, old]));
    }
    if (isStuck) outcomes.add(`${memory} ${threads}`);
  };
  play(new Array(WORDS).fill(0), [
    [0, 0],
    [0, 0],
  ]);
  return outcomes;
}

function exploreScenario(scenarioOf: () => Scenario): void {
  const protocol: Protocol<null> = { allowsRaces: false, cases: () => [null], scenarioOf };
  explore(protocol, null);
}

function exploredOutcomesOf(programs: Programs): Set<string> {
  const outcomes = new Set<string>();
  exploreScenario(() => {
    const words = new shared.Int32Array(new shared.SharedArrayBuffer(4 * WORDS));
    return {
      threads: programs.map(program => thread => {
        for (let [at, previous] = [0, 0]; ; at++) {
          thread.notes.splice(0, 2, at, previous);
          // Only some histories pass the first of these checkpoints.
          if (shared.Atomics.load(words, 0) === 1) thread.checkpoint('early');
          thread.checkpoint('late');
          const op = program[at];
          if (op === undefined) return;
          previous = shared.Atomics[op.name](words, wordOf(op, previous), op.operand) as number;
        }
      }),
      judge: notes => void outcomes.add(`${Array.from({ length: WORDS }, (_, at) => words[at])} ${notes}`),
    };
  });
  return outcomes;
}

it('reaches exactly the outcomes of all schedules', () => {
  const random = randomFor('explorer');
  const drawOp = (): Op => ({
    name: (['load', 'exchange', 'exchange', 'or', 'or', 'wait'] as const)[random.below(6)]!,
    word: random.below(WORDS),
    operand: random.below(3),
  });
  for (let left = cases(250); left > 0; left--) {
    const programs = [0, 1].map(() => Array.from({ length: 4 }, drawOp));
    expect(exploredOutcomesOf(programs), JSON.stringify(programs)).toEqual(outcomesOf(programs));
  }
});

it('reports a plain read that races with a write', () => {
  const scenarioOf = (): Scenario => {
    const words = new shared.Int32Array(new shared.SharedArrayBuffer(4));
    return { threads: [() => shared.Atomics.store(words, 0, 1), () => words[0]], judge: () => undefined };
  };
  expect(() => exploreScenario(scenarioOf)).toThrow('a data race follows: store and read');
});
