import { ShoalError } from '../../base/errors.js';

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
  /** The expiry time in seconds of the wall clock, or 0 for never. */
  readonly expiresAt: number;
}

export interface StoredSession {
  readonly clientId: string;
  readonly userName: string;
  /** The session expiry interval. 0xffffffff means never. */
  readonly expirySeconds: number;
  readonly subscriptions: StoredSubscription[];
  /** The messages that the client has not acknowledged, in order. */
  readonly queue: { readonly message: StoredMessage; readonly qos: number; readonly retain: boolean }[];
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
/** The direction of messages to the client. The other direction holds its QoS 2 messages that await PUBREL. */
const OUTWARD = 1;
/** The states after PUBREC: the client has the message and is owed only a PUBREL. */
const RECEIVED: readonly number[] = [6, 9];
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
  for (let at = HEADER_BYTES; at < bytes.length; ) {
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
    body.u8();
    body.raw(sourceBytes);
    const topic = body.raw(topicBytes);
    const payload = body.raw(payloadBytes);
    this.messages.set(id, { topic, payload, properties: body.properties(), qos, expiresAt });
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
    const { subscriptions, queue } = this.session(clientId);
    this.sessions.set(clientId, { clientId, userName, expirySeconds, subscriptions, queue });
  }

  private takeQueued(body: Fields): void {
    const message = this.messages.get(body.u64());
    body.u16();
    const idBytes = body.u16();
    const qos = body.u8();
    const state = body.u8();
    const retain = body.u8() >= 16;
    const direction = body.u8();
    const { queue } = this.session(body.raw(idBytes).toString());
    if (message !== undefined && direction === OUTWARD && !RECEIVED.includes(state) && qos > 0)
      queue.push({ message, qos, retain });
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
    const made = { clientId, userName: '', expirySeconds: 0xffff_ffff, subscriptions: [], queue: [] };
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

  /** Reads the optional property block, which starts with its length as an MQTT variable byte integer. */
  properties(): Buffer {
    if (this.at === this.bytes.length) return Buffer.alloc(0);
    let length = 0;
    for (let shift = 0, byte = 128; byte >= 128; shift += 7) length |= ((byte = this.u8()) & 127) << shift;
    return this.raw(length);
  }
}
