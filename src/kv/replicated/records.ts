/**
 * Kinds of records that a store keeps about its replicas, under {@link recordKey}. Each record begins with the version
 * of its layout; a store with a newer one in its identity is not opened at all (identity.ts).
 */
export const RECORD = {
  /** Term, vote, commit, applied, and what the log begins after: one record, as all of it changes together (log.ts). */
  STATE: 0x73,
  /** Batches of entries, by the first one's index (log.ts). */
  LOG: 0x6c,
  /** Id, epoch, boundary, replicas (descriptor.ts). */
  DESCRIPTOR: 0x64,
  /** What has been applied of whose proposals. */
  SESSIONS: 0x70,
  /** Chunks of a state that is being received, by number (snapshot.ts). */
  STAGE: 0x63,
  /** What is in the stage, and how far it has been put in place. */
  RECEIVED: 0x72,
  /** Below which replica id nothing comes back here. */
  TOMBSTONE: 0x74,
  /** Keys of a replica that is gone, to be removed step by step (garbage.ts). */
  GARBAGE: 0x67,
  /** Who the store is; under range id 0. */
  IDENTITY: 0x69,
} as const;

/**
 * Raised when a layout changes; a store refuses what a newer one wrote, and reads what an older one did.
 *
 *   2  a command may tell the lowest number that its proposer has no answer to (commands.ts)
 */
export const RECORDS_VERSION = 2;

/**
 * The highest level of a range that this release can hold. A level stands for what replicas have in common whatever their
 * releases are: commands, messages, and records that travel or that all of them have alike. Every range begins at the first
 * one, and its leader raises it once all stores can follow (balance/upgrade.ts); it never falls. So whoever changes any of
 * that raises this number, and has the new form written to ranges whose `Descriptor.level` has come so far, the former one
 * to all others. What each level brought:
 *
 *   2  all that there was when releases began to be mixed
 *   3  a message for very many sessions comes in shares (inbox/service/chunked-fanout.ts)
 *   4  tenants come and leave (coprocessor/placements.ts)
 *   5  sessions lie by client, and ranges of sessions and of retained messages divide (propose/range-proposer.ts)
 *   6  ranges know wills by number, and whom a QoS 2 message in shares has reached (inbox/state/delivered-set.ts)
 */
export const RANGE_VERSION = 6;
export const ONCE_VERSION = 6;
export const SPLIT_VERSION = 5;
export const SPLIT_NEEDS_UPGRADE = 'that takes all nodes to run this release';
/** From here on tenants can be placed with the stores of another group. */
export const PLACEMENT_VERSION = 4;
export const RANGE_VERSION_FIRST = 2;
