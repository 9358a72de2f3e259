import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP, type Op } from './contract.js';
import type { MemberList } from './member-list.js';

/** The frame version in which the format of these frames last changed. */
const INTEREST_VERSION = 4;

/**
 * Starts a frame between the match threads of different nodes. These frames announce the filters for which a node has
 * subscribers, and routes/interest.ts explains their meaning. After the usual `u8 op, u32 callId` (never replied to)
 * comes `u8 version`.
 *
 * | op | body after the version |
 * | --- | --- |
 * | INTEREST_HELLO | u8 isHolding, u32 n, n × u53 id of a host that the sender knows |
 * | INTEREST_SET | u53 seq, u32 part, u8 PLACE, Changes |
 * | INTEREST_CHANGE | u53 seq, Changes |
 * | INTEREST_SEEN | u53 seq, u32 part |
 * | INTEREST_BEAT, INTEREST_BEAT_ACK | f64 clock of the heartbeat's sender |
 *
 * Changes repeats (text tenant, u32 n, n × Want) until the end of the frame. A Want is text filter, u8 wants, and with
 * the bit GROUP also text group, u8 ordered, u32 weight, or with the bit WEIGHTED u32 weight. Wants of 0 withdraw the
 * filter. contract/range-sets.ts has the frames for the filters of stored sessions.
 *
 * The MemberList of an ordered group precedes its Want, in the form of another one: it has wants of 0, the list in place of
 * the group, and 2 in place of `ordered`. A node that knows no lists reads that as the withdrawal of a group that it lacks.
 */
export function beginInterest(writer: ByteWriter, op: Op): ByteWriter {
  return writer.reset().u8(op).u32(0).u8(INTEREST_VERSION);
}

/**
 * The kinds of interest that a node can have in a filter. A node may announce too much interest, but never too little.
 */
export const WANTS = {
  /**
   * The node has subscribers that get every QoS over the link: clean sessions, and stored sessions that subscribe at
   * QoS 0.
   */
  LIVE: 1,
  /** The node has live subscribers that must have QoS 1 and 2 messages queued before the publisher is acknowledged. */
  QUEUED: 2,
  /** Stored sessions subscribe, so QoS 1 and 2 messages must also go to the cluster's session ranges. A live route ignores it. */
  STORED: 4,
  /** Marks the interest of a shared group. The bit appears only in frames. */
  GROUP: 8,
  /** The node has connected stored sessions, which get QoS 0 messages over the link. */
  ONLINE: 16,
  /** Marks an ordinary filter with a weight above 1. The bit appears only in the frames of range sets. */
  WEIGHTED: 32,
} as const;

/** A filter and a node's interest in it. One object is reused for filter after filter. */
export class Want {
  filter = '';
  /** The interest as bits of {@link WANTS}, without GROUP and WEIGHTED. It is 0 when the interest is withdrawn. */
  wants = 0;
  /** The name of the shared group, or '' for ordinary subscriptions. */
  group = '';
  ordered = false;
  /**
   * The number of a shared group's live members on the node that have capacity for more messages. In a range set it is
   * the approximate number of subscribers or members, and 0 stands for 1.
   */
  weight = 0;
  list: MemberList = '';
}

/** The value of `ordered` that marks a MemberList. */
const LIST = 2;

function writeWant(writer: ByteWriter, want: Want): void {
  const { group, wants, weight } = want;
  writer.text(want.filter);
  if (group !== '')
    writer
      .u8(wants | WANTS.GROUP)
      .text(group)
      .u8(want.ordered ? 1 : 0)
      .u32(weight);
  else if (weight > 1) writer.u8(wants | WANTS.WEIGHTED).u32(weight);
  else writer.u8(wants);
}

/** Reads a Want, and returns false if it only has the MemberList of the next one. */
function readWant(reader: ByteReader, want: Want): boolean {
  want.filter = reader.text();
  const bits = reader.u8();
  want.wants = bits & ~(WANTS.GROUP | WANTS.WEIGHTED);
  const isGroup = (bits & WANTS.GROUP) !== 0;
  want.group = isGroup ? reader.text() : '';
  const ordered = isGroup ? reader.u8() : 0;
  want.ordered = ordered === 1;
  want.weight = isGroup || (bits & WANTS.WEIGHTED) !== 0 ? reader.u32() : 0;
  if (ordered === LIST) want.list = want.group;
  return ordered !== LIST;
}

/** Writes the Changes layout in the order of the calls, grouping consecutive wants of the same tenant. */
export class ChangesWriter {
  private readonly writer: ByteWriter;
  private tenant: string | null = null;
  private countAt = 0;
  private count = 0;

  constructor(writer: ByteWriter) {
    this.writer = writer;
  }

  begin(): void {
    this.tenant = null;
    this.count = 0;
  }

  add(tenant: string, want: Want): void {
    const { writer } = this;
    if (tenant !== this.tenant) {
      this.end();
      this.tenant = tenant;
      this.count = 0;
      writer.text(tenant);
      this.countAt = writer.length;
      writer.u32(0);
    }
    if (want.list !== '') {
      writer.text(want.filter).u8(WANTS.GROUP).text(want.list).u8(LIST).u32(0);
      this.count++;
    }
    writeWant(writer, want);
    this.count++;
  }

  /** Completes the last tenant's count. Call it before the frame is sent. */
  end(): void {
    if (this.count > 0) this.writer.bytes.writeUInt32LE(this.count, this.countAt);
  }
}

/** Reads Changes, calling `each` for every want; the object is valid during the call only. */
export function readChanges(reader: ByteReader, each: (tenant: string, want: Want) => void): void {
  while (reader.remaining > 0) {
    const tenant = reader.text();
    for (let n = reader.u32(); n > 0; n--) {
      if (!readWant(reader, WANT)) continue;
      each(tenant, WANT);
      WANT.list = '';
    }
  }
}

const WANT = new Want();

/** Bits that mark the first and the last part of an INTEREST_SET. */
export const PLACE = { FIRST: 1, LAST: 2 } as const;

export interface Hello {
  /**
   * True if the sender answers no match requests yet, because it is waiting for the interest sets of all other nodes.
   */
  readonly isHolding: boolean;
  /** The ids of the hosts that the sender knows. */
  readonly ids: readonly number[];
}

export function writeHello(writer: ByteWriter, { isHolding, ids }: Hello): void {
  beginInterest(writer, OP.INTEREST_HELLO)
    .u8(isHolding ? 1 : 0)
    .u32(ids.length);
  for (const id of ids) writer.u53(id);
}

export function readHello(reader: ByteReader): Hello {
  const isHolding = reader.u8() === 1;
  const ids: number[] = [];
  for (let n = reader.u32(); n > 0; n--) ids.push(reader.u53());
  return { isHolding, ids };
}
