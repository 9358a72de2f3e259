import { ByteWriter } from '../../base/bytes.js';
import {
  KIND_CLIENT,
  ordered53,
  prefixEnd,
  rawText,
  readOrdered53,
  SERVICE,
  tenantKey,
} from '../../kv/keys.js';
import type { Boundary } from '../../kv/kv.js';

/**
 * Entries, all behind `s tenant 0 z client-id 0`, so that a range can end between any two clients:
 *   s                        → Session (session.ts)
 *   d instance f filter      → u8 options, u32 subscription id
 *   d instance q seq         → u8 QoS, u8 flags, u8 s, s × u32 subscription ids, Message: waiting or in flight
 *   d instance o seq         → nothing: PUBREC came, PUBREL is owed
 *   d instance r packet id   → nothing: QoS 2 publish received, PUBREL not yet; or a DeliveredSet (delivered-set.ts): only these have it so far
 *   w instance               → text client id, Message: the will
 *   l instance               → the same, of a will that is being published
 *   v due instance           → client id: when the will is due
 *   x due instance           → client id: when the session expires
 *   g 0 instance             → nothing: entries under `d instance` still to be deleted
 *
 * What began below SPLIT_VERSION lies by instance until it is moved (rekey.ts): the same behind `s tenant 0`, with the client
 * id behind the `s` of the record. `n instance` was an index there, of which entries may be left.
 */
export const KIND = {
  DATA: 0x64,
  GARBAGE: 0x67,
  LEFT_WILL: 0x6c,
  NAME: 0x6e,
  SESSION: 0x73,
  WILL: 0x77,
  WILL_DUE: 0x76,
  EXPIRY: 0x78,
  CLIENTS: KIND_CLIENT,
} as const;

/** Kinds of a session's own entries, under DATA and the instance. */
export const DATA = { FILTER: 0x66, OWED: 0x6f, QUEUED: 0x71, RECEIVED: 0x72 } as const;

/** Of an instance, a time or a sequence number in a key. */
export const NUMBER_BYTES = 7;
/** What the key of a `v`, `x` or `g` entry ends in: kind, time, instance. */
export const DUE_BYTES = 1 + 2 * NUMBER_BYTES;

export interface Client {
  readonly tenant: string;
  readonly clientId: string;
}

/** Where the entries of a session lie. */
export interface SessionAddress extends Client {
  readonly instance: number;
  readonly isByClient: boolean;
}

/** Makes the keys of inbox entries. Each call overwrites what the one before returned, but boundaries are copies. */
export class InboxKeys {
  private readonly service: number;
  private readonly writer = new ByteWriter(256);
  /** Messages of one session follow each other: it still has what their keys begin with. */
  private readonly last = {
    key: new ByteWriter(256),
    home: undefined as SessionAddress | undefined,
    bytes: 0,
  };

  constructor(service: number = SERVICE.SESSIONS) {
    this.service = service;
  }

  ofTenant(tenant: string): Boundary {
    return under(rawText(this.writer.reset().u8(this.service), tenant).u8(0));
  }

  /** For CLIENTS, and what lies by instance. */
  ofKind(tenant: string, kind: number): Boundary {
    return under(tenantKey(this.writer, this.service, tenant, kind));
  }

  /** The range that has this key has all of the client. */
  client(tenant: string, clientId: string): Uint8Array {
    return rawText(tenantKey(this.writer, this.service, tenant, KIND.CLIENTS), clientId).view();
  }

  private begin(
    { tenant, clientId, isByClient }: Omit<SessionAddress, 'instance'>,
    kind: number,
    writer = this.writer,
  ): ByteWriter {
    if (!isByClient) return tenantKey(writer, this.service, tenant, kind);
    return rawText(tenantKey(writer, this.service, tenant, KIND.CLIENTS), clientId)
      .u8(0)
      .u8(kind);
  }

  session(home: Omit<SessionAddress, 'instance'>): Uint8Array {
    const key = this.begin(home, KIND.SESSION);
    return (home.isByClient ? key : rawText(key, home.clientId)).view();
  }

  /** For WILL, LEFT_WILL. */
  ofInstance(home: SessionAddress, kind: number): Uint8Array {
    return ordered53(this.begin(home, kind), home.instance).view();
  }

  /** For WILL_DUE, EXPIRY, GARBAGE. */
  due(home: SessionAddress, kind: number, dueMs: number): Uint8Array {
    return ordered53(ordered53(this.begin(home, kind), dueMs), home.instance).view();
  }

  /** All entries that begin so belong to the session alone. */
  data(home: SessionAddress, writer = this.writer): ByteWriter {
    return ordered53(this.begin(home, KIND.DATA, writer), home.instance);
  }

  allData(home: SessionAddress): Boundary {
    return { start: this.data(home).copy(), end: this.writer.u8(0xff).copy() };
  }

  /** The same of the session that a key of {@link due} is about. */
  dataBeside(due: Uint8Array): Boundary {
    const key = this.writer
      .reset()
      .raw(due, 0, due.length - DUE_BYTES)
      .u8(KIND.DATA);
    return { start: key.raw(due, due.length - NUMBER_BYTES).copy(), end: key.u8(0xff).copy() };
  }

  /** For OWED, QUEUED. */
  seq(home: SessionAddress, kind: number, seq: number): Uint8Array {
    const { last } = this;
    if (home !== last.home) {
      last.bytes = this.data(home, last.key).length;
      last.home = home.isByClient ? home : undefined;
    }
    last.key.length = last.bytes;
    return ordered53(last.key.u8(kind), seq).view();
  }

  filter(home: SessionAddress, filter: string): Uint8Array {
    return rawText(this.data(home).u8(DATA.FILTER), filter).view();
  }

  received(home: SessionAddress, packetId: number): Uint8Array {
    return this.data(home)
      .u8(DATA.RECEIVED)
      .u8(packetId >>> 8)
      .u8(packetId & 255)
      .view();
  }
}

/** Of a key made by `InboxKeys.due`. */
export function dueMsOf(key: Uint8Array): number {
  return readOrdered53(key, key.length - 2 * NUMBER_BYTES);
}

function under(prefix: ByteWriter): Boundary {
  const start = prefix.copy();
  return { start, end: prefixEnd(start) };
}
