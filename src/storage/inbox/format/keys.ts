import { ByteWriter } from '../../../common/base/bytes.js';
import { DELAYED_ADDRESS, type DelayedId } from '../../../common/contract/delayed.js';
import {
  KIND_CLIENT,
  kindAt,
  localKindOf,
  ordered53,
  prefixEnd,
  rawText,
  readOrdered53,
  SERVICE,
  tenantKey,
} from '../../kv/keys.js';
import type { Boundary } from '../../kv/kv.js';

/**
 * The kinds of stored entries. Every key starts with `s tenant 0 z client-id 0`, so a range can end between any two
 * clients. values.ts encodes the values for which the tables name no other file.
 *
 * | rest of the key | value | meaning |
 * | --- | --- | --- |
 * | s | SessionRecord (session.ts) | the session's record |
 * | d instance f filter | subscription options | a subscription |
 * | d instance q seq | Entry (contract/queue-entry.ts) | a queued or in-flight message |
 * | d instance m topic | Missed (contract/queue-repair.ts) | a message with RETAIN that the full queue has dropped |
 * | d instance o seq | empty | PUBREC has arrived, and PUBREL is pending |
 * | d instance r packet id | empty | a QoS 2 publish was received, and its PUBREL was not |
 * | d instance r packet id | Progress (progress.ts) | a partial mark: not all receivers have the QoS 2 message yet |
 * | w instance | StoredWill | the will |
 * | l instance | StoredWill | a will that has fired and is being published |
 * | v due instance | client id | the time at which the will fires |
 * | x due instance | client id | the time at which the session expires |
 * | g 0 instance | empty | entries under `d instance` remain to be deleted |
 * | g 0 instance | EndedMember | the same, and messages of shared groups among them to be returned |
 * | h number | Entry with its Message | a message that was returned to its shared group (group-messages.ts) |
 *
 * A tenant's delayed messages follow the prefix of `DELAYED_ADDRESS`, and so read as entries of an empty client id.
 *
 * | rest of the key | value | meaning |
 * | --- | --- | --- |
 * | t due id | DelayedMessage (contract/delayed.ts) | a delayed message |
 * | u | DelayedTotals | their totals |
 *
 * Sessions that were created below storage format 5 are keyed by instance until rekey.ts converts them. Their keys have
 * the same endings directly after `s tenant 0`, and the client id follows the `s` of the record. That layout also had
 * an index, `n instance`, of which entries may remain.
 */
export const KIND = {
  DATA: 0x64,
  GARBAGE: 0x67,
  RETURNED: 0x68,
  FIRED_WILL: 0x6c,
  NAME: 0x6e,
  SESSION: 0x73,
  DELAYED: 0x74,
  DELAYED_TOTALS: 0x75,
  WILL: 0x77,
  WILL_DUE: 0x76,
  EXPIRY: 0x78,
  CLIENTS: KIND_CLIENT,
} as const;
export type KeyKind = (typeof KIND)[keyof typeof KIND];

/** The kinds of entries that a session stores under `KIND.DATA` and its instance number. */
export const DATA = {
  FILTER: 0x66,
  MISSED: 0x6d,
  PENDING_PUBREL: 0x6f,
  QUEUED: 0x71,
  RECEIVED: 0x72,
} as const;
export type DataKind = (typeof DATA)[keyof typeof DATA];

/** The size of an instance number, a time or a sequence number in a key. */
export const NUMBER_BYTES = 7;
/** The size of the suffix of a `v`, `x` or `g` key, which consists of the kind, the time and the instance. */
export const DUE_BYTES = 1 + 2 * NUMBER_BYTES;

/**
 * A *receipt* is a session's `r` or `o` entry, which one number names: the packet id of an `r` entry, or this constant
 * plus the sequence number of an `o` entry.
 */
export const PENDING_PUBREL_FROM = 0x1_0000;

export interface Client {
  readonly tenant: string;
  readonly clientId: string;
}

