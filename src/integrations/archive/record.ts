/**
 * A record is a message in a batch, in a log file or in the memory of a query. The layout is:
 *
 *     id (16 bytes), u8 flags, u16 topic length, u16 client id length, u16 user length, u32 property length,
 *     u32 payload length, topic, client id, user, properties, payload
 *
 * The lengths are little-endian. The id (base/uuid.ts) has the timestamp, a counter and the random number of the recording
 * thread. The properties are an MQTT 5 property block, in which the Message Expiry Interval comes first. The flags are the QoS
 * (two bits), RETAIN, and the kind (two bits). Earlier releases write 0 for the kind, and ignore it.
 */
import { UUID_BYTES, uuidText } from '../../common/base/uuid.js';
import type { MessageProperties } from '../../common/clients/clients.js';
import { decodeProperties, encodeProperties } from '../../common/clients/message-view.js';
import { type ArchivedMessage, MESSAGE_KINDS, type MessageKind } from './archive.js';

export const HEAD_BYTES = UUID_BYTES + 15;
export const EXPIRY_BYTES = 5;
export const NO_PROPERTIES = '{}';
const EXPIRY_PROPERTY = 0x02;
const RETAIN_FLAG = 4;
const KIND_SHIFT = 3;
const KINDS = [undefined, ...MESSAGE_KINDS];

export function writeExpiry(bytes: Buffer, at: number, seconds: number): number {
  bytes[at] = EXPIRY_PROPERTY;
  return bytes.writeUInt32BE(seconds, at + 1);
}

function propertiesOf(block: Buffer): MessageProperties {
  if (block[0] !== EXPIRY_PROPERTY) return decodeProperties(block);
  return { ...decodeProperties(block.subarray(EXPIRY_BYTES)), messageExpiryInterval: block.readUInt32BE(1) };
}

export function blockOf(properties: MessageProperties): Buffer {
  const block = encodeProperties(properties);
  if (properties.messageExpiryInterval === undefined) return block;
  const expiry = Buffer.alloc(EXPIRY_BYTES);
  writeExpiry(expiry, 0, properties.messageExpiryInterval);
  return Buffer.concat([expiry, block]);
}

export function recordOf(message: ArchivedMessage): Buffer {
  const { id, topic, clientid, username, qos, retain, kind, properties, payloadBase64 } = message;
  const names = [topic, clientid, username].map(name => Buffer.from(name ?? ''));
  const parts = [
    Buffer.alloc(HEAD_BYTES),
    ...names,
    blockOf(properties),
    Buffer.from(payloadBase64, 'base64'),
  ];
  const view = new RecordView(Buffer.concat(parts));
  let at = 0;
  const [, clientStart, userStart, propertiesStart, payloadStart, end] = parts.map(
    ({ length }) => (at += length),
  );
  Object.assign(view, {
    qos,
    retain,
    kind,
    clientStart,
    userStart,
    propertiesStart,
    payloadStart,
    end,
  }).writeHead();
  view.bytes.write(id.replaceAll('-', ''), 'hex');
  return view.bytes;
}

/** The fields of one record, and the offsets of its parts. Each part ends where the next one begins. */
export class RecordView {
  readonly bytes: Buffer;
  readonly words: DataView;
  start = 0;
  qos = 0;
  retain = false;
  kind: MessageKind | undefined = undefined;
  clientStart = 0;
  userStart = 0;
  propertiesStart = 0;
  payloadStart = 0;
  end = 0;

  constructor(bytes: Buffer) {
    this.bytes = bytes;
    this.words = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  get topicStart(): number {
    return this.start + HEAD_BYTES;
  }

  get timestamp(): number {
    return this.timestampAt(this.start);
  }

  private timestampAt(start: number): number {
    return this.words.getUint16(start) * 2 ** 32 + this.words.getUint32(start + 2);
  }

  get payload(): Buffer {
    return this.bytes.subarray(this.payloadStart, this.end);
  }

  get propertiesJson(): string {
    const { propertiesStart, payloadStart } = this;
    if (propertiesStart === payloadStart) return NO_PROPERTIES;
    return JSON.stringify(propertiesOf(this.bytes.subarray(propertiesStart, payloadStart)));
  }

  read(start: number): this {
    const { words } = this;
    const at = start + UUID_BYTES;
    const flags = words.getUint8(at);
    this.start = start;
    this.qos = flags & 3;
    this.retain = (flags & RETAIN_FLAG) !== 0;
    this.kind = KINDS[(flags >> KIND_SHIFT) & 3];
    this.clientStart = start + HEAD_BYTES + words.getUint16(at + 1, true);
    this.userStart = this.clientStart + words.getUint16(at + 3, true);
    this.propertiesStart = this.userStart + words.getUint16(at + 5, true);
    this.payloadStart = this.propertiesStart + words.getUint32(at + 7, true);
    this.end = this.payloadStart + words.getUint32(at + 11, true);
    return this;
  }

  /** Writes the flags and the lengths that follow from the fields of this view. */
  writeHead(): void {
    const { words } = this;
    const at = this.start + UUID_BYTES;
    words.setUint8(at, this.qos | (this.retain ? RETAIN_FLAG : 0) | (KINDS.indexOf(this.kind) << KIND_SHIFT));
    words.setUint16(at + 1, this.clientStart - this.topicStart, true);
    words.setUint16(at + 3, this.userStart - this.clientStart, true);
    words.setUint16(at + 5, this.propertiesStart - this.userStart, true);
    words.setUint32(at + 7, this.payloadStart - this.propertiesStart, true);
    words.setUint32(at + 11, this.end - this.payloadStart, true);
  }

  /** Returns the id of the record at `start` as a UUID. Such texts sort like the ids. */
  idAt(start: number): string {
    return uuidText(this.bytes.toString('hex', start, start + UUID_BYTES));
  }

  /** Compares the ids of the records at two offsets. */
  readonly compare = (one: number, other: number): number => {
    for (let at = 0; at < UUID_BYTES; at += 4) {
      const difference = this.words.getUint32(one + at) - this.words.getUint32(other + at);
      if (difference !== 0) return difference;
    }
    return 0;
  };

  /** Sorts the offsets of up to 2 ** 18 records by their ids. A numeric sort by time saves most comparisons. */
  sorted(starts: readonly number[]): number[] {
    const times = new Float64Array(starts.map(start => this.timestampAt(start)));
    const firstMs = times.reduce((least, time) => Math.min(least, time), Number.POSITIVE_INFINITY);
    const keys = times.map((time, row) => Math.min(time - firstMs, 2 ** 34) * 2 ** 18 + row).sort();
    return starts.map((_, at) => starts[keys[at]! & (2 ** 18 - 1)]!).sort(this.compare);
  }

  /** `payloadBytes` is the whole length of a payload that has been cut. */
  toMessage(payloadBytes = this.end - this.payloadStart): ArchivedMessage {
    const { bytes, clientStart, userStart, propertiesStart, payloadStart, end } = this;
    return {
      id: this.idAt(this.start),
      topic: bytes.toString('utf8', this.topicStart, clientStart),
      clientid: bytes.toString('utf8', clientStart, userStart) || null,
      username: bytes.toString('utf8', userStart, propertiesStart) || null,
      timestamp: this.timestamp,
      qos: this.qos,
      retain: this.retain,
      kind: this.kind,
      properties: propertiesOf(bytes.subarray(propertiesStart, payloadStart)),
      payloadBytes,
      payloadBase64: bytes.toString('base64', payloadStart, end),
    };
  }
}
