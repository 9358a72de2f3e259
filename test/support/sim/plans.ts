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

export interface Plan {
  readonly variants: (scenarios: readonly Playable[]) => readonly Variant[];
  /** The tests always play these scenarios, which mix all kinds of fault. */
  readonly always?: readonly string[];
  /** The number of further variants that the seed picks. */
  readonly briefRuns: number;
  /** The run that is played twice, to show that the seed decides everything. If it is tiny, all runs of the tests are. */
  readonly repeated: Omit<Run, 'seed'> & { readonly isLong?: boolean };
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
  repeated: { scenario: 'chaos', hosts: 4, isLong: true },
};

const KV: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({ scenario: name, seeds: { calm: 2, chaos: 30 }[name] ?? 6 })),
  always: ['chaos'],
  briefRuns: 0,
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
  always: ['range-chaos', 'range-healing'],
  briefRuns: 0,
  repeated: { scenario: 'range-chaos', hosts: 3, forMs: BRIEF_RANGES_MS, isLong: true },
};

const SESSIONS: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({
      scenario: name,
      seeds: name.endsWith('-squall') ? 60 : 1,
      brief: { forMs: 15_000 },
    })),
  always: ['session-chaos'],
  briefRuns: 1,
  repeated: { scenario: 'session-birth', hosts: 3, isLong: true },
};

const DEVICES: Plan = {
  variants: scenarios =>
    scenarios.map(({ name }) => ({ scenario: name, seeds: 30, brief: { hosts: 3, forMs: 20_000 } })),
  always: ['device-statuses'],
  briefRuns: 1,
  repeated: { scenario: 'device-faults', hosts: 3, forMs: 20_000, isLong: true },
};

/** A job plays many seeds, because the first ones of a process cost more than twice as much. */
const PROGRAMS: Plan = {
  variants: scenarios => scenarios.map(({ name }) => ({ scenario: name, seeds: 400 })),
  briefRuns: 30,
  repeated: { scenario: 'programs-cluster', isLong: true },
};

const TRAFFIC: Plan = {
  variants: scenarios => scenarios.map(({ name }) => ({ scenario: name, seeds: 80 })),
  briefRuns: 5,
  repeated: { scenario: 'traffic-kills', isLong: true },
};

const DISASTERS: Plan = {
  variants: () => [
    { scenario: 'disaster', seeds: 30 },
    { scenario: 'disaster-numbers', seeds: 5, isLong: true },
    { scenario: 'disasters', seeds: 15, isLong: true },
  ],
  briefRuns: 1,
  repeated: { scenario: 'disaster', isLong: true },
};

const INTEREST: Plan = {
  variants: scenarios =>
    scenarios
      .filter(({ name }) => name !== 'interest-wide')
      .map(({ name }) => ({ scenario: name, forMs: 12_000, seeds: 23 })),
  briefRuns: 2,
  repeated: { scenario: 'interest-chaos', forMs: 12_000, isLong: true },
};

const OVERLOAD: Plan = {
  variants: () => [
    { scenario: 'overload-node', isTiny: true, seeds: 15 },
    { scenario: 'overload-cluster', isTiny: true, seeds: 5 },
  ],
  briefRuns: 4,
  repeated: { scenario: 'overload-node', isTiny: true, isLong: true },
};

export const PLANS: Readonly<Record<string, Plan>> = {
  underlay: UNDERLAY,
  overlay: OVERLAY,
  kv: KV,
  ranges: RANGES,
  sessions: SESSIONS,
  devices: DEVICES,
  programs: PROGRAMS,
  traffic: TRAFFIC,
  disasters: DISASTERS,
  interest: INTEREST,
  overload: OVERLOAD,
};

/** The search plays these scenarios with tiny sizes too, so that faults meet full buffers. */
export const TINY_SCENARIOS: Readonly<Record<string, readonly string[]>> = {
  sessions: ['session-chaos', 'gateway-chaos'],
  devices: ['device-faults'],
  programs: ['programs-node', 'programs-cluster'],
  traffic: ['traffic-node', 'traffic-outages'],
  interest: ['interest-chaos'],
  'client-ids': ['ids-chaos'],
};