/** Joins a tenant and a client id into a map key. Neither of them can contain U+0000. */
export function nameOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId}`;
}

/** Identifies one session of a client, as distinct from the client's earlier and later sessions. */
export interface SessionInstance extends Client {
  readonly instance: number;
}

/** The fields that determine the keys of a session's entries. */
export interface SessionAddress extends SessionInstance {
  readonly isByClient: boolean;
}

/**
 * Builds the keys of inbox entries. Each call overwrites the key that the previous call returned; boundaries are
 * copies.
 */
export class InboxKeys {
  private readonly service: number;
  private readonly writer = new ByteWriter(256);
  /** Caches the key prefix of the session used last, because a session's messages tend to come in sequence. */
  private readonly last = {
    key: new ByteWriter(256),
    address: undefined as SessionAddress | undefined,
    bytes: 0,
  };

  constructor(service: number = SERVICE.SESSIONS) {
    this.service = service;
  }

  ofTenant(tenant: string): Boundary {
    return under(rawText(this.writer.reset().u8(this.service), tenant).u8(0));
  }

  /** Returns the span of a tenant's keys of one kind: `KIND.CLIENTS`, or a kind in the old layout by instance. */
  ofKind(tenant: string, kind: KeyKind): Boundary {
    return under(tenantKey(this.writer, this.service, tenant, kind));
  }

  /** Returns the prefix of a client's keys. The range that contains the prefix holds all entries of the client. */
  client(tenant: string, clientId: string): Uint8Array {
    return rawText(tenantKey(this.writer, this.service, tenant, KIND.CLIENTS), clientId).view();
  }

  private begin(
    { tenant, clientId, isByClient }: Omit<SessionAddress, 'instance'>,
    kind: KeyKind,
    writer = this.writer,
  ): ByteWriter {
    if (!isByClient) return tenantKey(writer, this.service, tenant, kind);
    return rawText(tenantKey(writer, this.service, tenant, KIND.CLIENTS), clientId)
      .u8(0)
      .u8(kind);
  }

  session(address: Omit<SessionAddress, 'instance'>): Uint8Array {
    const key = this.begin(address, KIND.SESSION);
    return (address.isByClient ? key : rawText(key, address.clientId)).view();
  }

  /** Returns the key of a session's WILL or FIRED_WILL entry. */
  ofInstance(address: SessionAddress, kind: KeyKind): Uint8Array {
    return ordered53(this.begin(address, kind), address.instance).view();
  }

  /** Returns the key of a session's WILL_DUE, EXPIRY or GARBAGE entry. */
  due(address: SessionAddress, kind: KeyKind, dueMs: number): Uint8Array {
    return ordered53(ordered53(this.begin(address, kind), dueMs), address.instance).view();
  }

  returned(client: Client, number: number): Uint8Array {
    return ordered53(this.beginReturned(client), number).view();
  }

  allReturned(client: Client): Boundary {
    return under(this.beginReturned(client));
  }

  private beginReturned({ tenant, clientId }: Client): ByteWriter {
    return this.begin({ tenant, clientId, isByClient: true }, KIND.RETURNED);
  }

  delayed(tenant: string, { dueMs, deduplicationId }: DelayedId): Uint8Array {
    return ordered53(ordered53(this.beginDelayed(tenant, KIND.DELAYED), dueMs), deduplicationId).view();
  }

  allDelayed(tenant: string): Boundary {
    return under(this.beginDelayed(tenant, KIND.DELAYED));
  }

  delayedTotals(tenant: string): Uint8Array {
    return this.beginDelayed(tenant, KIND.DELAYED_TOTALS).view();
  }

  private beginDelayed(tenant: string, kind: KeyKind): ByteWriter {
    return rawText(tenantKey(this.writer, this.service, tenant, KIND.CLIENTS), DELAYED_ADDRESS).u8(kind);
  }

  /** Writes the prefix of a session's data keys, which no other session shares. */
  data(address: SessionAddress, writer = this.writer): ByteWriter {
    return ordered53(this.begin(address, KIND.DATA, writer), address.instance);
  }

  allData(address: SessionAddress): Boundary {
    return { start: this.data(address).copy(), end: this.writer.u8(0xff).copy() };
  }

  /** Returns the span of the data keys of the session to which a key from {@link due} belongs. */
  dataBeside(due: Uint8Array): Boundary {
    const key = this.writer
      .reset()
      .raw(due, 0, due.length - DUE_BYTES)
      .u8(KIND.DATA);
    return { start: key.raw(due, due.length - NUMBER_BYTES).copy(), end: key.u8(0xff).copy() };
  }

  /** Returns the key of a session's PENDING_PUBREL or QUEUED entry. */
  seq(address: SessionAddress, kind: DataKind, seq: number): Uint8Array {
    const { last } = this;
    if (address !== last.address) {
      last.bytes = this.data(address, last.key).length;
      last.address = address.isByClient ? address : undefined;
    }
    last.key.length = last.bytes;
    return ordered53(last.key.u8(kind), seq).view();
  }

  filter(address: SessionAddress, filter: string): Uint8Array {
    return rawText(this.data(address).u8(DATA.FILTER), filter).view();
  }

  missed(address: SessionAddress, topic: string): Uint8Array {
    return rawText(this.data(address).u8(DATA.MISSED), topic).view();
  }

  received(address: SessionAddress, packetId: number): Uint8Array {
    return this.data(address)
      .u8(DATA.RECEIVED)
      .u8(packetId >>> 8)
      .u8(packetId & 255)
      .view();
  }

  receipt(address: SessionAddress, receipt: number): Uint8Array {
    return receipt < PENDING_PUBREL_FROM
      ? this.received(address, receipt)
      : this.seq(address, DATA.PENDING_PUBREL, receipt - PENDING_PUBREL_FROM);
  }
}

/** The kind of a range's own keys that pin bodies (body-pins.ts). */
export const KIND_PIN = 0x62;

/** Returns true if the value of a key, which may belong to any service, is an entry that can refer to a body. */
export function holdsEntry(key: Uint8Array): boolean {
  if (key[0] !== SERVICE.SESSIONS) return localKindOf(key, SERVICE.SESSIONS) === KIND_PIN;
  let at = kindAt(key);
  if (key[at] === KIND.CLIENTS) at = key.indexOf(0, at) + 1;
  return key[at] === KIND.DATA && key[at + 1 + NUMBER_BYTES] === DATA.QUEUED;
}

/** Returns the deadline in a key that `InboxKeys.due` or `InboxKeys.delayed` built. */
export function dueMsOf(key: Uint8Array): number {
  return readOrdered53(key, key.length - 2 * NUMBER_BYTES);
}

/** Returns the instance in a key that `InboxKeys.due` built. */
export function instanceOf(key: Uint8Array): number {
  return readOrdered53(key, key.length - NUMBER_BYTES);
}

/** Returns the packet id in a key that `InboxKeys.received` built. */
export function packetIdOf(key: Uint8Array): number {
  return (key[key.length - 2]! << 8) | key[key.length - 1]!;
}

function under(prefix: ByteWriter): Boundary {
  const start = prefix.copy();
  return { start, end: prefixEnd(start) };
}
