/** Lists every mutant that has no recorded run (`caught`), by name. */
import { ROUTING_MUTATIONS } from './sessions/routing-mutations.js';

export interface Escape {
  /** A unit test file that holds the rule. The long tier checks that the file fails with the mutant. */
  readonly test?: string;
}

/** The simulations are known to miss these mutants. */
const MISSED: Readonly<Record<string, Escape>> = {
  'answers-behind': {},
  'begins-twice': { test: 'test/sim/escapes.test.ts' },
  'looks-at-once': { test: 'test/sim/escapes.test.ts' },
  'refused-goes-on': { test: 'test/kv/propose/proposal-queue.test.ts' },
  'shares-forgotten': { test: 'test/inbox/state/delivered-set.test.ts' },
  'unheard-refusal-releases': { test: 'test/sim/escapes.test.ts' },
};

/**
 * A search of up to a minute each did not catch these mutants, and the full search has not been run. `npm run sim -- --suite
 * SUITE --mutants NAME` runs it. Record the run that it prints in the mutant, and remove the entry here.
 */
const NOT_YET_CAUGHT: Readonly<Record<string, Escape>> = {
  // The suite interest.
  'greeted-again': { test: 'test/routes/interest.test.ts' },
  // The suite kv.
  'old-messages-taken': { test: 'test/kv/raft/golden.test.ts' },
  'old-term-counted': { test: 'test/kv/raft/golden.test.ts' },
  'quiet-commit-unbounded': { test: 'test/kv/raft/golden.test.ts' },
  // The suite ranges.
  'command-epoch-unchecked': { test: 'test/kv/replicated/transitions.test.ts' },
  'lane-never-late': { test: 'test/kv/propose/proposal-queue.test.ts' },
  'merge-not-fenced': { test: 'test/kv/replicated/transitions.test.ts' },
  'merge-without-all': { test: 'test/kv/replicated/transitions.test.ts' },
  'query-epoch-unchecked': { test: 'test/kv/replicated/raft-store.test.ts' },
  'recovered-at-old-epoch': { test: 'test/kv/replicated/members.test.ts' },
  'recovered-in-two-breaths': {},
  'recovered-under-old-ids': { test: 'test/kv/replicated/members.test.ts' },
  'sessions-not-divided': { test: 'test/kv/replicated/transitions.test.ts' },
  'sessions-not-merged': { test: 'test/kv/replicated/transitions.test.ts' },
  // The suite sessions.
  'pubrec-not-kept': { test: 'test/inbox/inbox.test.ts' },
};

/** Unit tests hold the rules of these mutants. No scenario is known to catch them, and none simulates drains. */
const UNIT_TESTED: Readonly<Record<string, Escape>> = {
  'awaited-not-resent': { test: 'test/routes/range-sets.test.ts' },
  'barrier-before-open': { test: 'test/routes/range-sets.test.ts' },
  'twin-is-clean': { test: 'test/routes/range-sets.test.ts' },
  'restore-unnoticed': { test: 'test/kv/replicated/restore.test.ts' },
  'restored-campaigns': { test: 'test/kv/replicated/restore.test.ts' },
  'restored-never-count': { test: 'test/kv/replicated/restore.test.ts' },
  'restore-forgotten': { test: 'test/kv/replicated/restore.test.ts' },
  'commit-unchecked': { test: 'test/kv/replicated/restore.test.ts' },
  'restored-child-votes': { test: 'test/kv/replicated/restore.test.ts' },
  'restored-merges': { test: 'test/kv/replicated/restore.test.ts' },
  'fork-kept': { test: 'test/kv/replicated/restore.test.ts' },
  'predecessor-kept': { test: 'test/kv/balance/arrival.test.ts' },
  'ready-without-vote': { test: 'test/kv/balance/arrival.test.ts' },
  'spare-store-leaves': { test: 'test/kv/balance/departure.test.ts' },
  'drained-before-handover': { test: 'test/kv/balance/departure.test.ts' },
  'drains-overlap': { test: 'test/admin/drain-decision.test.ts' },
};

/** The rules of the queue journal are held by its own tests, which also fail transactions. */
const JOURNAL_TESTED: Readonly<Record<string, Escape>> = Object.fromEntries(
  [
    'journal-not-replayed',
    'journal-outlives-failure',
    'removal-not-replayed',
    'receipt-not-replayed',
    'close-not-replayed',
    'tail-id-reused',
    'counters-not-restored',
    'counters-not-written',
    'records-deleted-early',
    'new-records-deleted',
    'closed-tail-written',
    'snapshot-without-tails',
    'tails-survive-snapshot',
    'tails-survive-replica',
    'ended-with-tail',
    'rekeyed-with-tail',
  ].map(name => [name, { test: 'test/inbox/state/journal.test.ts' }]),
);

/** The rules of the gateways are held by tests that lose or delay single messages. */
const GATEWAY_TESTED: Readonly<Record<string, Escape>> = {
  'lost-output-confirmed': { test: 'test/inbox/service/lost-outcomes.test.ts' },
  ...Object.fromEntries(
    [
      'listeners-not-told',
      'ended-lane-repeated',
      'lane-last-alone',
      'output-not-kept',
      'epoch-before-duplicate',
      'heir-too-early',
      'neighbour-not-awaited',
      'old-pull-heard',
      'push-gap-ignored',
      'cursor-left-behind',
      'lost-without-read',
      'lost-unnoticed',
      'first-range-sweeps',
    ].map(name => [name, { test: 'test/inbox/gateway.test.ts' }]),
  ),
};

/** The rules for a tenant in several ranges are held by tests that stop each step of a message. */
const ROUTING_TESTED: Readonly<Record<string, Escape>> = Object.fromEntries(
  ROUTING_MUTATIONS.map(({ name }) => [name, { test: 'test/inbox/service/delivery.test.ts' }]),
);

export const ESCAPES = {
  ...GATEWAY_TESTED,
  ...ROUTING_TESTED,
  ...MISSED,
  ...NOT_YET_CAUGHT,
  ...UNIT_TESTED,
  ...JOURNAL_TESTED,
};
