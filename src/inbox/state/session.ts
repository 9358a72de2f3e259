import type { ByteReader, ByteWriter } from '../../base/bytes.js';

/** A persistent session as its range holds it. All times are milliseconds since 1970. */
export class Session {
  readonly tenant: string;
  readonly clientId: string;
  /** Names this life of the session: what it stores lies under that. */
  instance = 0;
  /** How its entries lie (keys.ts). */
  isByClient = true;
  /** Names the connection that has it: what any other says is not heard. 0: none. */
  attachment = 0;
  /** Rises with each connection that gets a session of this client. In the first range it is that one's attachment. */
  lastAttachment = 0;
  /** Who asked for the attachment: the store of its node, that store's lane, and the number of the request there. */
  store = 0;
  lane = 0;
  claim = 0;
  /** It was made by this attachment. */
  isNew = false;
  hasWill = false;
  /** Incarnation without a connection; NEVER_EXPIRES for ever. */
  expirySeconds = 0;
  willDelaySeconds = 0;
  detachedAtMs = 0;
  /** The server was stopped with the client online: its will waits until the client had time to come back. */
  isWillPutOff = false;
  /** When the will is due; 0 while there is none or the session is attached. */
  willDueMs = 0;
  nextSeq = 1;
  /** Messages up to this one have been sent at least once. */
  sentSeq = 0;
  queueMessages = 0;
  queueBytes = 0;
  /** The store that it was taken over from; 0 for none. */
  source = 0;
  /** Bytes of the last messages that were queued while it had a connection: their acknowledgements need not read them. */
  lastSizes: number[] | undefined;
  /** Its record is to be written at the end of the transaction. */
  isDirty = false;
  /** It has ended. */
  isOver = false;

  constructor(tenant: string, clientId: string) {
    this.tenant = tenant;
    this.clientId = clientId;
  }

  get isAttached(): boolean {
    return this.attachment !== 0;
  }

  /** When it expires; -1 while it does not. */
  get dueMs(): number {
    if (this.isAttached || this.expirySeconds === NEVER_EXPIRES) return -1;
    return this.detachedAtMs + this.expirySeconds * 1000;
  }

  isExpired(nowMs: number): boolean {
    const { dueMs } = this;
    return dueMs >= 0 && dueMs <= nowMs;
  }

  read(reader: ByteReader): this {
    const flags = reader.u8();
    this.isNew = (flags & IS_NEW) !== 0;
    this.hasWill = (flags & HAS_WILL) !== 0;
    this.isWillPutOff = (flags & WILL_PUT_OFF) !== 0;
    this.instance = reader.u53();
    this.attachment = reader.u53();
    if (this.isAttached) {
      this.store = reader.u53();
      this.lane = reader.u53();
      this.claim = reader.u32();
    }
    this.lastAttachment = reader.u53();
    this.expirySeconds = reader.u32();
    this.willDelaySeconds = reader.u32();
    this.detachedAtMs = reader.u53();
    this.willDueMs = reader.u53();
    this.nextSeq = reader.u53();
    this.sentSeq = reader.u53();
    this.queueMessages = reader.u32();
    this.queueBytes = reader.u53();
    if ((flags & IS_TAKEN) !== 0) this.source = reader.u53();
    return this;
  }

  write(writer: ByteWriter): void {
    writer.u8(
      (this.isNew ? IS_NEW : 0) |
        (this.hasWill ? HAS_WILL : 0) |
        (this.isWillPutOff ? WILL_PUT_OFF : 0) |
        (this.source === 0 ? 0 : IS_TAKEN),
    );
    writer.u53(this.instance).u53(this.attachment);
    if (this.isAttached) writer.u53(this.store).u53(this.lane).u32(this.claim);
    writer.u53(this.lastAttachment).u32(this.expirySeconds).u32(this.willDelaySeconds);
    writer.u53(this.detachedAtMs).u53(this.willDueMs).u53(this.nextSeq).u53(this.sentSeq);
    writer.u32(this.queueMessages).u53(this.queueBytes);
    if (this.source !== 0) writer.u53(this.source);
  }
}

export const NEVER_EXPIRES = 0xffff_ffff;
const IS_NEW = 1;
const HAS_WILL = 2;
const WILL_PUT_OFF = 4;
const IS_TAKEN = 8;
