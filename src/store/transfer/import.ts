import { assert } from '../../base/assert.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { skipTarget } from '../../contract/inbox-messages.js';
import { Message, readMessage, remainingSeconds, writeMessage } from '../../contract/message.js';
import { type ImportStatus, RECORD, RecordReader, STATE, type StateRecord } from '../../contract/state.js';
import { INBOX_COMMAND } from '../../inbox/state/commands.js';
import {
  type FormerSession,
  type FormerWill,
  type QueuedEntry,
  readEntries,
  readFormerSession,
  writeQueueExport,
  writeSessionExport,
} from '../../inbox/state/import.js';
import { STOP_GRACE_MS } from '../../inbox/state/lifecycle.js';
import { NEVER_EXPIRES } from '../../inbox/state/session.js';
import { writeStep } from '../../kv/coprocessor/import-progress.js';
import { SERVICE } from '../../kv/keys.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter, TOPIC_FAULT, topicNameFault } from '../../topic/topic.js';
import type { StoreRanges } from '../store.js';

/**
 * Takes records of a backup, or of the data directory of a node, into the cluster's ranges. Each is a step that is done once
 * (kv/coprocessor/import-progress.ts): whoever was interrupted gives the same records again, from the first.
 *
 * Elapsed time counts: what has expired is passed over. Only a client that was connected when the records were made, and a
 * will that nobody could come back for, have their time from now on.
 *
 * What the cluster has already stays: a retained message of the same topic; of sessions see inbox/state/import.ts.
 */
export class StateIntake {
  readonly service: number;
  readonly source: number;
  private readonly ranges: StoreRanges;
  private readonly nowMs: () => number;
  private readonly records = new RecordReader();
  private readonly reader = new ByteReader();
  private readonly stored = new ByteReader();
  private readonly message = new Message();
  /** What was done of it when this began. */
  private readonly done: number;
  private steps = 0;
  /** Bytes of the stream. */
  private taken = 0;
  /** The session at hand is not wanted any more, nor is the rest of its queue. */
  private isPassed = false;
  private isGarbled = false;

  constructor(service: number, source: number, ranges: StoreRanges, nowMs: () => number) {
    this.service = service;
    this.source = source;
    this.ranges = ranges;
    this.nowMs = nowMs;
    this.done = standingOf(ranges, service, source).steps;
  }

  /** The piece is kept. */
  take(at: number, piece: Uint8Array): ImportStatus {
    const { ranges, service, source } = this;
    let state: number = STATE.OK;
    if (this.isGarbled) state = STATE.MALFORMED;
    else if (at !== this.taken) state = STATE.LOST;
    else if (ranges.hasBacklog) state = STATE.LATER;
    else {
      this.taken += piece.length;
      if (!this.takeAll(piece)) state = STATE.MALFORMED;
    }
    return { ...standingOf(ranges, service, source), state, taken: this.taken };
  }

  /** What is no record changes nothing, here or in any replica. */
  private takeAll(piece: Uint8Array): boolean {
    try {
      for (const record of this.records.take(piece)) this.takeRecord(record);
    } catch {
      this.isGarbled = true;
    }
    return !this.isGarbled;
  }

  private takeRecord({ kind, body }: StateRecord): void {
    const input = this.reader.over(body);
    const step = ++this.steps;
    if (this.service === SERVICE.RETAINED) {
      assert(kind === RECORD.RETAINED, 'retained messages come by themselves');
      this.takeRetained(input, step);
    } else if (kind === RECORD.SESSION) {
      this.takeSession(readFormerSession(input), step);
    } else {
      assert(kind === RECORD.QUEUE, 'sessions come with their queues alone');
      const session = { tenant: input.text(), clientId: input.text() };
      const entries = readEntries(input);
      assert(input.remaining === 0, 'nothing is behind a queue');
      this.takeQueue(session, entries, step);
    }
  }

