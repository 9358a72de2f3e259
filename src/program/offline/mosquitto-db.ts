import { ShoalError } from '../../common/base/errors.js';

/**
 * The contents of a mosquitto.db in format 5 (mosquitto 1.6) or 6 (2.0), as mosquitto's `persist.h` describes them. The
 * file starts with a magic string, an unused checksum and the version, followed by chunks of `u32 kind, u32 length,
 * body`. Lengths, counts and packet ids are big-endian. 64-bit numbers have the machine's byte order, which is
 * little-endian on all of mosquitto's platforms.
 */
export interface MosquittoDb {
  readonly sessions: readonly StoredSession[];
  readonly retained: readonly StoredMessage[];
}

export interface StoredMessage {
  readonly topic: Buffer;
  readonly payload: Buffer;
  /** The MQTT 5 property block, without its length. */
  readonly properties: Buffer;
  readonly qos: number;
  readonly retain: boolean;
  /** The expiry time in seconds of the wall clock, or 0 for never. */
  readonly expiresAt: number;
}

export interface StoredSession {
  readonly clientId: string;
  readonly userName: string;
  /** The session expiry interval. 0xffffffff means never. */
  readonly expirySeconds: number;
  readonly subscriptions: StoredSubscription[];
  /** The messages to the client whose exchange is not finished, in order. */
  readonly queue: QueuedMessage[];
  /** The client's own QoS 2 messages that await its PUBREL. mosquitto has not delivered them to anybody yet. */
  readonly unreleased: { readonly packetId: number; readonly message: StoredMessage }[];
}

export interface QueuedMessage {
  readonly message: StoredMessage;
  readonly packetId: number;
  readonly qos: number;
  readonly retain: boolean;
  /** The subscription identifier, or 0 if there is none. */
  readonly subscriptionId: number;
  /** A `received` message has had its PUBREC, so only its PUBREL is pending. */
  readonly state: 'waiting' | 'sent' | 'received';
}

export interface StoredSubscription {
  readonly filter: string;
  /** The subscription options as in SUBSCRIBE, without Retain Handling. */
  readonly options: number;
  readonly id: number;
}

const MAGIC = Buffer.from('\0\xb5\0mosquitto db', 'latin1');
const HEADER_BYTES = MAGIC.length + 8;
const CHUNK = { MESSAGE: 2, QUEUED: 3, RETAINED: 4, SUBSCRIPTION: 5, CLIENT: 6 } as const;
const FORMATS = [5, 6];
const TO_CLIENT = 1;
/** The values of `mosquitto_msg_state` that follow the first PUBLISH of a message to the client. */
const STATES: Readonly<Record<number, QueuedMessage['state']>> = {
  3: 'sent',
  5: 'sent',
  6: 'received',
  9: 'received',
};
const SUBSCRIPTION_IDENTIFIER = 0x0b;
const NO_LOCAL_AND_AS_PUBLISHED = 12;

export function isMosquittoDb(bytes: Buffer): boolean {
  return bytes.subarray(0, MAGIC.length).equals(MAGIC);
}

