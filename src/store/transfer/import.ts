import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { ownLimits, type QueueLimits } from '../../base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';
import { readDelayedId } from '../../contract/delayed.js';
import { Message, readMessage, remainingSeconds, writeMessage } from '../../contract/message.js';
import {
  bodyId,
  isReference,
  messageOffset,
  REFERENCE_BYTES,
  skipTarget,
  splitBody,
  withoutGroup,
} from '../../contract/queue-entry.js';
import { STOP_GRACE_MS } from '../../contract/session-dict.js';
import {
  type ImportStatus,
  RECORD,
  RecordReader,
  STATE,
  type StateRecord,
  type TransferState,
} from '../../contract/state.js';
import { readStoredWill, readWillOrigin } from '../../contract/will.js';
import { INBOX_COMMAND } from '../../inbox/format/commands.js';
import type { QueuedEntry, SessionExport, WillExport } from '../../inbox/format/import-commands.js';
import {
  readQueueExport,
  readSessionExport,
  writeAddDelayed,
  writePin,
  writeQueueExport,
  writeSessionExport,
} from '../../inbox/format/import-commands.js';
import { readWillValue } from '../../inbox/format/values.js';
import { referenceTo } from '../../inbox/state/bodies.js';
import { NEVER_EXPIRES } from '../../inbox/state/session-record.js';
import { writeStep } from '../../kv/coprocessor/import-progress.js';
import { SERVICE } from '../../kv/keys.js';
import {
  BODIES_VERSION,
  CAPACITY_VERSION,
  DELAYED_VERSION,
  RETURNS_VERSION,
} from '../../kv/replicated/records.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter, TOPIC_ERROR, topicNameError } from '../../topic/topic.js';
import type { StoreRanges } from '../store.js';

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
  private readonly ranges: StoreRanges;
  private readonly nowMs: () => number;
  private readonly records = new RecordReader();
  private readonly reader = new ByteReader();
  private readonly stored = new ByteReader();
  private readonly message = new Message();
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
    try {
      for (const record of this.records.take(piece)) this.takeRecord(record);
    } catch {
      this.isMalformed = true;
    }
    return !this.isMalformed;
  }

  private takeRecord({ kind, body }: StateRecord): void {
    const input = this.reader.over(body);
    const step = ++this.steps;
    if (this.service === SERVICE.RETAINED) {
      assert(kind === RECORD.RETAINED, 'a stream of retained messages holds no other records');
      this.takeRetained(input, step);
    } else if (kind === RECORD.SESSION) {
      this.takeSession(readSessionExport(input), step);
    } else if (kind === RECORD.DELAYED) {
      this.takeDelayed(input.text(), input.raw(input.remaining), step);
    } else {
      assert(kind === RECORD.QUEUE, 'a stream of sessions holds no other records');
      const { entries, ...session } = readQueueExport(input);
      assert(input.remaining === 0, 'no bytes follow a queue');
      this.takeQueue(session, entries, step);
    }
  }

  private takeRetained(input: ByteReader, step: number): void {
    const { message, ranges, source } = this;
    const tenant = input.text();
    const at = input.position;
    readMessage(input, message);
    assert(input.remaining === 0, 'no bytes follow a message');
    assert(
      isTopic(message.topic) && isName(tenant) && message.payload.length > 0,
      'a retained message has a tenant, a topic and a payload',
    );
    if (step <= this.done) return;
    // A leftover message of a tenant that has moved out does not count as present.
    const isThere = !ranges.retain.placements?.isMovedOut(tenant) && ranges.retain.has(tenant, message.topic);
    const isWanted = remainingSeconds(message, this.nowMs()) !== 0 && !isThere;
    ranges.retain.importMessage(
      source,
      step,
      tenant,
      isWanted ? input.bytes.subarray(at, input.position) : EMPTY_MESSAGE,
    );
  }

  private takeSession(session: SessionExport, step: number): void {
    const { tenant, clientId, subscriptions, will, expirySeconds } = session;
    assert(isName(tenant) && isName(clientId), 'a session has a valid tenant and client id');
    for (const { filter } of subscriptions)
      assert(
        parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid',
        'a subscription has a valid filter',
      );
    const queue = this.storable(tenant, session.queue);
    if (will !== undefined) checkWill(will.value);
    const nowMs = this.nowMs();
    const detachedAtMs = session.detachedAtMs || nowMs;
    const isExpired = expirySeconds !== NEVER_EXPIRES && detachedAtMs + expirySeconds * 1000 <= nowMs;
    // An expired session with a will is still imported, because the will must be published when the session ends.
    this.isSkipped = isExpired && will === undefined;
    if (this.isSkipped) return this.skipStep(step);
    const since = {
      ...session,
      queue,
      queueLimits: this.limitsOf(session),
      detachedAtMs,
      will: will && willFrom(will, expirySeconds, nowMs),
    };
    this.submit(INBOX_COMMAND.ADD, step, command => writeSessionExport(command, since));
  }

  /** An export of release 0.4.0 has no limits, so the broker's own sessions get their defaults until they are attached. */
  private limitsOf({ clientId, queueLimits }: SessionExport): QueueLimits | undefined {
    if (this.ranges.inbox.proposer.directory.version < CAPACITY_VERSION) return undefined;
    return queueLimits ?? (clientId.startsWith(BRIDGE_ID_PREFIX) ? ownLimits({}) : undefined);
  }

  private takeQueue(
    session: Pick<SessionExport, 'tenant' | 'clientId'>,
    entries: readonly QueuedEntry[],
    step: number,
  ): void {
    const queue = this.storable(session.tenant, entries);
    if (this.isSkipped) return this.skipStep(step);
    this.submit(INBOX_COMMAND.ADD_QUEUED, step, command => writeQueueExport(command, session, queue));
  }

  private takeDelayed(tenant: string, delayed: Uint8Array, step: number): void {
    const { version } = this.ranges.inbox.proposer.directory;
    assert(
      isName(tenant) && version >= DELAYED_VERSION,
      'a delayed message has a tenant, and ranges that know it',
    );
    this.check(delayed, checkDelayedId, readWillOrigin);
    this.submit(INBOX_COMMAND.ADD_DELAYED, step, command => writeAddDelayed(command, tenant, delayed));
  }

  /** Checks queued messages, and returns them in a form that all replicas can read. */
  private storable(tenant: string, entries: readonly QueuedEntry[]): readonly QueuedEntry[] {
    const { version } = this.ranges.inbox.proposer.directory;
    return entries.map(({ seq, value }) => {
      if (isReference(value)) return { seq, value: this.takeReference(tenant, value) };
      this.check(value, skipTarget);
      return { seq, value: version >= RETURNS_VERSION ? value : withoutGroup(value) };
    });
  }

  /**
   * Pins the body behind a Reference, if there is one, and returns the entry without it. Later steps need the body even
   * if this step is skipped.
   */
  private takeReference(tenant: string, value: Uint8Array): Uint8Array {
    const { requests, proposer } = this.ranges.inbox;
    const [entry, body] = splitBody(value);
    assert(proposer.directory.version >= BODIES_VERSION, 'the ranges know references');
    assert(entry.length === messageOffset(entry) + REFERENCE_BYTES, 'a reference is whole');
    if (body.length === 0) return entry;
    this.check(value, reader => reader.skip(entry.length));
    assert(
      isName(tenant) && bodyId(referenceTo(tenant, body)) === bodyId(entry),
      'a body matches its reference',
    );
    requests.submit(command => writePin(command, tenant, value));
    return entry;
  }

  /** Asserts that `value` holds exactly one valid message after the prefix that `skip` reads. */
  private check(value: Uint8Array, skip: (reader: ByteReader) => void, skipEnd?: typeof skip): void {
    const reader = this.stored.over(value);
    skip(reader);
    assert(isTopic(readMessage(reader, this.message).topic), 'a message has a topic');
    skipEnd?.(reader);
    assert(reader.remaining === 0, 'no bytes follow a message');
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
  if (will.dueMs > 0) return will;
  const delayMs = Math.min(will.delaySeconds, expirySeconds) * 1000;
  return { ...will, dueMs: nowMs + Math.max(delayMs, STOP_GRACE_MS) };
}

function checkWill(value: Uint8Array): void {
  const { will } = readWillValue(value);
  assert(isTopic(readStoredWill(will).message.topic), 'a will has a topic');
  assert(will.remaining === 0, 'no bytes follow a will');
}

function checkDelayedId(reader: ByteReader): void {
  const { dueMs, deduplicationId } = readDelayedId(reader);
  assert(
    Number.isSafeInteger(dueMs) && Number.isSafeInteger(deduplicationId),
    'the id of a delayed message fits a key',
  );
}

function isName(text: string): boolean {
  return text.length > 0 && !text.includes('\0');
}

function isTopic(topic: Uint8Array): boolean {
  return topicNameError(topic, 0, topic.length, PROTOCOL_TOPIC_LIMITS) === TOPIC_ERROR.none;
}

/** The address in an empty import step. No session has an empty tenant or client id. */
const NO_SESSION = { tenant: '', clientId: '' };
/** An empty message with time 0. It is older than every stored message, so importing it changes nothing. */
const EMPTY_MESSAGE = (() => {
  const writer = new ByteWriter(32);
  writeMessage(writer, new Message());
  return writer.copy();
})();
