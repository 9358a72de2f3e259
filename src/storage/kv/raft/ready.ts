import type { Configuration, ReplicaId } from './configuration.js';
import type { Message } from './message.js';

/** The kinds of log entries. */
export const ENTRY = { COMMAND: 0, CONFIGURATION: 1, EMPTY: 2 } as const;
export type EntryKind = (typeof ENTRY)[keyof typeof ENTRY];

export interface Entry {
  readonly term: number;
  /** The entry's index. Indices start at 1 and have no gaps. */
  readonly index: number;
  /** An `EMPTY` entry is the first of a leader's term. */
  readonly kind: EntryKind;
  /**
   * `session` and `sequence` identify a proposal, so that a repeated one is applied only once
   * (replicated/proposal-dedup.ts). Both are 0 in entries that Raft appends itself.
   */
  readonly session: number;
  readonly sequence: number;
  readonly data: Uint8Array;
}

/** The state that a replica must keep across restarts. */
export interface HardState {
  readonly term: number;
  /** The candidate that the replica voted for in `term`. */
  readonly vote: ReplicaId;
  /** The commit index. It may be stale, and only saves work after a restart. */
  readonly commit: number;
}

/** Describes a snapshot, which replaces all entries up to `index`. */
export interface SnapshotMeta {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
}

/** The stored log, which Raft reads at start and when a follower needs entries that are no longer in memory. */
export interface StoredLog {
  readonly hardState: HardState;
  /**
   * The snapshot that precedes the first entry. In a new group it has index 0, term 0 and the initial configuration.
   */
  readonly snapshot: SnapshotMeta;
  /** The index of the last applied entry. */
  readonly applied: number;
  /** The index of the last entry, or `snapshot.index` if the log is empty. */
  readonly lastIndex: number;
  /** The configuration changes after the snapshot. Without this list, Raft reads the whole log at its start. */
  readonly changes?: readonly { readonly index: number; readonly configuration: Configuration }[];
  /** The term of an entry in [snapshot.index, lastIndex]; undefined outside. */
  term(index: number): number | undefined;
  /** Returns the entries from `from` to `to` inclusive that fit in `bytesMax`, but at least one. */
  entries(from: number, to: number, bytesMax: number): readonly Entry[];
}

/** A linearizable read may run once entries up to `index` are applied. */
export interface ReadReady {
  readonly context: number;
  readonly index: number;
}

/**
 * The reasons for a refusal. `not-leader` and `quorum-lost` come with the leader, if it is known. `not-voter` and
 * `aborted` apply to leadership transfers.
 */
export const REFUSAL_REASONS = [
  'not-leader',
  'overloaded',
  'transferring',
  'changing',
  'quorum-lost',
  'not-voter',
  'aborted',
] as const;
export type RefusalReason = (typeof REFUSAL_REASONS)[number];

export interface Refusal {
  readonly what: 'proposal' | 'read' | 'change' | 'transfer';
  readonly session: number;
  /** The sequence number of a proposal or change, the context of a read, or the target of a transfer. */
  readonly sequence: number;
  readonly reason: RefusalReason;
  readonly leader: ReplicaId;
  /**
   * False for a forwarded proposal, whose outcome is unknown: the network may have duplicated it, and a copy may have
   * been accepted. The proposer must retry under the same session and sequence.
   */
  readonly isCertain: boolean;
}

/**
 * The work that Raft hands to its driver, to be done in this order:
 * 1. Send `messages` at any time.
 * 2. Write `snapshot`, then `entries` (which replace all stored entries from their first index on) and `hardState`, in
 *    one transaction. `committed` may be applied in the same transaction.
 * 3. Once that is durable, send `afterDurable` and call {@link Raft.durable} with `number`.
 *
 * The driver may take the next `Ready` before an earlier one is durable, but they must become durable in order.
 */
export interface Ready {
  /** Counts up from 1. */
  readonly number: number;
  readonly hardState: HardState | undefined;
  readonly entries: readonly Entry[];
  /** A snapshot that `Raft.snapshotReceived` accepted, which replaces the log and the state. */
  readonly snapshot: SnapshotMeta | undefined;
  readonly messages: readonly Message[];
  readonly afterDurable: readonly Message[];
  /**
   * The entries to apply in order and then report with `Raft.applied`. They fit in `applyBytesMax`, unless there is
   * only one. With a sole voter they are committed only when this `Ready` is durable, and must have no visible effect
   * before.
   */
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadReady[];
  readonly refusals: readonly Refusal[];
  /** The followers that need a snapshot. The driver sends it, and reports the result with `Raft.snapshotSent`. */
  readonly snapshotsWanted: readonly ReplicaId[];
}
