/** The runs that the tests (tiers.ts) and `npm run fuzz` (runner/jobs.ts) play of each suite. */
import type { Playable, Run } from './playable.js';

/** A scenario with its settings. */
export interface Variant extends Omit<Run, 'seed'> {
  /** The number of seeds in one job of the search. */
  readonly seeds: number;
  /** Settings that make the run cheaper in the tests than in the search. */
  readonly brief?: Pick<Run, 'hosts' | 'forMs'>;
  /** Keeps an expensive variant out of the tests. */
  readonly isLong?: boolean;
}

/** A run that once found a fault. */
export interface Regression extends Run {
  readonly fault: string;
  /** CI leaves it to the release tests. */
  readonly isLong?: boolean;
}

export interface Plan {
  readonly variants: (scenarios: readonly Playable[]) => readonly Variant[];
  readonly briefRuns: number;
  readonly regressions: readonly Regression[];
  /** The run that is played twice, to show that the seed decides everything. */
  readonly repeated: Omit<Regression, 'seed' | 'fault'>;
}

const UNDERLAY: Plan = {
  variants: scenarios =>
    [20, 3, 7, 15].flatMap(size =>
      scenarios.map(({ name, hosts, hostsMin }) => ({
        scenario: name,
        hosts: Math.max(hostsMin, size === 20 ? Math.min(hosts, size) : size),
        seeds: name === 'chaos' ? 7 : 1,
      })),
    ),
  briefRuns: 3,
  regressions: [
    {
      scenario: 'leave',
      hosts: 20,
      seed: 22,
      fault: 'a host that had missed a leave asked others, who announced it again',
    },
    {
      scenario: 'chaos',
      hosts: 50,
      seed: 22,
      fault: 'a suspicion from before a heal was not refuted within its half minute',
      isLong: true,
    },
    {
      scenario: 'empty-seed',
      hosts: 3,
      seed: 1,
      fault: 'the hosts with the data yielded to their empty seed, and never found each other',
    },
    { scenario: 'chaos', hosts: 10, seed: 2, fault: 'the estimated size of a datagram was too small' },
    {
      scenario: 'chaos',
      hosts: 8,
      seed: 241051010,
      fault: 'the checker declared convergence while a host map still had the record of a dead host',
    },
  ],
  repeated: { scenario: 'chaos', hosts: 5 },
};

/** The search plays the other scenarios of the overlay too, at their default sizes. */
const OVERLAY_SCENARIOS = [
  'registration',
  'kill-tenth',
  'stop',
  'rolling',
  'move',
  'halves',
  'no-datagrams',
  'one-way-link',
  'flapping-cut',
  'chaos',
];

const OVERLAY: Plan = {
  variants: () =>
    OVERLAY_SCENARIOS.map(scenario => ({ scenario, hosts: 6, seeds: scenario === 'chaos' ? 4 : 1 })),
  briefRuns: 1,
  regressions: [
    {
      scenario: 'kill',
      hosts: 10,
      seed: 1,
      fault: 'a message for a host reached its successor at the same address',
      isLong: true,
    },
    {
      scenario: 'chaos',
      hosts: 8,
      seed: 1,
      fault: 'a host lost sight of its own registrations while two halves were joined',
      isLong: true,
    },
  ],
  repeated: { scenario: 'chaos', hosts: 4, isLong: true },
};

const KV: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({ scenario: name, seeds: { calm: 2, chaos: 30 }[name] ?? 6 })),
  briefRuns: 1,
  regressions: [
    {
      scenario: 'partitions',
      seed: 4,
      fault:
        'the leader forgot a follower whose window was full of lost appends, once the log was compacted beyond them',
    },
  ],
  repeated: { scenario: 'chaos', isTraced: true, isLong: true },
};

/** A brief run of ranges has two minutes with faults instead of eight, which is too short for `range-recovery`. */
const BRIEF_RANGES_MS = 240_000;

