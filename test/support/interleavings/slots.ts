/**
 * Two threads add, remove and find fingerprints that all fall into the same buckets of `SharedSlots`, which are empty,
 * nearly full or full. A look-up must find each thread that has the fingerprint throughout. In the end the table must
 * have exactly what was added and not removed.
 */
import { deepStrictEqual, ok } from 'node:assert';
import { SharedSlots, sharedSlotsMemory } from '../../../src/common/topic/shared-slots.js';
import { ValueList } from '../../../src/common/topic/value-list.js';
import { Progress, type Protocol, pairs, statesOf } from './protocol.js';

const FINGERPRINTS = { a: [1, 16], b: [2, 32] } as const;
type Name = keyof typeof FINGERPRINTS;
const NAMES = ['a', 'b'] as const;
const BYSTANDER = 2;

/** `die` removes all fingerprints of the thread, as the main thread does after its death. */
type Op = `${'add' | 'remove' | 'find'} ${Name}` | 'die';

interface Case {
  readonly programs: Op[][];
  /** The fingerprints that each thread has at the start. */
  readonly initial: readonly (readonly Name[])[];
  /** The numbers of the threads. Those of different groups cannot share a slot. */
  readonly numbers: readonly number[];
  /** The number of other fingerprints in the table. A bucket has two slots here. */
  readonly fillers: number;
}

function apply(held: readonly Name[], op: Op): readonly Name[] {
  const [verb, name] = op.split(' ') as [string, Name];
  if (verb === 'add') return [...held, name];
  if (verb === 'remove') return held.toSpliced(held.indexOf(name), 1);
  return verb === 'die' ? [] : held;
}

function opsAfter(held: readonly Name[]): Op[] {
  const removals = NAMES.filter(name => held.includes(name)).map((name): Op => `remove ${name}`);
  return ['add a', 'add b', 'find a', ...removals, ...(held.length > 0 ? ['die' as const] : [])];
}

function find(slots: SharedSlots, high: number, low: number): number[] {
  const found = new ValueList();
  slots.find(high, low, found);
  found.sort();
  return found.toArray();
}

const FULL_LEVEL = { initial: [[], []], numbers: [0, 1], fillers: 2 };
const STARTS: readonly Omit<Case, 'programs'>[] = [
  { initial: [[], []], numbers: [0, 1], fillers: 1 },
  { initial: [['a'], []], numbers: [0, 1], fillers: 1 },
  FULL_LEVEL,
  { initial: [['a'], ['a']], numbers: [0, 1], fillers: 0 },
  { initial: [['a'], []], numbers: [0, 24], fillers: 1 },
  { initial: [[], []], numbers: [0, 1], fillers: 3 },
];

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: true,
  cases: size => [
    // With three additions, a thread grows the memory twice while the other is about to grow it once.
    { programs: [['add b'], new Array(size).fill('add a')], ...FULL_LEVEL },
    ...STARTS.flatMap(start =>
      pairs<Op>(size, (before, self) => opsAfter(before.reduce(apply, start.initial[self]!))).map(
        programs => ({
          programs,
          ...start,
        }),
      ),
    ),
  ],
  scenarioOf({ programs, initial, numbers, fillers }) {
    const memory = sharedSlotsMemory();
    const progress = new Progress();
    const states = programs.map((program, self) => statesOf(initial[self]!, program, apply));
    const slotsOf = (self: number) => new SharedSlots(memory, numbers[self] ?? BYSTANDER);
    for (let filler = 0; filler < fillers; filler++) slotsOf(BYSTANDER).add(100 + filler, 0);
    for (const [self, names] of initial.entries())
      for (const name of names) slotsOf(self).add(...FINGERPRINTS[name]);
    return {
      threads: programs.map((program, self) => thread => {
        const slots = slotsOf(self);
        for (const [at, op] of program.entries()) {
          const [verb, name] = op.split(' ') as ['add' | 'remove' | 'find' | 'die', Name];
          if (verb === 'die') slots.removeAll();
          else if (verb !== 'find') slots[verb](...FINGERPRINTS[name]);
          else {
            const look = () => find(slots, ...FINGERPRINTS[name]);
            const [found, others] = progress.during(1 - self, states[1 - self]!, look);
            if (others.every(held => held.includes(name)))
              ok(found.includes(numbers[1 - self]!), `${op} misses the other thread`);
            if (states[self]![at]!.includes(name))
              ok(found.includes(numbers[self]!), `${op} misses its own thread`);
          }
          thread.checkpoint([at, slots]);
          progress.finish(self, at + 1);
        }
      }),
      judge() {
        for (const name of NAMES) {
          const owners = states.flatMap((all, self) =>
            all.at(-1)!.flatMap(held => (held === name ? numbers[self]! : [])),
          );
          deepStrictEqual(find(slotsOf(BYSTANDER), ...FINGERPRINTS[name]), owners);
        }
        for (let filler = 0; filler < fillers; filler++)
          deepStrictEqual(find(slotsOf(BYSTANDER), 100 + filler, 0), [BYSTANDER]);
      },
    };
  },
};
