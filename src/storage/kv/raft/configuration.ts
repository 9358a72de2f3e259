/**
 * Identifies a replica within its group, with an integer from 1 to 2^53 - 1. Every added replica gets a new id, so one
 * that lost its vote and log never returns under the id it voted with. The range, not Raft, knows which store holds it.
 */
export type ReplicaId = number;

/** Stands for no replica, such as an unknown leader or a vote that was not cast. */
export const NOBODY: ReplicaId = 0;

/**
 * The members of a group. While `outgoing` is not empty the configuration is joint: elections and commits need a
 * majority of `voters` and a majority of `outgoing` (Raft thesis, 4.3). All lists are sorted and free of duplicates. A
 * learner is never in `voters`, but may be in `outgoing`, and then votes until the joint phase ends. A configuration is
 * in force as soon as it is appended, even before it is committed.
 */
export interface Configuration {
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
}

export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

/** Returns whether `id` may campaign, and its vote and log count. */
export function isVoter(configuration: Configuration, id: ReplicaId): boolean {
  return configuration.voters.includes(id) || configuration.outgoing.includes(id);
}

/** Returns whether `id` alone is the quorum. */
export function isSoleVoter(configuration: Configuration, id: ReplicaId): boolean {
  const { voters, outgoing } = configuration;
  return voters.length === 1 && voters[0] === id && outgoing.length === 0;
}

/** Returns all members of a configuration, sorted and without duplicates. */
export function members({ voters, outgoing, learners }: Configuration): ReplicaId[] {
  return sortedIds([...voters, ...outgoing, ...learners]);
}

/** Returns the ids sorted and without duplicates. */
export function sortedIds(ids: Iterable<ReplicaId>): ReplicaId[] {
  return [...new Set(ids)].sort((a, b) => a - b);
}

/** The joint configuration between `now` and the wanted one. */
export function jointBetween(
  now: Configuration,
  wanted: { readonly voters: readonly ReplicaId[]; readonly learners: readonly ReplicaId[] },
): Configuration {
  const voters = sortedIds(wanted.voters);
  const learners = sortedIds(wanted.learners).filter(id => !voters.includes(id));
  return { voters, outgoing: now.voters, learners };
}

/** Returns the configuration that follows a joint one. */
export function leftJoint({ voters, learners }: Configuration): Configuration {
  return { voters, outgoing: [], learners };
}