/** Parses a mosquitto.db. Throws SHOAL_STORAGE_CORRUPT, or SHOAL_STORAGE_VERSION for an unsupported format. */
export function readMosquittoDb(bytes: Buffer, file: string): MosquittoDb {
  if (!isMosquittoDb(bytes) || bytes.length < HEADER_BYTES)
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${file} is not a mosquitto database`, {
      remedy: 'Name the file that persistence_location and persistence_file in mosquitto.conf point to.',
    });
  const format = bytes.readUInt32BE(MAGIC.length + 4);
  if (!FORMATS.includes(format))
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `${file} has format ${format}; the supported formats are ${FORMATS.join(' and ')}`,
      {
        remedy: 'Start and stop a mosquitto 2.0 with it once, which writes format 6.',
      },
    );
  const parser = new ChunkParser(format);
  for (let at = HEADER_BYTES; at < bytes.length;) {
    const end = at + 8 <= bytes.length ? at + 8 + bytes.readUInt32BE(at + 4) : Number.POSITIVE_INFINITY;
    if (end > bytes.length) throw truncatedError(file);
    try {
      parser.take(bytes.readUInt32BE(at), new Fields(bytes.subarray(at + 8, end)));
    } catch (error) {
      if (error instanceof RangeError) throw truncatedError(file);
      throw error;
    }
    at = end;
  }
  return { sessions: [...parser.sessions.values()], retained: parser.retained };
}

function truncatedError(file: string): ShoalError {
  return new ShoalError('SHOAL_STORAGE_CORRUPT', `${file} is truncated`, {
    remedy: 'Stop mosquitto, which writes the file anew, and try again.',
  });
}

class ChunkParser {
  readonly sessions = new Map<string, StoredSession>();
  readonly retained: StoredMessage[] = [];
  private readonly messages = new Map<bigint, StoredMessage>();
  private readonly format: number;

  constructor(format: number) {
    this.format = format;
  }

  take(kind: number, body: Fields): void {
    if (kind === CHUNK.MESSAGE) this.takeMessage(body);
    else if (kind === CHUNK.CLIENT) this.takeClient(body);
    else if (kind === CHUNK.QUEUED) this.takeQueued(body);
    else if (kind === CHUNK.SUBSCRIPTION) this.takeSubscription(body);
    else if (kind === CHUNK.RETAINED) {
      const message = this.messages.get(body.u64());
      if (message !== undefined) this.retained.push(message);
    }
  }

  private takeMessage(body: Fields): void {
    const id = body.u64();
    const expiresAt = Number(body.u64());
    const payloadBytes = body.u32();
    body.u16();
    const sourceBytes = body.u16() + body.u16();
    const topicBytes = body.u16();
    body.u16();
    const qos = body.u8();
    const retain = body.u8() !== 0;
    body.raw(sourceBytes);
    const topic = body.raw(topicBytes);
    const payload = body.raw(payloadBytes);
    this.messages.set(id, { topic, payload, properties: body.properties(), qos, retain, expiresAt });
  }

  private takeClient(body: Fields): void {
    body.u64();
    const expirySeconds = body.u32();
    body.u16();
    const idBytes = body.u16();
    let userBytes = 0;
    if (this.format > 5) {
      body.u16();
      userBytes = body.u16();
      body.raw(4); // padding to a multiple of 8 bytes
    }
    const clientId = body.raw(idBytes).toString();
    const written = body.raw(userBytes).toString();
    // After a client with a user name, mosquitto 2.0 writes stale memory as the name of a client that has none.
    const userName = written.includes('\0') ? '' : written;
    this.sessions.set(clientId, { ...this.session(clientId), userName, expirySeconds });
  }

  private takeQueued(body: Fields): void {
    const message = this.messages.get(body.u64());
    const packetId = body.u16();
    const idBytes = body.u16();
    const qos = body.u8();
    const stored = body.u8();
    const retainAndDup = body.u8();
    const direction = body.u8();
    const { queue, unreleased } = this.session(body.raw(idBytes).toString());
    if (message === undefined) return;
    if (direction !== TO_CLIENT) {
      if (qos === 2) unreleased.push({ packetId, message });
      return;
    }
    const properties = new Fields(body.properties());
    const subscriptionId =
      !properties.isRead && properties.u8() === SUBSCRIPTION_IDENTIFIER ? properties.varint() : 0;
    const state = STATES[stored] ?? ((retainAndDup & 15) === 0 ? 'waiting' : 'sent');
    queue.push({ message, packetId, qos, retain: retainAndDup >= 16, subscriptionId, state });
  }

  private takeSubscription(body: Fields): void {
    const id = body.u32();
    const idBytes = body.u16();
    const filterBytes = body.u16();
    const qos = body.u8();
    const options = (body.u8() & NO_LOCAL_AND_AS_PUBLISHED) | qos;
    body.raw(2);
    const { subscriptions } = this.session(body.raw(idBytes).toString());
    subscriptions.push({ filter: body.raw(filterBytes).toString(), options, id });
  }

  private session(clientId: string): StoredSession {
    const found = this.sessions.get(clientId);
    if (found !== undefined) return found;
    const made = {
      clientId,
      userName: '',
      expirySeconds: 0xffff_ffff,
      subscriptions: [],
      queue: [],
      unreleased: [],
    };
    this.sessions.set(clientId, made);
    return made;
  }
}

/** Reads the fields of a chunk in order. Throws a RangeError when it reads past the end. */
class Fields {
  private readonly bytes: Buffer;
  private at = 0;

  constructor(bytes: Buffer) {
    this.bytes = bytes;
  }

  raw(length: number): Buffer {
    if (this.at + length > this.bytes.length) throw new RangeError('read past the end');
    this.at += length;
    return this.bytes.subarray(this.at - length, this.at);
  }

  u8(): number {
    return this.raw(1)[0]!;
  }

  u16(): number {
    return this.raw(2).readUInt16BE(0);
  }

  u32(): number {
    return this.raw(4).readUInt32BE(0);
  }

  u64(): bigint {
    return this.raw(8).readBigUInt64LE(0);
  }

  /** Reads an MQTT variable byte integer. */
  varint(): number {
    let value = 0;
    for (let shift = 0, byte = 128; byte >= 128; shift += 7) value += ((byte = this.u8()) & 127) * 2 ** shift;
    return value;
  }

  /** Reads the optional property block, which starts with its length. */
  properties(): Buffer {
    return this.raw(this.isRead ? 0 : this.varint());
  }

  get isRead(): boolean {
    return this.at === this.bytes.length;
  }
}
