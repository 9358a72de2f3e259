import { ByteWriter } from '../../../common/base/bytes.js';
import type { InsertReader } from '../../../common/contract/inbox-messages.js';
import { type Target, writeReference, writeTargetPart } from '../../../common/contract/queue-entry.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { BODIES_VERSION } from '../../kv/migrate/old-rules.js';
import { FEW_READERS_VERSION } from '../../kv/replicated/records.js';
import { referenceTo } from './bodies.js';
import type { RangeMeta } from './range-meta.js';
import type { Sessions } from './sessions.js';

/**
 * A Message becomes a body (bodies.ts) if it has this size, and its further copies would take that much. Below them, a
 * digest and two keys cost more than the copies. All replicas must decide alike, so a change needs a new storage format.
 */
const BODY_BYTES_MIN = 256;
const SAVED_BYTES_MIN = 16 * 1024; // @tiny 256 2048
/**
 * The journal holds a Message once for all its queues, and a connected client with a short queue takes it from there. So the
 * copies of such clients do not count, if the message has few receivers and fits into the journal. Their queues are short while
 * each has less than its share of `SHORT_QUEUES_BYTES`, which thus bounds the copies that a stall leaves on the disk.
 */
const FEW_RECEIVERS = 16; // @tiny 2 3
const JOURNALED_BYTES_MAX = 384 * 1024; // @tiny 512 2048
const SHORT_QUEUES_BYTES = 32 * 1024 * 1024; // @tiny 2048 16384

const isWorthBody = (bytes: number, copies: number): boolean =>
  bytes >= BODY_BYTES_MIN && bytes * (copies - 1) >= SAVED_BYTES_MIN;

type Receivers = readonly { readonly clientId: string }[];

/** Builds the queue entries of the message that is being inserted. Receivers with the same options share one object. */
export class EntryBuilder {
  private readonly request: InsertReader;
  private readonly meta: RangeMeta;
  private readonly sessions: Sessions;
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

  constructor(request: InsertReader, meta: RangeMeta, sessions: Sessions) {
    this.request = request;
    this.meta = meta;
    this.sessions = sessions;
  }

  /** Starts on the request's current message. Its receivers are undefined if they are too many for one command. */
  begin(receivers: Receivers | undefined, reader: KvReader): void {
    this.isBody =
      this.becomesBody(this.request.partBytes, receivers, reader) && this.meta.version >= BODIES_VERSION;
    this.reference = this.last = this.lastTarget = undefined;
    this.sessions.journal.endMessage();
  }

  becomesBody(bytes: number, receivers: Receivers | undefined, reader: KvReader): boolean {
    if (!isWorthBody(bytes, receivers?.length ?? Number.POSITIVE_INFINITY)) return false;
    if (receivers === undefined || receivers.length > FEW_RECEIVERS) return true;
    if (bytes > JOURNALED_BYTES_MAX || this.meta.version < FEW_READERS_VERSION) return true;
    const { tenant } = this.request;
    const behind = receivers.filter(({ clientId }) => {
      const session = this.sessions.load(tenant, clientId, reader);
      return !session?.isAttached || session.queueBytes * receivers.length >= SHORT_QUEUES_BYTES;
    });
    return isWorthBody(bytes, behind.length);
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
    const { request } = this;
    const { journal } = this.sessions;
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
