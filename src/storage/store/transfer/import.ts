import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { ownLimits, type QueueLimits } from '../../../common/base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { Message, remainingSeconds, writeMessage } from '../../../common/contract/message.js';
import { isReference, splitBody } from '../../../common/contract/queue-entry.js';
import { STOP_GRACE_MS } from '../../../common/contract/session-dict.js';
import {
  type ImportStatus,
  RECORD,
  RecordReader,
  type SkippedRecords,
  STATE,
  type StateRecord,
  type TransferState,
} from '../../../common/contract/state.js';
import { INBOX_COMMAND } from '../../inbox/format/commands.js';
import type { QueuedEntry, SessionExport, WillExport } from '../../inbox/format/import-commands.js';
import {
  writeAddDelayed,
  writePin,
  writeQueueExport,
  writeSessionExport,
} from '../../inbox/format/import-commands.js';
import { NEVER_EXPIRES } from '../../inbox/state/session-record.js';
import { writeStep } from '../../kv/coprocessor/import-progress.js';
import { SERVICE } from '../../kv/keys.js';
import { isChainGuard } from '../migrate/chain-guard.js';
import type { StoreRanges } from '../store.js';
import { carriesCleanWill } from './clean-wills.js';
import { retainedUntil, willUntil } from './postdated.js';
import { type MessageRecord, type QueuePart, readChecked, recordName } from './record-check.js';

/**
 * Imports the records of a backup, or of a node's data directory, into the cluster's ranges. Each record is a step that
 * is applied once (kv/coprocessor/import-progress.ts), so an interrupted client can send all records again from the
 * start.
 *
 * The time since the export counts, and expired data is skipped. Timers start at the import only for a client that was
 * connected during the export, and for a will whose client had no chance to reconnect.
 *
 * A retained message that the cluster already has for a topic is kept. inbox/state/import.ts describes how sessions are
 * merged.
 */
export class StateImport {
  readonly service: number;
  readonly source: number;
  /** The ranges count the sessions that were present, because this store may have no replica of them. */
  readonly skipped: SkippedRecords = { expired: 0, present: 0 };
  private readonly ranges: StoreRanges;
  private readonly nowMs: () => number;
  private readonly records = new RecordReader();
  /** These steps are known to have been applied before this import began. Ranges ignore any others that they have. */
  private readonly done: number;
  private steps = 0;
  /** The number of bytes of the stream that have been accepted. */
  private taken = 0;
  /** True if the current session has expired, so that the rest of its queue is skipped too. */
  private isSkipped = false;
  private isMalformed = false;

  constructor(service: number, source: number, ranges: StoreRanges, nowMs: () => number) {
    this.service = service;
    this.source = source;
    this.ranges = ranges;
    this.nowMs = nowMs;
    this.done = ranges.serviceOf(service).importedSteps(source);
  }

  /**
   * Imports the piece of the stream that starts at offset `at`. The piece is retained, so the caller must not reuse it.
   */
  take(at: number, piece: Uint8Array): Pick<ImportStatus, 'state' | 'taken'> {
    const { ranges } = this;
    let state: TransferState = STATE.OK;
    if (this.isMalformed) state = STATE.MALFORMED;
    else if (at !== this.taken) state = STATE.LOST;
    else if (ranges.hasBacklog) state = STATE.LATER;
    else {
      this.taken += piece.length;
      if (!this.takeAll(piece)) state = STATE.MALFORMED;
    }
    return { state, taken: this.taken };
  }

  /** Imports the complete records of a piece. Returns false at a malformed record, which never reaches a replica. */
  private takeAll(piece: Uint8Array): boolean {
    for (const record of this.records.take(piece))
      try {
        this.takeRecord(record);
      } catch (error) {
        const fields = { record: recordName(record), reason: (error as Error).message };
        this.ranges.raft.env.log.warn(fields, 'an import has stopped at a record that it refuses');
        this.isMalformed = true;
        return false;
      }
    return true;
  }

  private takeRecord(unchecked: StateRecord): void {
    const record = readChecked(unchecked);
    const step = ++this.steps;
    assert(
      (record.kind === RECORD.RETAINED) === (this.service === SERVICE.RETAINED),
      'the record belongs to another stream',
    );
    if (record.kind === RECORD.SESSION) this.takeSession(record, step);
    else if (record.kind === RECORD.QUEUE) this.takeQueue(record, step);
    else if (record.kind === RECORD.DELAYED) this.takeDelayed(record, step);
    else this.takeRetained(record, step, isChainGuard(unchecked));
  }

