/**
 * The kinds of records that a store keeps about its replicas, under {@link recordKey}. Each record starts with its
 * layout version. A store whose identity record has a newer version is not opened at all (identity.ts).
 */
export const RECORD = {
  /** The term, vote, commit index, applied index and log start, which change together (log.ts). */
  STATE: 0x73,
  /** Batches of log entries, keyed by the index of their first entry (log.ts). */
  LOG: 0x6c,
  /** The range's id, epoch, boundary and members (descriptor.ts). */
  DESCRIPTOR: 0x64,
  /** The applied sequence numbers of each proposer (proposal-dedup.ts). */
  SESSIONS: 0x70,
  /** The staged chunks of an incoming snapshot, keyed by chunk number (install.ts). */
  STAGE: 0x63,
  /** The header of the staged snapshot, and the progress of its installation. */
  RECEIVED: 0x72,
  /** The highest replica id of the range that must never be created on this store again. */
  TOMBSTONE: 0x74,
  /** The key spans of a destroyed replica that still await deletion (garbage.ts). */
  GARBAGE: 0x67,
  /** The records of the queue journal, keyed by their numbers in place of a range id (inbox/state/journal.ts). */
  JOURNAL: 0x6a,
  /** The entries in which the journal's messages lie, keyed likewise (inbox/state/kept-entries.ts). */
  KEPT_ENTRY: 0x6b,
  /** The messages that many queues share, with their reference counts (inbox/state/bodies.ts). */
  BODY: 0x62,
  /** The store's identity, kept under range id 0. */
  IDENTITY: 0x69,
  /** The store's recent runs and its restored ranges, kept under range id 0 (run-history.ts). */
  RUNS: 0x68,
  /** The latest cluster time of the store's log entries, kept under range id 0 (time-mark.ts). */
  TIME: 0x6d,
} as const;

/**
 * The layout version of the records. A store reads older versions and refuses newer ones.
 *
 *   2  a command may carry its proposer's lowest unanswered sequence number (commands.ts)
 */
export const RECORDS_VERSION = 2;

/**
 * The newest version of a range's storage format. It covers everything that replicas on different releases must agree on:
 * commands, messages, and replicated records. A new range starts at the highest version that all stores support, and its
 * leader raises it once they support a higher one (balance/upgrade.ts). That is the format upgrade. A version never falls.
 *
 * To change the format, raise this number. Write the new format only to ranges whose `Descriptor.version` has reached it,
 * and the previous format to all others. migrate/old-rules.ts lists the versions up to {@link RANGE_VERSION_MIN}.
 *
 * Each change of version 17 has a constant below.
 */
export const RANGE_VERSION = 17;
/** From this version on, every node obeys the `order` of a job queue. */
export const QUEUE_ORDER_VERSION = 17;
/** A range checks the named member of an ordered group, and applies SKIP_MEMBER (inbox/state/ordered-groups.ts). */
export const ORDERED_GROUPS_VERSION = 17;
/** The mark of a QoS 2 message keeps its ANSWER (contract/inbox.ts), and the reply to ATTACH lists those. */
export const ANSWERS_VERSION = 17;
/** A range records its outages, and they do not count as the absence of a client (inbox/state/downtime.ts). */
export const DOWNTIME_VERSION = 17;
/** A session keeps the time and some topics of the retained messages that its queue has dropped (contract/queue-repair.ts). */
export const REPAIR_TIME_VERSION = 17;
/** The journal refers to the range's large entries instead of holding their messages (inbox/state/kept-entries.ts). */
export const KEPT_ENTRIES_VERSION = 17;
/** A message for a few connected clients becomes no body (inbox/state/entry-builder.ts). */
export const FEW_READERS_VERSION = 17;
/** A range refuses a status whose connection has had its will, whatever the topic holds (retain/will-order.ts). */
export const WILL_ORDER_VERSION = 17;

/** The version of the previous release, and the lowest that is served. An older range is converted first (migrate/conversion.ts). */
export const RANGE_VERSION_MIN = 16;

/** Returns whether a range may be served. */
export function isConverted({ version }: { readonly version: number }): boolean {
  return version >= RANGE_VERSION_MIN;
}
