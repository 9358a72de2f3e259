/**
 * The `crdt` component replicates a map without a leader. All replicas that have received the same changes are equal.
 *
 * | file | abstraction |
 * | --- | --- |
 * | or-map.ts | `OrMap`: key → concurrent values; `set`, `remove`, and `apply`, the join |
 * | origin.ts, ranges.ts | one replica's writes: which are live, and which were seen |
 * | digest.ts | `DigestIndex`: hashes of a map and of its parts, updated in O(1) per change |
 * | anti-entropy.ts | `Replicator`: keeps a map equal to the neighbours' maps |
 * | change-log.ts, delta-builder.ts, neighbour.ts | the fast path: the updates that each neighbour still needs |
 * | reconciliation.ts | the slow path: finds and repairs the differences between two maps |
 * | mesh.ts | the choice of neighbours |
 * | message.ts | the messages between replicators |
 *
 * ## The lattice
 *
 * A write is a dot (replica, counter), and each replica numbers its writes 1, 2, 3 … A dot moves in one direction:
 * unseen → live, with a key and a value → dropped. The join of two states takes the later state of each dot, so it is
 * commutative, associative and idempotent by construction. A write drops the dots that the writer saw under the key,
 * and a removal drops them and adds none. A write that is concurrent with a removal therefore survives (add-wins), and
 * concurrent writes coexist until a later write replaces both. A delta is a small state of live and dropped dots.
 *
 * Dropped dots are not listed. The map keeps the ranges of seen counters for each replica, and a dot that was seen and
 * is not live is dropped. Nearly every replica needs one range, even in a map that joined late and saw only the newest
 * writes.
 *
 * ## Invariants
 *
 * - A live dot is listed once under its key, once under its origin and once in the digests, and is among the seen.
 * - A replica id is used by one process run only. The creator of the map draws it at random from [1, 2^53).
 * - Values are opaque, immutable and shared by reference. A dot must have only one value, which is not checked.
 * - An update that is new to a map is forwarded once to the neighbours that are not known to have it. Nothing else is
 *   forwarded, so floods end.
 * - The changes of one call travel in one message, so no replica sees a key vanish between its old and new value. The
 *   exception is a repair that is larger than one message.
 *
 * ## How updates spread
 *
 * Each neighbour starts eager, which means that all updates (`News` in the code) are pushed to it. A replica that
 * receives a mostly redundant delta says so in its acknowledgement, and the two become lazy towards each other, as in
 * Plumtree (Leitão, Pereira, Rodrigues 2007). At least three neighbours stay eager, so no single loss delays anything.
 * A lazy neighbour is sent the root digest once an update has had time to spread. If it lacks something, the repair
 * makes it eager again. For 1,000 hosts with ten neighbours each, this halves the cost of a change, and a simultaneous
 * start of all hosts costs a third.
 *
 * ## Forgetting
 *
 * Replica ids are new at each start, so the table of origins would grow forever. An origin without a live dot is
 * dormant, and beyond a limit the longest dormant one is forgotten. If one of its dots arrives late, for example from a
 * partitioned half of the cluster, it is taken for new and becomes live again. That does no lasting harm. Either a
 * neighbour still remembers the drop and reports it when offered the dot, or the key refers to a dead process, whose
 * failure is detected again and whose key is removed again. Forgetting never revives a dot that no replica holds.
 *
 * ## Limits
 *
 * The limits are in `OrMapLimits` and `ReplicatorOptions`. Received entries that exceed `OrMapLimits` are refused and
 * counted (`OrMap.refused`). A key with too many concurrent values instead drops the one with the smallest replica id,
 * so all replicas stay equal. Any member of the cluster can remove any key: this component protects against broken and
 * oversized messages, not against a malicious holder of the cluster's key. A replica that is told of writes of its own
 * that it never made continues above their counters, so such forgeries do not outlast its next write.
 *
 * ## Differences from BifroMQ
 *
 * There a replica keeps an event index per neighbour and probes for it, keeps removals as a history of 20 s, and sends
 * whole contexts to find out what a neighbour lacks. Here a neighbour is a cursor into one log of updates, nothing
 * expires by time, and equal maps confirm their equality with one message of about 50 bytes.
 */

/** The greatest counter of a dot. Sums of two counters stay within 2^53. */
export const COUNTER_MAX = 2 ** 52;

export interface OrMapLimits {
  /** The maximum length of a key, in UTF-16 units. */
  readonly keyLengthMax: number;
  /** The maximum size of a value. */
  readonly valueBytesMax: number;
  /** The maximum number of keys. */
  readonly keysMax: number;
  /** The maximum number of concurrent values of a key. */
  readonly dotsPerKeyMax: number;
  /** The maximum number of counter ranges per origin. Beyond it, the lowest range is forgotten. */
  readonly rangesPerOriginMax: number;
  /** The maximum number of origins without a live dot. */
  readonly dormantMax: number;
}

export const OR_MAP_LIMITS: OrMapLimits = {
  keyLengthMax: 512,
  valueBytesMax: 32_768,
  keysMax: 100_000,
  dotsPerKeyMax: 16,
  rangesPerOriginMax: 32,
  dormantMax: 10_000,
};

export interface ReplicatorOptions {
  /** Updates are batched, and sent to the neighbours at most this often. */
  readonly flushMs: number;
  /** A delta is filled up to this estimated size. A single larger update may exceed it. */
  readonly deltaBytesMax: number;
  /** Deltas that one neighbour may leave unacknowledged. */
  readonly windowDeltas: number;
  /** An unacknowledged delta is sent again after this, doubled each time up to `resendMaxMs`, jittered. */
  readonly resendMs: number;
  readonly resendMaxMs: number;
  /** After this many resends a neighbour counts as silent, and gets only digests until it sends a message again. */
  readonly resendsMax: number;
  /** This many neighbours always stay eager. Further ones become lazy if their deltas are mostly redundant. */
  readonly eagerMin: number;
  /** Lazy neighbours are sent the root digest this long after the last update, in place of the update. */
  readonly lazyMs: number;
  /** The log holds at most this many updates. A neighbour that is further behind is repaired instead. */
  readonly newsMax: number;
  /** A neighbour gets the root digest about this often; a root that arrives from it counts as well. */
  readonly digestMs: number;
  /** A partner may block other repairs for this long. It is also the base delay of the comparison after a repair. */
  readonly repairMs: number;
  /** A backlog of more updates than this is sent in large deltas, which need fewer messages and acknowledgements. */
  readonly bulkNewsMin: number;
  /** A large delta or a repair message is filled up to this estimate. */
  readonly bulkBytesMax: number;
  /** A response in a repair has at most this many messages. The rest waits for the next round. */
  readonly repairPagesMax: number;
  /** A larger repair message is not pushed on to the other neighbours: they are shown the new root instead. */
  readonly pushedBytesMax: number;
}

export const REPLICATOR_OPTIONS: ReplicatorOptions = {
  flushMs: 200,
  deltaBytesMax: 1_000,
  windowDeltas: 4,
  resendMs: 500,
  resendMaxMs: 4_000,
  resendsMax: 6,
  eagerMin: 3,
  lazyMs: 1_000,
  newsMax: 1_024,
  digestMs: 10_000,
  repairMs: 400,
  bulkNewsMin: 24,
  bulkBytesMax: 16_000,
  repairPagesMax: 8,
  pushedBytesMax: 4_000,
};
