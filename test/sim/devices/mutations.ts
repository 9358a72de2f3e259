import { edit, type Mutation } from '../mutation.js';

const STATUSES = 'src/mqtt/status/statuses';

/** Mutants of the rule that the newest connection wins. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'old-will-wins',
    about: 'no connection counts as newer than another, and no will as older than a message',
    scenario: 'device-cuts',
    edits: [
      edit('src/contract/fence', 'oneMs > otherMs + SKEW_MS', 'false'),
      edit('src/retain/fence', 'wasDueEarlier(fence, setter, stored, skewMs);', 'false;'),
    ],
  },
  {
    name: 'stored-will-follows-online',
    about: 'the last status of a persistent subscriber is not compared with the store',
    scenario: 'device-statuses',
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
    scenario: 'device-statuses',
    edits: [
      edit(
        STATUSES,
        'session.ended || !publication',
        'session.ended || session.storedQueue === null || !publication',
      ),
    ],
  },
  {
    name: 'new-subscriber-keeps-online',
    about: 'a status that a slow lookup has found is not compared with the store again',
    scenario: 'device-statuses',
    edits: [edit('src/mqtt/retained/retained-feed', 'this.mayBeOutdated ||=', 'this.mayBeOutdated &&=')],
  },
  {
    name: 'late-will-overwrites-online',
    about: 'a will replaces the status of a later connection that has another client id',
    scenario: 'device-statuses',
    edits: [edit('src/retain/successors', 'aliveMs === undefined ||', 'true ||')],
  },
  {
    name: 'repeat-undoes-will',
    about: 'every topic is taken for that of one device',
    scenario: 'shared-topics',
    edits: [
      edit(
        'src/mqtt/dispatch/retains',
        'stamp.aliveMs : aliveMsWithoutDevice(stamp.dueMs)',
        'stamp.aliveMs : stamp.aliveMs',
      ),
    ],
  },
  {
    name: 'cut-hides-status',
    about: 'a node that returns is not sent the statuses that it has missed',
    scenario: 'device-cuts',
    edits: [edit('src/mqtt/status/replays', 'isSame ? hasReturned : !logged.hasPredecessor', 'true')],
  },
  {
    name: 'abandoned-connect-wins',
    about: 'a CONNECT that has waited in its socket is taken for a new one',
    scenario: 'device-freezes',
    edits: [edit('src/mqtt/server/connect', 'unreadMs === 0', 'true')],
  },
];
