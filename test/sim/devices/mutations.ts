import { edit, type Mutation } from '../mutation.js';

/** Mutants of the rule that the newest connection wins. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'old-will-wins',
    about: 'no connection counts as newer than another',
    scenario: 'device-cuts',
    edits: [edit('src/contract/fence', 'oneMs > otherMs + SKEW_MS', 'false')],
  },
  {
    name: 'abandoned-connect-wins',
    about: 'a CONNECT that has waited in its socket is taken for a new one',
    scenario: 'device-freezes',
    edits: [edit('src/mqtt/server/connect', 'unreadMs === 0', 'true')],
  },
];
