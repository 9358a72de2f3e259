import { ByteWriter } from '../../../common/base/bytes.js';
import type { InsertReader } from '../../../common/contract/inbox-messages.js';
import { type Target, writeReference, writeTargetPart } from '../../../common/contract/queue-entry.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { BODIES_VERSION } from '../../kv/migrate/old-rules.js';
import { referenceTo } from './bodies.js';
import type { QueueJournal } from './journal.js';
import type { RangeMeta } from './range-meta.js';

/**
 * A Message becomes a body (bodies.ts) if it has this size, and its further copies would take that much. Below them, a
 * digest and two keys cost more than the copies. All replicas must decide alike, so a change needs a new storage format.
 */
const BODY_BYTES_MIN = 256;
const SAVED_BYTES_MIN = 16 * 1024; // @tiny 256 2048

export function becomesBody(bytes: number, receivers: number): boolean {
  return bytes >= BODY_BYTES_MIN && bytes * (receivers - 1) >= SAVED_BYTES_MIN;
}

/** Builds the queue entries of the message that is being inserted. Receivers with the same options share one object. */
export class EntryBuilder {
  private readonly request: InsertReader;
  private readonly meta: RangeMeta;
  private readonly journal: QueueJournal;
  private readonly head = new ByteWriter(128);
  private readonly written = {
    target: undefined as Target | undefined,
    isShared: false,
    group: '',
    length: 0,
  };
  private isBody = false;
  private reference: Uint8Array | undefined;
  private last: Uint8Array | undefined;
  private lastTarget: Target | undefined;

  constructor(request: InsertReader, meta: RangeMeta, journal: QueueJournal) {
    this.request = request;
    this.meta = meta;
    this.journal = journal;
  }

  /** Starts on the request's current message, which goes to that many sessions. */
  begin(receivers: number): void {
    this.isBody = becomesBody(this.request.partBytes, receivers) && this.meta.version >= BODIES_VERSION;
    this.reference = this.last = this.lastTarget = undefined;
    this.journal.endMessage();
  }

  /** Returns the entry for a session that does not get the message through a shared group. */
  entryFor(target: Target, writer: KvWriter): Uint8Array {
    if (this.lastTarget === undefined || !isSameTarget(target, this.lastTarget)) {
      this.lastTarget = target;
      this.last = this.build(target, false, '', writer);
    }
    return this.last!;
  }

  /** Returns the entry for a member of a shared group. It is returnable unless `group` is empty. */
  memberEntryFor(target: Target, group: string, writer: KvWriter): Uint8Array {
    return this.build(target, true, group, writer);
  }

  private build(target: Target, isShared: boolean, group: string, writer: KvWriter): Uint8Array {
    const { request, journal } = this;
    const head = this.headOf(target, isShared, group);
    const { bytes, position, end } = request.part;
    if (!this.isBody) return journal.newEntry(request.writePartHead(head).view(), bytes, position, end);
    const body = this.reference === undefined ? this.wholeMessage() : undefined;
    this.reference ??= referenceTo(request.tenant, body!);
    const entry = journal.newEntry(writeReference(head, this.reference).view());
    if (body !== undefined) journal.bodies.add(entry, body, writer);
    return entry;
  }

  /** The messages of a batch share their head, unless a Reference or a payload's fields have been appended to it. */
  headOf(target: Target, isShared: boolean, group: string): ByteWriter {
    const { head, written } = this;
    const isSameHead = written.target === target && written.isShared === isShared && written.group === group;
    if (isSameHead && written.length === head.length) return head;
    writeTargetPart(head.reset(), target.qos, target.retain, target.ids, isShared, group);
    written.target = target;
    written.isShared = isShared;
    written.group = group;
    written.length = head.length;
    return head;
  }

  private wholeMessage(): Uint8Array {
    const { request } = this;
    const { bytes, position, end } = request.part;
    if (request.isPartWhole) return bytes.subarray(position, end);
    return request.writePartHead(new ByteWriter(request.partBytes)).raw(bytes, position, end).view();
  }
}

export function isSameTarget(one: Target, other: Target): boolean {
  if (one.qos !== other.qos || one.retain !== other.retain || one.ids.length !== other.ids.length)
    return false;
  for (let at = 0; at < one.ids.length; at++) if (one.ids[at] !== other.ids[at]) return false;
  return true;
}
