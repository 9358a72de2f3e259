/** The balancing rules, which operators may change at run time. Times are in milliseconds. */
export interface Rules {
  /**
   * The number of voters per range, which must be odd. With fewer live stores, the highest possible odd number is used.
   */
  readonly voters: number;
  /** The number of learners per range. With -1, every node without a voter gets a learner. */
  readonly learners: number;
  /** The replicas of a store that has been lost for this long are replaced, if another store can take them. */
  readonly replaceAfterMs: number;
  /** An unresponsive member is removed after this long if its store is up but does not hold the replica. */
  readonly deadAfterMs: number;
  /**
   * A service without a range is bootstrapped after one to two times this delay, as other stores may still be starting.
   */
  readonly bootstrapAfterMs: number;
  /** No replica moves while two stores' costs differ by less than this fraction of the higher cost. */
  readonly placementSlack: number;
  readonly splitBytes: number;
  readonly splitWritesPerSecond: number;
  readonly splitQueryMicros: number;
  readonly splitFanOut: number;
  /** These three limits apply to ranges of sessions, and only while some store can do without a part of them. */
  readonly splitSessions: number;
  readonly splitSessionBytes: number;
  /** The fraction of a thread's time that applying the commands of one range may take. */
  readonly splitApplyShare: number;
  /** A range with at least this many sessions is also split if the stores cannot be loaded evenly otherwise. */
  readonly spreadSessions: number;
  /** A store stops splitting ranges once it leads this many per core. */
  readonly rangesPerCoreMax: number;
  /** Two adjacent ranges may merge if together they are below this size and below `mergeWritesPerSecond`. */
  readonly mergeBytes: number;
  readonly mergeWritesPerSecond: number;
  /** A range is not merged for this long after its last split or merge. */
  readonly settleMs: number;
}

export const DEFAULT_RULES: Rules = {
  voters: 3,
  learners: 0,
  replaceAfterMs: 300_000,
  deadAfterMs: 15_000,
  bootstrapAfterMs: 1_000,
  placementSlack: 0.2,
  splitBytes: 1024 * 1024 * 1024,
  splitWritesPerSecond: 50_000,
  splitQueryMicros: 500,
  splitFanOut: 100_000,
  splitSessions: 100_000,
  splitSessionBytes: 256 * 1024 * 1024,
  splitApplyShare: 0.25,
  spreadSessions: 500,
  rangesPerCoreMax: 8,
  mergeBytes: 64 * 1024 * 1024,
  mergeWritesPerSecond: 500,
  settleMs: 600_000,
};

interface Bounds {
  readonly min: number;
  readonly max: number;
  readonly whole: boolean;
}

const DAY_MS = 86_400_000;
const BOUNDS: Readonly<Record<keyof Rules, Bounds>> = {
  voters: { min: 1, max: 9, whole: true },
  learners: { min: -1, max: 100, whole: true },
  replaceAfterMs: { min: 1000, max: DAY_MS, whole: true },
  deadAfterMs: { min: 1000, max: DAY_MS, whole: true },
  bootstrapAfterMs: { min: 0, max: DAY_MS, whole: true },
  placementSlack: { min: 0.05, max: 1, whole: false },
  splitBytes: { min: 1024 * 1024, max: 2 ** 50, whole: true },
  splitWritesPerSecond: { min: 1, max: 1e9, whole: true },
  splitQueryMicros: { min: 1, max: 1e9, whole: true },
  splitFanOut: { min: 1, max: 1e9, whole: true },
  splitSessions: { min: 2, max: 1e9, whole: true },
  splitSessionBytes: { min: 1024, max: 2 ** 50, whole: true },
  splitApplyShare: { min: 0.001, max: 1, whole: false },
  spreadSessions: { min: 2, max: 1e9, whole: true },
  rangesPerCoreMax: { min: 1, max: 1000, whole: true },
  mergeBytes: { min: 0, max: 2 ** 50, whole: true },
  mergeWritesPerSecond: { min: 0, max: 1e9, whole: true },
  settleMs: { min: 1000, max: DAY_MS, whole: true },
};

/** Returns `rules` with `changes` applied, or a message for the operator if the changes are invalid. */
export function changedRules(rules: Rules, changes: Readonly<Record<string, unknown>>): Rules | string {
  const changed: Record<string, number> = { ...rules };
  for (const [key, value] of Object.entries(changes)) {
    const bounds = Object.hasOwn(BOUNDS, key) ? BOUNDS[key as keyof Rules] : undefined;
    if (bounds === undefined) return `no rule is called ${key}; there are ${Object.keys(BOUNDS).join(', ')}`;
    const { min, max, whole } = bounds;
    if (typeof value !== 'number' || !(value >= min && value <= max) || (whole && !Number.isInteger(value)))
      return `${key} must be a ${whole ? 'whole ' : ''}number from ${min} to ${max}, not ${String(value)}`;
    changed[key] = value;
  }
  return contradiction(changed as unknown as Rules) ?? (changed as unknown as Rules);
}

/** Checks the rules against each other. The halves of a range that was just split must not qualify for a merge. */
function contradiction(rules: Rules): string | undefined {
  if (rules.voters % 2 === 0) return `voters must be an odd number, not ${rules.voters}`;
  if (rules.mergeBytes * 2 > rules.splitBytes) return 'mergeBytes must be at most half of splitBytes';
  if (rules.mergeWritesPerSecond * 2 > rules.splitWritesPerSecond)
    return 'mergeWritesPerSecond must be at most half of splitWritesPerSecond';
  return undefined;
}