const RANGES: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({
      scenario: name,
      seeds: 1,
      brief: name === 'range-spread' ? {} : { hosts: 3, forMs: BRIEF_RANGES_MS },
      isLong: ['range-recovery', 'range-disks', 'range-spread'].includes(name),
    })),
  briefRuns: 1,
  regressions: [
    {
      scenario: 'range-chaos',
      seed: 121775481,
      fault: 'the checker counted a line that a sole voter had applied in a transaction which then failed',
      isLong: true,
    },
    {
      scenario: 'range-chaos',
      seed: 3,
      fault: 'entries that replaced others were committed by the message that carried them',
      isLong: true,
    },
    {
      scenario: 'range-parts',
      seed: 14,
      fault: 'nobody retired a replica that was removed while its range was changing',
      isLong: true,
    },
  ],
  repeated: { scenario: 'range-chaos', hosts: 3, forMs: BRIEF_RANGES_MS, isLong: true },
};

const SESSIONS: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({
      scenario: name,
      seeds: name.endsWith('-squall') ? 60 : 1,
      brief: { forMs: 15_000 },
    })),
  briefRuns: 1,
  regressions: [
    {
      scenario: 'session-parts',
      seed: 1,
      fault: 'a client that only listened received nothing after its node had been cut off for a while',
      isLong: true,
    },
    {
      scenario: 'session-freezes',
      seed: 12,
      fault:
        'a clean start that had waited for a hung store ended the session that its client had started elsewhere',
      isLong: true,
    },
    {
      scenario: 'gateway-squall',
      seed: 31207757,
      fault: 'a node that had seen only empty ranges restarted behind a cut, and bootstrapped a second one',
      isLong: true,
    },
    {
      scenario: 'gateway-outages',
      seed: 190647345,
      fault: 'the checker did not let an abandoned CONNECT at another node take the session',
      isLong: true,
    },
    {
      scenario: 'session-outages',
      seed: 2,
      forMs: 15_000,
      fault: 'a store that had just started detached the clients of a peer whose host it had not seen yet',
      isLong: true,
    },
    {
      scenario: 'session-outages',
      seed: 241050978,
      fault: 'a client waited for the first elections of splits, for failing merges and for tiny chunks',
      isLong: true,
    },
    {
      scenario: 'gateway-squall',
      seed: 241051115,
      fault: 'the new half of a split never got a leader, because two of its voters had skipped the split',
      isLong: true,
    },
  ],
  repeated: { scenario: 'session-birth', hosts: 3, isLong: true },
};

const DISASTERS: Plan = {
  variants: () => [
    { scenario: 'disaster', seeds: 30 },
    { scenario: 'disaster-numbers', seeds: 5, isLong: true },
    { scenario: 'disasters', seeds: 15, isLong: true },
  ],
  briefRuns: 1,
  regressions: [
    {
      scenario: 'disaster',
      seed: 241050981,
      fault: 'nodes returned with their sessions after a restarted survivor had recreated all of them',
      isLong: true,
    },
  ],
  repeated: { scenario: 'disaster', isLong: true },
};

const INTEREST: Plan = {
  variants: scenarios =>
    scenarios
      .filter(({ name }) => name !== 'interest-wide')
      .map(({ name }) => ({ scenario: name, forMs: 12_000, seeds: 23 })),
  briefRuns: 2,
  regressions: [
    {
      scenario: 'interest-returns',
      seed: 49,
      fault: 'a thread that paused while it looked up the receivers of a topic missed a subscriber',
    },
    {
      scenario: 'interest-chaos',
      seed: 2012,
      fault: 'a node met a replaced match thread that then fell silent',
      isLong: true,
    },
    {
      scenario: 'interest-leaders',
      seed: 114643216,
      forMs: 12_000,
      fault: 'the checker did not add a slow link to a pause when it judged the five seconds of silence',
      isLong: true,
    },
    {
      scenario: 'interest-range-chaos',
      seed: 241051258,
      forMs: 12_000,
      fault: "at the end of a pause, the simulator let the notice of a store's death overtake its frames",
      isLong: true,
    },
  ],
  repeated: { scenario: 'interest-chaos', forMs: 12_000, isLong: true },
};

export const PLANS: Readonly<Record<string, Plan>> = {
  underlay: UNDERLAY,
  overlay: OVERLAY,
  kv: KV,
  ranges: RANGES,
  sessions: SESSIONS,
  disasters: DISASTERS,
  interest: INTEREST,
};
