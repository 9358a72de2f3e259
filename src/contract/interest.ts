import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP } from './contract.js';
import { FRAME_VERSION } from './hosts.js';

/**
 * Frames between the match threads of different nodes: which filters a node has subscribers for. What they mean stands
 * in routes/interest.ts. Each begins as all frames do (`u8 op, u32 callId`, no reply by that number), then
 * `u8 level`: the version in which the rest is written, the lowest of those who get it.
 *
 * | op | body behind the level |
 * | --- | --- |
 * | INTEREST_HELLO | u8 isHolding, u32 n, n × u53 id of a host that the sender knows |
 * | INTEREST_SET | u53 seq, u32 part, u8 PLACE, Changes |
 * | INTEREST_CHANGE | u53 seq, Changes |
 * | INTEREST_SEEN | u53 seq, u32 part |
 * | INTEREST_BEAT, INTEREST_BEATEN | f64 the asker's clock |
 *
 * Changes: until the end of the frame, (text tenant, u32 n, n × Want).
 * Want: text filter, u8 wants; with the bit GROUP: text group, u8 ordered, u32 weight. Wants 0: taken back.
 */
export function beginInterest(writer: ByteWriter, op: number, level = FRAME_VERSION): ByteWriter {
  return writer.reset().u8(op).u32(0).u8(level);
}

/** What a node wants of the topics that a filter matches. Too much may be said, never too little. */
export const WANTS = {
  /** Subscribers that get every QoS over the link: clean sessions, and stored ones that subscribe at QoS 0. */
  LIVE: 1,
  /** Live ones that are to have QoS 1 and 2 queued before the publisher is answered. */
  QUEUED: 2,
  /** Stored sessions, of whatever node: QoS 1 and 2 go into the cluster's range as well. */
  STORED: 4,
  /** In frames only: of a shared group. */
  GROUP: 8,
  /** Stored sessions that are connected there: they get QoS 0 messages over the link. */
  ONLINE: 16,
} as const;

/** A filter, and what a node wants of it. One object is filled anew for each. */
export class Want {
  filter = '';
  /** Bits of {@link WANTS} but GROUP; 0 when nothing is wanted any more. */
  wants = 0;
  /** '' for ordinary subscriptions. */
  group = '';
  ordered = false;
  /** Of a group: how many live members there have room. */
  weight = 0;
}

export function writeWant(writer: ByteWriter, want: Want): void {
  const { group, wants } = want;
  writer.text(want.filter).u8(group === '' ? wants : wants | WANTS.GROUP);
  if (group !== '')
    writer
      .text(group)
      .u8(want.ordered ? 1 : 0)
      .u32(want.weight);
}

export function readWant(reader: ByteReader, want: Want): Want {
  want.filter = reader.text();
  const bits = reader.u8();
  want.wants = bits & ~WANTS.GROUP;
  const isGroup = (bits & WANTS.GROUP) !== 0;
  want.group = isGroup ? reader.text() : '';
  want.ordered = isGroup && reader.u8() === 1;
  want.weight = isGroup ? reader.u32() : 0;
  return want;
}

/** Writes Changes: wants of one tenant after the other, in the order in which they are added. */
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
    writeWant(writer, want);
    this.count++;
  }

  /** To be called before the frame is sent. */
  end(): void {
    if (this.count > 0) this.writer.bytes.writeUInt32LE(this.count, this.countAt);
  }
}

/** Reads Changes, calling `each` for every want; the object is valid during the call only. */
export function readChanges(reader: ByteReader, each: (tenant: string, want: Want) => void): void {
  while (reader.remaining > 0) {
    const tenant = reader.text();
    for (let n = reader.u32(); n > 0; n--) each(tenant, readWant(reader, WANT));
  }
}

const WANT = new Want();

/** Where a part of a set stands in it; bits. */
export const PLACE = { FIRST: 1, LAST: 2 } as const;

export interface Hello {
  /** The sender answers nobody's question for receivers yet: it begins when it has the sets of all. */
  readonly isHolding: boolean;
  /** Of the hosts that the sender knows. */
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
