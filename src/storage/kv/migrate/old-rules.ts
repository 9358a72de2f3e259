/**
 * The rules by which a replica applies entries in a range of an old storage format.
 *
 * This release proposes no service command to a range that is not converted (conversion.ts), but it finds such commands in
 * logs. The replicas of a stopped cluster have applied different prefixes of their log with their old release. They end
 * identical only if the remaining entries have the effect that they had elsewhere. So these versions may decide how an entry
 * is applied, and never what a node proposes.
 */

/** From this version on, QoS 2 messages have numbers. A range below it has {@link EarlyRules}. */
export const NUMBERS_VERSION = 7;
/** The queue of a connected session may exceed the queue limits (inbox/state/growth.ts). */
export const BACKLOG_VERSION = 8;
/** A queue entry names its shared group, and can be returned to it (inbox/state/group-messages.ts). */
export const RETURNS_VERSION = 8;
/** A range stores delayed messages (inbox/state/delayed-messages.ts). */
export const DELAYED_VERSION = 8;
/** A queue entry may refer to a message that is stored once (inbox/state/bodies.ts). */
export const BODIES_VERSION = 9;
/** A queue may grow within a share of the disk, or make its publishers wait (inbox/state/backlog-capacity.ts). */
export const CAPACITY_VERSION = 9;
/** Sessions, and the topics of retained wills, name their newest connections (contract/fence.ts). */
export const FENCE_VERSION = 9;
/** A session records where its queue began to grow, growth heeds the tenant's quota, and a split passes on the grant. */
export const POLICY_VERSION = 10;
/** A status yields to a later connection with any client id (retain/successors.ts). */
export const SUCCESSOR_VERSION = 12;
/** A session of MQTT 3 follows a raised limit of its expiry (inbox/state/session-record.ts). */
export const EXPIRY_LIMIT_VERSION = 12;
/** A queue may hold messages at QoS 0 (contract/qos0.ts). */
export const QOS0_VERSION = 12;
/** The statuses of different clients apply in the order in which they were due (retain/fence.ts). */
export const DUE_ORDER_VERSION = 13;
/** A step in the deletion of a queue is bounded in bytes (inbox/state/garbage.ts). */
export const COLLECT_BYTES_VERSION = 13;
/** Any retained message yields to a later status (retain/fence.ts). */
export const PLAIN_ORDER_VERSION = 14;
/** The id of a retained will is kept with the time of its first attempt (retain/retain.ts). */
export const FIRST_ATTEMPT_VERSION = 14;
/** A shared group's message is stored only for a member that can queue it (inbox/state/subscribers.ts). */
export const STORING_MEMBER_VERSION = 14;
/** Delayed messages grow within the queues' room (inbox/state/delayed-messages.ts). */
export const DELAYED_GROWTH_VERSION = 15;
/** The date of a lost node's will may be uncertain (retain/fence.ts). */
export const UNCERTAIN_WILL_VERSION = 15;
/** A subscription may have the cursor of its retained messages (inbox/state/retained-cursors.ts). */
export const RETAINED_CURSOR_VERSION = 15;
/**
 * A queue may be strict in one limit only, and the sessions that have been offline for long have a part of the queues' room
 * (inbox/state/backlog-capacity.ts).
 */
export const ROOM_VERSION = 15;
/** Another user may end an abandoned session, a range applies PASS, and it protects LOCAL sessions (contract/owner.ts). */
export const OWNER_CHANGE_VERSION = 16;
/** A status may hold the will of its connection (retain/orphaned-wills.ts). */
export const STATUS_WILL_VERSION = 16;
/** Shared groups pass over abandoned members (inbox/state/group-draw.ts), and EVICT may name no shortage. */
export const YIELD_VERSION = 16;
/** Each message of a batch may name its own source (contract/inbox-messages.ts). */
export const SOURCES_VERSION = 16;
/** A session's record says that its full queue has dropped a message with RETAIN (contract/queue-repair.ts). */
export const REPAIR_VERSION = 16;
/** A line of the queue journal may hold a run of entries (inbox/state/entry-run.ts). */
export const RUNS_VERSION = 16;

/**
 * The rules of a range below {@link NUMBERS_VERSION}. Releases up to 0.3.0 start every range at version 2. Such a range also
 * lacks numbered QoS 2 messages, fences, a session's own queue limits, OPTION.OWN_COPY, and the group flag of a queue entry.
 */
export interface EarlyRules {
  /** Below version 5, a new session is keyed by its instance, until inbox/migrate/rekey.ts converts it. */
  readonly keysByInstance: boolean;
  /** Below version 5, a proposer's recency is the index of its last entry, even if that lies in another range's log. */
  readonly ranksByIndex: boolean;
  /** Below version 6, a deduplication id is ignored, and so are the groups of a message's targets. */
  readonly ignoresDeduplicationIds: boolean;
  /** The number of proposers that the range remembers. */
  readonly proposersMax: number;
}

/** Returns undefined from {@link NUMBERS_VERSION} on. */
export function earlyRulesOf(version: number): EarlyRules | undefined {
  if (version >= NUMBERS_VERSION) return undefined;
  return {
    keysByInstance: version < 5,
    ranksByIndex: version < 5,
    ignoresDeduplicationIds: version < 6,
    proposersMax: 1024,
  };
}
