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
 * The highest range version that this release supports. A version covers everything that replicas on different
 * releases must agree on: commands, messages, and replicated records. A new range starts at the highest version that all
 * stores support, and its leader raises it once they support a higher one (balance/upgrade.ts). A version never falls.
 *
 * To change one of these formats, raise this number. Write the new format only to ranges whose `Descriptor.version` has
 * reached it, and the previous format to all others. The versions are:
 *
 *   7  QoS 2 messages have numbers, and a session may have its own queue limits
 *   8  the queue of a connected session may exceed the queue limits (inbox/state/growth.ts),
 *      a queue entry names its shared group, and can be returned to it (inbox/state/group-messages.ts), and
 *      a range stores delayed messages (inbox/state/delayed-messages.ts)
 *   9  a queue entry may refer to a message that is stored once (inbox/state/bodies.ts),
 *      a queue may grow within a share of the disk, or make its publishers wait (inbox/state/backlog-capacity.ts), and
 *      a replica pushes a message once for all connections of another gateway (inbox/push/pull-server.ts)
 *  10  a session records where its queue began to grow, and growth heeds the tenant's quota (inbox/state/growth.ts),
 *      a grant divides the budget of connected sessions, and passes to a new range (inbox/state/backlog-capacity.ts), and
 *      one command may insert a batch of messages to one topic (contract/inbox-messages.ts)
 *  11  the sessions of a dead node are detached in steps (inbox/background/gone-gateways.ts)
 *  12  the stop of a node is recorded once for all its sessions (contract/stop.ts),
 *      a status yields to a later connection with any client id (retain/successors.ts),
 *      a session of MQTT 3 follows a raised limit of its expiry (inbox/state/session-record.ts), and
 *      a queue may hold messages at QoS 0 (contract/qos0.ts)
 *  13  the statuses of different clients apply in the order in which they were due (retain/fence.ts), and
 *      a step in the deletion of a queue is bounded in bytes (inbox/state/garbage.ts)
 *  14  a store writes its buffered changes to the data file in steps, so that file is whole only together with its redo log,
 *      any retained message yields to a later status (retain/fence.ts),
 *      a shared group's message is stored only for a member that can queue it (inbox/state/subscribers.ts), and
 *      the id of a retained will is kept with the time of its first attempt (retain/retain.ts)
 *  15  a session names its owner (contract/owner.ts),
 *      offline sessions and delayed messages grow within the queues' room (inbox/state/backlog-capacity.ts),
 *      abandoned sessions can be ended (inbox/background/evictions.ts),
 *      a subscription records how far its retained messages are queued (inbox/state/retained-cursors.ts),
 *      messages can expire in the queue of an absent client (ops/events/expiries.ts),
 *      a batch may have several topics (contract/inbox-messages.ts), and
 *      a standalone node stores the retained wills of clean sessions (retain/open-wills.ts)
 */
export const RANGE_VERSION = 15;
export const BACKLOG_VERSION = 8;
export const RETURNS_VERSION = 8;
export const DELAYED_VERSION = 8;
export const DELAYED_GROWTH_VERSION = 15;
export const BODIES_VERSION = 9;
/** From this version on, a stored user may have a hash of another system (auth/foreign-hashes.ts). */
export const FOREIGN_HASHES_VERSION = 9;
/** Sessions, and the topics of retained wills, name their newest connections (contract/fence.ts). */
export const FENCE_VERSION = 9;
export const SUCCESSOR_VERSION = 12;
export const DUE_ORDER_VERSION = 13;
export const PLAIN_ORDER_VERSION = 14;
export const FIRST_ATTEMPT_VERSION = 14;
export const STORING_MEMBER_VERSION = 14;
export const COLLECT_BYTES_VERSION = 13;
export const CAPACITY_VERSION = 9;
export const POLICY_VERSION = 10;
export const PAYLOAD_BATCHES_VERSION = 10;
export const BATCHES_VERSION = 15;
export const DETACH_LOST_VERSION = 11;
export const STOP_VERSION = 12;
/** From this version on, a cluster may store bridges and chains (ops/definitions). */
export const DEFINITIONS_VERSION = 12;
export const EXPIRY_LIMIT_VERSION = 12;
export const QOS0_VERSION = 12;
/** A session's record names the user to whom it belongs (contract/owner.ts). */
export const OWNER_VERSION = 15;
/** A subscription may have the cursor of its retained messages (inbox/state/retained-cursors.ts). */
export const RETAINED_CURSOR_VERSION = 15;
/**
 * From this version on, a queue may be strict in one limit only, the sessions that have been offline for long have a part of
 * the queues' room (inbox/state/backlog-capacity.ts), and abandoned ones can be ended (inbox/background/evictions.ts).
 */
export const ROOM_VERSION = 15;
/** A range applies EXPIRE_MESSAGES, and all nodes accept an archive that records events (contract/deliveries.ts). */
export const DELIVERIES_VERSION = 15;
/** No older release can open a store with a range of this version, so its redo log may have segments (io/log-segments.ts). */
export const SEGMENTS_VERSION = 12;
/** Likewise, its redo log may be stepped (io/logged-file.ts). */
export const WRITE_BACK_VERSION = 14;
/** All nodes apply the stored access rules even if no chain names them (records/access.ts). */
export const DEFAULT_RULES_VERSION = 15;
/** Nodes of this version obey the rules and sinks for all tenants. */
export const ALL_TENANTS_VERSION = 15;
/** All nodes know the stored client ids of bridges, and the pause after a restore (ops/bridges/client-ids.ts). */
export const BRIDGE_RECORDS_VERSION = 15;
/** The logs and the state of an archive may have hidden names (archive/io/file-names.ts). */
export const HIDDEN_NAMES_VERSION = 15;
/** The lowest version at which a range is served. An older range is converted first (balance/conversion.ts). */
export const RANGE_VERSION_MIN = 7;
