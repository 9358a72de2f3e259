import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import {
  DELAYED_GUARANTEE,
  type DelayedId,
  NO_DELAYED_LIMIT,
  readDelayedDeletion,
  readDelayedId,
  readEnvelope,
} from '../../../common/contract/delayed.js';
import { INSERT_RESULT, type InsertResult } from '../../../common/contract/inbox.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { entriesIn } from '../../kv/kv.js';
import { DELAYED_GROWTH_VERSION } from '../../kv/migrate/old-rules.js';
import { dueMsOf, InboxKeys } from '../format/keys.js';
import type { DelayedTotals } from '../format/values.js';
import { delayedTotalsValue, readDelayedTotalsValue } from '../format/values.js';
import { SIZE_PER_CAPACITY } from './backlog-capacity.js';
import type { RangeMeta } from './range-meta.js';

const NO_TOTALS: DelayedTotals = { messages: 0, bytes: 0, firstDueMs: Number.POSITIVE_INFINITY };
/** One command deletes at most this many messages of a tenant that has moved out. */
const CLEARED_MAX = 256;

/**
 * Stores the delayed messages of tenants (contract/delayed.ts) in the order in which they are due. Only their totals are
 * kept in memory. The key of a message follows from its bytes, so storing it a second time changes nothing.
 */
export class DelayedMessages {
  /** The tenants that have delayed messages in a local replica. */
  readonly totals = new Map<string, DelayedTotals>();
  /** The totals that have changed in this transaction. */
  private readonly unwritten = new Map<string, DelayedTotals>();
  private readonly keys = new InboxKeys();

  /** Takes the value of a `u` entry that was read from storage. */
  load(tenant: string, value: Uint8Array): void {
    this.totals.set(tenant, readDelayedTotalsValue(value));
  }

  /** Stores the message in an Envelope, unless it would exceed the limits or the room. The messages grow as one backlog. */
  insert(tenant: string, envelope: Uint8Array, meta: RangeMeta, writer: KvWriter): InsertResult {
    const { delayedMessagesMax, delayedBytesMax, delayed } = readEnvelope(envelope);
    const { messages, bytes } = this.totals.get(tenant) ?? NO_TOTALS;
    if (messages >= delayedMessagesMax || bytes + delayed.length > delayedBytesMax)
      return INSERT_RESULT.DROPPED_NEWEST;
    const grows =
      (delayedMessagesMax === NO_DELAYED_LIMIT && messages >= DELAYED_GUARANTEE.messages) ||
      (delayedBytesMax === NO_DELAYED_LIMIT && bytes + delayed.length > DELAYED_GUARANTEE.bytes);
    const backlog = { queueMessages: messages, queueBytes: bytes };
    if (
      grows &&
      meta.version >= DELAYED_GROWTH_VERSION &&
      !meta.capacity.take(backlog, delayed.length, SIZE_PER_CAPACITY)
    )
      return INSERT_RESULT.DROPPED_NEWEST;
    this.add(tenant, delayed, writer);
    return INSERT_RESULT.QUEUED;
  }

  add(tenant: string, delayed: Uint8Array, writer: KvWriter): void {
    const id = readDelayedId(new ByteReader(delayed));
    const key = this.keys.delayed(tenant, id);
    if (writer.get(key) !== undefined) return;
    writer.put(key, delayed);
    const { messages, bytes, firstDueMs } = this.totals.get(tenant) ?? NO_TOTALS;
    this.setTotals(tenant, {
      messages: messages + 1,
      bytes: bytes + delayed.length,
      firstDueMs: Math.min(firstDueMs, id.dueMs),
    });
  }

  /** Applies DELAYED_DELETE. A tenant that is moving stays as it is, because every export of it must be the same. */
  delete(input: ByteReader, meta: RangeMeta, writer: KvWriter, output: ByteWriter): void {
    const { tenant, ids } = readDelayedDeletion(input);
    if (meta.placements.isMovedOut(tenant)) return void output.u8(STATUS.NO_QUORUM);

    output.u8(STATUS.OK).u32(this.remove(tenant, ids, writer));
  }

  /** Deletes some messages of a tenant that has moved out. Returns true when none is left. */
  clear(tenant: string, writer: KvWriter): boolean {
    const some = entriesIn(writer, this.keys.allDelayed(tenant), CLEARED_MAX);
    this.remove(
      tenant,
      some.map(([, delayed]) => readDelayedId(new ByteReader(delayed))),
      writer,
    );
    return some.length < CLEARED_MAX;
  }

  /** Visits a tenant's messages in order until `visit` returns false. The bytes are valid only during the call. */
  scan(tenant: string, reader: KvReader, visit: (delayed: Uint8Array, dueMs: number) => boolean): void {
    // The keys of the messages that were just deleted would have to be passed over.
    const firstDueMs = this.totals.get(tenant)?.firstDueMs ?? 0;
    const start = copyOf(this.keys.delayed(tenant, { dueMs: firstDueMs, deduplicationId: 0 }));
    const { end } = this.keys.allDelayed(tenant);
    reader.scan(start, end, (key, delayed) => visit(delayed, dueMsOf(key)));
  }

  /** Returns how many of the messages existed. */
  private remove(tenant: string, ids: readonly DelayedId[], writer: KvWriter): number {
    const before = this.totals.get(tenant) ?? NO_TOTALS;
    const after = { ...before };
    for (const id of ids) {
      const key = this.keys.delayed(tenant, id);
      const bytes = writer.get(key)?.length;
      if (bytes === undefined) continue;
      writer.remove(key);
      after.messages--;
      after.bytes -= bytes;
    }
    if (after.messages === before.messages) return 0;
    this.scan(tenant, writer, (_, dueMs) => {
      after.firstDueMs = dueMs;
      return false;
    });
    this.setTotals(tenant, after);
    return before.messages - after.messages;
  }

  private setTotals(tenant: string, totals: DelayedTotals): void {
    this.unwritten.set(tenant, totals);
    if (totals.messages === 0) this.totals.delete(tenant);
    else this.totals.set(tenant, totals);
  }

  /** Writes the changed totals at the end of a transaction. */
  finish(writer: KvWriter): void {
    if (this.unwritten.size === 0) return;
    for (const [tenant, totals] of this.unwritten) {
      const key = this.keys.delayedTotals(tenant);
      if (totals.messages === 0) writer.remove(key);
      else writer.put(key, delayedTotalsValue(totals));
    }
    this.unwritten.clear();
  }

  /** Drops everything from memory. */
  forget(): void {
    this.totals.clear();
    this.unwritten.clear();
  }
}
