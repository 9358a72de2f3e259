/**
 * Component `archive` records the messages that a node's own clients publish in Parquet files, and searches those files.
 *
 * Each mqtt thread copies the matching messages into batches, and hands them to the node's archive thread. That thread
 * appends them to one log file per tenant, converts each full or old log into a Parquet file that is sorted by topic, and
 * answers queries. ops/archive has the settings, and merges the answers of all nodes.
 *
 * | file | contents |
 * | --- | --- |
 * | record.ts | the form of a message in batches, in logs and in the memory of a query |
 * | recorder.ts | the part in each mqtt thread |
 * | gaps.ts, joined-gaps.ts, words.ts | the times for which messages may be missing, and their descriptions |
 * | slices.ts, series.ts | the merging of pages, and the downsampling of charts |
 * | payload-paths.ts, readings.ts | the numbers in payloads |
 * | pages.ts, export.ts, changes.ts | shared by the command and the dashboard: paging, CSV and NDJSON, deletions |
 * | io/parquet-rows.ts | the columns of the files, and the dashboard's export as Parquet |
 * | ranges.ts, io/typed-times.ts | also shared: the range of a search, and the reading of times |
 * | space.ts, io/disk-share.ts | how much of its disk the archive may use, and which tenant gives way |
 * | file-guard.ts | the files of which the archive thread has died |
 * | io/directory-lock.ts | the lock that keeps a second node out |
 * | io/tasks.ts, io/node-archive.ts | the archive thread: its tasks, its input and its periodic work |
 * | io/tenant-folder.ts, io/folder-state.ts | the retention and the gaps of one tenant |
 * | io/tenant-files.ts, io/file-names.ts | the files of one tenant, their conversion and their recovery |
 * | io/log-file.ts, io/parquet-file.ts, io/parquet-encoder.ts, io/checked-file.ts | the two file formats, and the checksums of the second |
 * | io/client-filter.ts | the index by which the search for one device skips files |
 * | io/watermark.ts, io/peer-list.ts | the watermark, from which a start derives the gap of a crash, and the names of the other nodes |
 * | io/search.ts, io/pause.ts | the queries, and the pauses between the steps of long work |
 *
 * Invariants
 * - The archive only observes. An mqtt thread never waits for it: beyond a bound, it drops messages and reports a gap.
 * - Every message that was published before the watermark is on the disk, or lies in a gap that is on the disk.
 * - A log and its Parquet file have the same serial. The Parquet file is durable before the log is deleted, and a start
 *   deletes a log whose Parquet file exists, so no message is recorded twice.
 * - A message's id begins with its timestamp and is unique in the cluster. Ids order the answers, and are their cursors.
 * - Timestamps and gaps are dates. Retention and deletions use cluster time, so a wrong clock deletes nothing early.
 * - Lower limits delete files only after an operator has agreed to that.
 * - The archive deletes only files whose names it has chosen.
 */
import type { MessageProperties } from '../../common/clients/clients.js';

/** A message with more bytes is not recorded, so that every message fits into one answer of a node. */
export const MESSAGE_BYTES_MAX = 2 * 2 ** 20;
/** A log file has at most this size, and so have the records of a Parquet file. */
export const LOG_BYTES_MAX = 8 * 2 ** 20;

/** The least problem of a folder: it records everything, but keeps less than its settings say. */
export const DELETED_EARLY =
  'its share of the disk is full, so files are deleted before keepDays and bytesMax';

export interface Retention {
  readonly keepDays: number;
  /** The limit on each node. */
  readonly bytesMax: number;
}

export interface ArchiveSettings extends Retention {
  /** Without filters, nothing is recorded, but the existing files stay until they expire. */
  readonly filters: readonly string[];
}

/** An order to delete the messages before the date `beforeMs` from the files that existed at the cluster time `atMs`. */
export interface Deletion {
  readonly beforeMs: number;
  readonly atMs: number;
}

/** The settings and deletions of one tenant. */
export interface TenantPlan {
  readonly tenant: string;
  readonly settings?: ArchiveSettings | undefined;
  /** True if no operator has agreed that these settings delete files. */
  readonly isUnconfirmed?: boolean | undefined;
  readonly deletion?: Deletion | undefined;
  /** The cluster time at which the tenant was deleted. An older folder belongs to the deleted tenant. */
  readonly erasedAtMs?: number | undefined;
}

export const GAP_REASONS = [
  'not-recording',
  'other-topics',
  'deleted',
  'crash',
  'overload',
  'too-large',
  'disk',
  'damaged',
  'clock-step',
  'no-answer',
  'node-left',
  'timeout',
  'restored',
  'unreported',
] as const;
export type GapReason = (typeof GAP_REASONS)[number];

/** The dates from `fromMs` up to, but not including, `toMs`. */
export interface TimeRange {
  readonly fromMs: number;
  readonly toMs: number;
}

/** A time for which a node may lack messages. */
export interface Gap extends TimeRange {
  readonly reason: GapReason;
  /** The filters that were recorded, if the reason is `other-topics`. */
  readonly filters?: readonly string[] | undefined;
}

export interface ClusterGap extends Gap {
  readonly nodes: readonly string[];
}

/** The conditions of a query. Without a filter, it selects all topics. */
export interface Selection extends TimeRange {
  readonly tenant: string;
  readonly filter?: string | undefined;
  readonly clientId?: string | undefined;
}

/** The broker publishes a will and a delayed message in a client's name. Records store the position in this list. */
export const MESSAGE_KINDS = ['publish', 'will', 'delayed'] as const;
export type MessageKind = (typeof MESSAGE_KINDS)[number];

/** A message in an answer. Except for `kind`, its fields are those of a sink's record. */
export interface ArchivedMessage {
  readonly id: string;
  readonly topic: string;
  readonly clientid: string | null;
  readonly username: string | null;
  readonly timestamp: number;
  readonly qos: number;
  readonly retain: boolean;
  /** It is undefined if an earlier release has recorded the message. */
  readonly kind?: MessageKind | undefined;
  readonly properties: MessageProperties;
  readonly payloadBytes: number;
  readonly payloadBase64: string;
}

/** The state of a tenant's files on one node. The counts begin with the archive thread. */
export interface FolderStatus {
  readonly tenant: string;
  readonly isRecording: boolean;
  readonly bytes: number;
  readonly files: number;
  readonly oldestMs?: number | undefined;
  readonly newestMs?: number | undefined;
  readonly recordedMessages: number;
  readonly droppedMessages: number;
  /** True while some file still has messages that an operator has deleted. */
  readonly isDeleting: boolean;
  /** The reason why messages were dropped or a file could not be written, if that has happened recently. */
  readonly problem?: string | undefined;
  /** The configured limits, if they are not in force because they would delete files. */
  readonly unconfirmedLimits?: Retention | undefined;
}
