import { edit, type Mutation } from '../mutation.js';

/** Mutants of the rule that the newest connection wins. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'old-will-wins',
    about: 'no connection counts as newer than another, and no will as older than a message',
    scenario: 'device-cuts',
    edits: [
      edit('src/common/contract/fence', 'oneMs > otherMs + SKEW_MS', 'false'),
      edit('src/storage/retain/fence', 'wasDueEarlier(fence, setter, stored, skewMs);', 'false;'),
    ],
  },
  {
    name: 'late-will-overwrites-online',
    about: 'a will replaces the status of a later connection that has another client id',
    scenario: 'device-statuses',
    edits: [edit('src/storage/retain/successors', 'aliveMs === undefined ||', 'true ||')],
  },
  {
    name: 'abandoned-connect-wins',
    about: 'a CONNECT that has waited in its socket is taken for a new one',
    scenario: 'device-freezes',
    edits: [edit('src/broker/mqtt/server/connect', 'unreadMs === 0', 'true')],
  },
];