  private takeRetained({ tenant, message, value }: MessageRecord, step: number, isGuard: boolean): void {
    const { ranges, source, skipped } = this;
    const isExpired = remainingSeconds(message, this.nowMs()) === 0;
    if (isExpired && !isGuard) skipped.expired++;
    if (step <= this.done) return;
    // A leftover message of a tenant that has moved out does not count as present.
    const isThere = !ranges.retain.placements?.isMovedOut(tenant) && ranges.retain.has(tenant, message.topic);
    if (isThere && !isExpired) skipped.present++;
    const imported = isExpired || isThere ? EMPTY_MESSAGE : retainedUntil(this.nowMs(), message, value);
    ranges.retain.importMessage(source, step, tenant, imported);
  }

  private takeSession(session: SessionExport, step: number): void {
    const { will, expirySeconds } = session;
    const queue = this.storable(session);
    const nowMs = this.nowMs();
    const detachedAtMs = session.detachedAtMs || nowMs;
    const isExpired = expirySeconds !== NEVER_EXPIRES && detachedAtMs + expirySeconds * 1000 <= nowMs;
    // An expired session with a will is still imported, because the will must be published when the session ends.
    this.isSkipped = isExpired && will === undefined;
    if (isExpired && !carriesCleanWill(session)) this.skipped.expired++;
    if (this.isSkipped) return this.skipStep(step);
    const since = {
      ...session,
      queue,
      queueLimits: this.limitsOf(session),
      detachedAtMs,
      will: will && willFrom({ ...will, value: willUntil(nowMs, will.value) }, expirySeconds, nowMs),
    };
    this.submit(INBOX_COMMAND.ADD, step, command => writeSessionExport(command, since));
  }

  /** If an export has no limits, the broker's own sessions get their defaults until they are attached. */
  private limitsOf({ clientId, queueLimits }: SessionExport): QueueLimits | undefined {
    return queueLimits ?? (clientId.startsWith(BRIDGE_ID_PREFIX) ? ownLimits({}) : undefined);
  }

  private takeQueue(part: QueuePart, step: number): void {
    const queue = this.storable(part);
    if (this.isSkipped) return this.skipStep(step);
    this.submit(INBOX_COMMAND.ADD_QUEUED, step, command => writeQueueExport(command, part, queue));
  }

  private takeDelayed({ tenant, value }: MessageRecord, step: number): void {
    this.submit(INBOX_COMMAND.ADD_DELAYED, step, command => writeAddDelayed(command, tenant, value));
  }

  /** Returns queued messages without the bodies that they bring. */
  private storable({ tenant, queue }: QueuePart): readonly QueuedEntry[] {
    return queue.map(({ seq, value }) => ({
      seq,
      value: isReference(value) ? this.takeReference(tenant, value) : value,
    }));
  }

  /**
   * Pins the body behind a Reference, if there is one, and returns the entry without it. Later steps need the body even
   * if this step is skipped.
   */
  private takeReference(tenant: string, value: Uint8Array): Uint8Array {
    const { requests } = this.ranges.inbox;
    const [entry, body] = splitBody(value);
    if (body.length > 0) requests.submit(command => writePin(command, tenant, value));
    return entry;
  }

  /** Proposes an empty step for a skipped record, because step numbers must have no gaps. */
  private skipStep(step: number): void {
    this.submit(INBOX_COMMAND.ADD_QUEUED, step, command => writeQueueExport(command, NO_SESSION, []));
  }

  private submit(kind: number, step: number, write: (command: ByteWriter) => void): void {
    if (step > this.done)
      this.ranges.inbox.requests.submit(command => write(writeStep(command.u8(kind), this.source, step)));
  }
}

function willFrom(will: WillExport, expirySeconds: number, nowMs: number): WillExport {
  // An overdue will replaces the imported statuses, which may be younger than its session, and yields to later ones.
  if (will.dueMs > 0) return { ...will, dueMs: Math.max(will.dueMs, nowMs) };
  const delayMs = Math.min(will.delaySeconds, expirySeconds) * 1000;
  return { ...will, dueMs: nowMs + Math.max(delayMs, STOP_GRACE_MS) };
}

/** The address in an empty import step. No session has an empty tenant or client id. */
const NO_SESSION = { tenant: '', clientId: '' };
/** An empty message with time 0. It is older than every stored message, so importing it changes nothing. */
const EMPTY_MESSAGE = (() => {
  const writer = new ByteWriter(32);
  writeMessage(writer, new Message());
  return writer.copy();
})();
