import { type Balancer, type Decision, NO_ACTION } from '../balance/balancer.js';
import { leadersOf, type ReplicaStatus, serviceOf, statusOf } from '../balance/cluster-view.js';
import { mergeStep } from '../balance/merge.js';
import { compareKeys, kindAt, SERVICE } from '../keys.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { isConverted, RANGE_VERSION, RANGE_VERSION_MIN } from '../replicated/records.js';
import { NUMBERS_VERSION } from './old-rules.js';

/**
 * Converts the ranges of older storage formats, which no gateway serves (propose/range-directory.ts).
 *
 * The conversion is an entry in the range's own log, which raises it to {@link RANGE_VERSION_MIN}. So Raft decides which
 * of the old entries count, every replica applies those (old-rules.ts) before it is converted, and a crash at
 * any point loses nothing. It needs a majority of the voters. Unlike upgrade.ts, it waits for no absent store, because
 * none may return with a release that lacks this version.
 *
 * Below {@link NUMBERS_VERSION}, a tenant whose sessions were split by hand is merged first. Its QoS 2 messages in progress
 * have no numbers, so several ranges could not tell their repetitions from new messages.
 */
export const conversion: Balancer = {
  name: 'conversion',
  decide(input): Decision {
    const { self, view, areHostsCurrent } = input;
    const old = statusOf(view, self)?.replicas.filter(replica => !isConverted(replica)) ?? [];
    if (old.length === 0 || !areHostsCurrent) return NO_ACTION;
    const leaders = leadersOf(view);
    const mustMerge = [...old, ...leaders.sessions.map(({ replica }) => replica)].some(cutsOldTenant);
    // The source of a merge cannot be raised, and must not hold up the others.
    old.sort((one, other) => Number(one.changing) - Number(other.changing));
    for (const replica of old) {
      // A leader of the previous release may have its format upgrade postponed, so its followers propose the entry.
      const leaderVersion = leaders.of(replica.range)?.status.version ?? RANGE_VERSION;
      const isHeld = mustMerge && serviceOf(replica) === SERVICE.SESSIONS;
      if (!isHeld && (replica.leads || leaderVersion <= RANGE_VERSION_MIN))
        return { kind: 'raise', range: replica.range, version: RANGE_VERSION_MIN };
    }
    return mergeStep(input, (_, upper) => (beginsInOldTenant(upper) ? 0 : undefined));
  },
};

/**
 * Takes the next step in the format upgrade of a standalone node. It has no other release to wait for, so its ranges rise
 * straight to {@link RANGE_VERSION}. `next` returns an unused sequence number of `session`.
 */
export function convertAlone(store: RaftStore, session: number, next: () => number): void {
  const all = [...store.replicas].flatMap(({ descriptor }) => descriptor ?? []);
  const led = all.filter(({ id }) => store.replica(id)!.isLeader);
  const cut = all.filter(cutsOldTenant);
  if (cut.length > 0) {
    const upper = led.find(beginsInOldTenant);
    const lower = upper && led.find(({ boundary }) => compareKeys(boundary.end, upper.boundary.start) === 0);
    if (lower && cut.every(({ merging }) => merging === undefined))
      store.merge(upper.id, lower.id, session, next());
    return;
  }
  for (const { id, version } of led)
    if (version < RANGE_VERSION) store.raise(id, RANGE_VERSION, session, next());
}

type Range = Pick<ReplicaStatus, 'boundary' | 'version'>;

/** Returns whether a range of sessions must be merged with the one below it before it can be converted. */
export function beginsInOldTenant(range: Range): boolean {
  return cutsOldTenant(range) && isInsideTenant(range.boundary.start);
}

function cutsOldTenant(range: Range): boolean {
  const { start, end } = range.boundary;
  return (
    serviceOf(range) === SERVICE.SESSIONS &&
    range.version < NUMBERS_VERSION &&
    [start, end].some(isInsideTenant)
  );
}

function isInsideTenant(key: Uint8Array): boolean {
  const at = kindAt(key);
  return at > 0 && at < key.length;
}