  private takeRetained(input: ByteReader, step: number): void {
    const { message, ranges, source } = this;
    const tenant = input.text();
    const at = input.position;
    readMessage(input, message);
    assert(input.remaining === 0, 'nothing is behind a message');
    assert(isTopic(message.topic) && isName(tenant) && message.payload.length > 0, 'it can be retained');
    if (step <= this.done) return;
    // What a replica still has of a tenant that has left does not count.
    const isThere = !ranges.retain.placements?.isMovedOut(tenant) && ranges.retain.has(tenant, message.topic);
    const isWanted = remainingSeconds(message, this.nowMs()) !== 0 && !isThere;
    ranges.retain.importMessage(source, step, tenant, isWanted ? input.bytes.subarray(at, input.position) : NOTHING);
  }

  private takeSession(session: FormerSession, step: number): void {
    const { tenant, clientId, subscriptions, queue, will, expirySeconds } = session;
    assert(isName(tenant) && isName(clientId), 'names are those of a tenant and of a client');
    for (const { filter } of subscriptions)
      assert(parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind !== 'invalid', 'it subscribes to filters');
    for (const { value } of queue) this.check(value, skipTarget);
    if (will !== undefined) this.check(will.value, reader => reader.text());
    const nowMs = this.nowMs();
    const detachedAtMs = session.detachedAtMs || nowMs;
    const isOver = expirySeconds !== NEVER_EXPIRES && detachedAtMs + expirySeconds * 1000 <= nowMs;
    // A will is published when its session ends, whenever that is noticed.
    this.isPassed = isOver && will === undefined;
    if (this.isPassed) return this.pass(step);
    const since = { ...session, detachedAtMs, will: will && willFrom(will, expirySeconds, nowMs) };
    this.order(INBOX_COMMAND.ADD, step, command => writeSessionExport(command, since));
  }

  private takeQueue(
    session: Pick<FormerSession, 'tenant' | 'clientId'>,
    entries: readonly QueuedEntry[],
    step: number,
  ): void {
    for (const { value } of entries) this.check(value, skipTarget);
    if (this.isPassed) return this.pass(step);
    this.order(INBOX_COMMAND.ADD_QUEUED, step, command => writeQueueExport(command, session, entries));
  }

  /** It is a message behind what `skip` reads. */
  private check(value: Uint8Array, skip: (reader: ByteReader) => void): void {
    const reader = this.stored.over(value);
    skip(reader);
    assert(isTopic(readMessage(reader, this.message).topic), 'a message has a topic');
    assert(reader.remaining === 0, 'nothing is behind a message');
  }

  /** Steps have no gaps: this one does nothing. */
  private pass(step: number): void {
    this.order(INBOX_COMMAND.ADD_QUEUED, step, command => writeQueueExport(command, NOBODY, []));
  }

  private order(kind: number, step: number, write: (command: ByteWriter) => void): void {
    if (step > this.done)
      this.ranges.inbox.submit(command => write(writeStep(command.u8(kind), this.source, step)));
  }
}

/** How much the cluster has of a service, and of what was brought under that number. */
export function standingOf(ranges: StoreRanges, service: number, source: number) {
  const owner = ranges.serviceOf(service);
  return { held: owner.storedCount, steps: owner.importedSteps(source) };
}

function willFrom(will: FormerWill, expirySeconds: number, nowMs: number): FormerWill {
  if (will.dueMs > 0) return will;
  const delayMs = Math.min(will.delaySeconds, expirySeconds) * 1000;
  return { ...will, dueMs: nowMs + Math.max(delayMs, STOP_GRACE_MS) };
}

function isName(text: string): boolean {
  return text.length > 0 && !text.includes('\0');
}

function isTopic(topic: Uint8Array): boolean {
  return topicNameFault(topic, 0, topic.length, PROTOCOL_TOPIC_LIMITS) === TOPIC_FAULT.none;
}

/** No session has an empty name. */
const NOBODY = { tenant: '', clientId: '' };
/** Takes away what is older than everything. */
const NOTHING = (() => {
  const writer = new ByteWriter(32);
  writeMessage(writer, new Message());
  return writer.copy();
})();
