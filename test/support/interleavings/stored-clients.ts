/**
 * Two stores count a client, reload their counters and hand the client to each other, while an mqtt thread asks
 * `StoredClients`. The answer may be "no" only if the client was not stored at some moment of the question. The steps of a
 * move follow each other through the range's log, so one thread plays both stores.
 */
import { ok } from 'node:assert';
import {
  ClientCounters,
  StoredClients,
  storedClientsMemory,
} from '../../../src/common/contract/stored-clients.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { Progress, type Protocol, sequences, statesOf } from './protocol.js';

const KEYS = hashKeys(7);
const CLIENT = 'client';

/** `neighbour` adds and removes another client with the same counter. */
type Op = 'add' | 'remove' | 'neighbour' | 'move' | 'reload';

/** The store that has the client's range, and whether the client is stored. */
interface State {
  readonly store: number;
  readonly isStored: boolean;
}

interface Case {
  readonly program: Op[];
  readonly initial: State;
}

function apply({ store, isStored }: State, op: Op): State {
  return {
    store: op === 'move' ? 1 - store : store,
    isStored: op === 'add' || (isStored && op !== 'remove'),
  };
}

function perform(stores: readonly ClientCounters[], { store, isStored }: State, op: Op): void {
  const [own, other] = [stores[store]!, stores[1 - store]!];
  if (op === 'add' || op === 'remove') own[op](CLIENT);
  else if (op === 'neighbour') {
    own.add('other');
    own.remove('other');
  } else if (op === 'reload') {
    own.clear();
    if (isStored) own.add(CLIENT);
    own.isComplete = true;
  } else {
    // The previous store may forget the client before the next one has counted it.
    other.isComplete = false;
    if (isStored) own.remove(CLIENT);
    if (isStored) other.add(CLIENT);
    other.isComplete = true;
  }
}

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    [0, 1].flatMap(store =>
      [false, true].flatMap(isStored => {
        const initial = { store, isStored };
        const next = (before: readonly Op[]): Op[] => [
          before.reduce(apply, initial).isStored ? 'remove' : 'add',
          'neighbour',
          'move',
          'reload',
        ];
        return sequences(size - 1, next).map(program => ({ program, initial }));
      }),
    ),
  scenarioOf({ program, initial }) {
    const memory = storedClientsMemory(2);
    const progress = new Progress();
    const states = statesOf(initial, program, apply);
    const openStores = () =>
      [0, 1].map(store => Object.assign(new ClientCounters(memory, KEYS, store), { isComplete: true }));
    const mayHave = () => new StoredClients(memory, KEYS).mayHave(CLIENT);
    if (initial.isStored) openStores()[initial.store]!.add(CLIENT);
    return {
      threads: [
        () => {
          const stores = openStores();
          for (const [at, op] of program.entries()) {
            perform(stores, states[at]!, op);
            progress.finish(0, at + 1);
          }
        },
        () => {
          const [isFound, meanwhile] = progress.during(0, states, mayHave);
          ok(isFound || meanwhile.some(({ isStored }) => !isStored), 'a stored client is not found');
        },
      ],
      judge: () => ok(mayHave() === states.at(-1)!.isStored, 'the counters are wrong in the end'),
    };
  },
};
