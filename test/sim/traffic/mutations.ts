import { edit, type Mutation } from '../mutation.js';

const STATUSES = 'src/mqtt/status/statuses';

/** Mutants of the repair of statuses. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'stored-will-follows-online',
    about: 'the last status of a persistent subscriber is not compared with the store',
    scenario: 'traffic-node',
    edits: [
      edit(
        STATUSES,
        'session.ended || !publication',
        'session.ended || session.storedQueue !== null || !publication',
      ),
    ],
  },
  {
    name: 'old-will-overtakes-online',
    about: 'the last status of a clean subscriber is not compared with the store',
    scenario: 'traffic-stalls',
    edits: [
      edit(
        STATUSES,
        'session.ended || !publication',
        'session.ended || session.storedQueue === null || !publication',
      ),
    ],
  },
  {
    name: 'cut-hides-status',
    about: 'a node that returns is not sent the statuses that it has missed',
    scenario: 'traffic-cuts',
    edits: [edit('src/mqtt/status/replays', 'isSame ? hasReturned : !logged.hasPredecessor', 'true')],
  },
];
