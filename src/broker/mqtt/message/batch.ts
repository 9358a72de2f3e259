import { NO_BYTES } from '../../../common/base/bytes.js';
import { viewOf } from '../../../common/base/word-copy.js';
import { MessageHead } from '../../../common/contract/message.js';
import { PROPERTY } from '../../codec/properties.js';
import { EXPIRY_BYTES, hasPassableProperties, PublishView } from '../../codec/publish-view.js';
import { sameWords } from '../../transport/receive-memory.js';
import { Publication } from './publication.js';
import { copyOfName, type Topic } from './topic.js';

/**
 * A batch is a sequence of adjacent PUBLISH packets that have the same receivers, the same QoS, the same
 * RETAIN flag and the same expiry interval. Their topics, other properties and payloads may differ, but none has DUP. With
 * RETAIN, either all or none are deletions, which a full disk must not refuse. A busy publisher's input consists mostly of batches.
 *
 * No packet of a batch has a topic alias, and an expiry is the first property, so that the forwarded properties are one range.
 * Other packets are rewritten into that form (rewritten-batch.ts).
 *
 * A batch is one `Publication` with a `count`, whose other fields describe the first packet. It is routed once, and passed
 * on in one piece to a subscriber, a thread, a node or a store. {@link BatchParts} splits it for the receivers that cannot
 * take those bytes, and {@link Slices} for the members of a shared group.
 *
 * A batch is dispatched at once, so its receivers are the ones that were checked when it was formed (session/batching.ts).
 */

/** The largest batch. It must fit into one SHARD_PACKETS. A ring or a link may be filled this far beyond its limit. */
export const BATCH_BYTES_MAX = 16 * 1024; // @tiny 128 1024
/** After a topic with other receivers has followed a batch's first one, so many packets of its source compare no topics. */
export const UNMIXED_PACKETS = 16; // @tiny 0 1
const PLAIN_PUBLISH = 0x30;

/** Decides which packets may join a batch, apart from those that have its first topic and no properties. */
export interface BatchRule {
  /** Returns whether the unchecked name at [start, end) is a topic that may join. */
  takesTopic(bytes: Buffer, start: number, end: number): boolean;
  /** Is asked last about a packet of QoS 2, which joins if the answer is true. A client's resent packet must not. */
  takesPacketId?(packetId: number): boolean;
}

/** Returns whether a message has neither RETAIN nor DUP, and can be passed on unchanged. */
export function isPlain({ buffer, passStart, passEnd, qos }: Publication): boolean {
  return passEnd > 0 && buffer[passStart] === (PLAIN_PUBLISH | (qos << 1));
}

let viewed = NO_BYTES;
let words = viewOf(viewed);
const VIEW = new PublishView();

/**
 * Extends a single packet into a batch with the packets that follow it, up to offset `limit` and `countMax` packets in
 * all. Any other packet, malformed or not, ends the batch and is left to the decoder. Without a rule, all packets have one
 * topic, and neither properties nor RETAIN.
 */
export function extendBatch(
  batch: Publication,
  limit: number,
  countMax: number,
  rule: BatchRule | null,
): void {
  const { buffer, passStart, passIsV5, qos, expirySeconds } = batch;
  const isRetained =
    rule !== null && batch.passEnd > 0 && buffer[passStart] === (PLAIN_PUBLISH | (qos << 1) | 1);
  if (!(isRetained || isPlain(batch)) || (rule === null && batch.propertiesStart < batch.propertiesEnd))
    return;
  if (viewed !== buffer) words = viewOf((viewed = buffer));
  const last = Math.min(limit, passStart + BATCH_BYTES_MAX);
  const nameAt = passStart + (buffer[passStart + 1]! < 0x80 ? 2 : 3);
  const nameBytes = 2 + batch.topicBytes.length;
  // `sameWords` needs at least four bytes.
  if (nameBytes < 4) return;
  const packetIds = qos === 0 ? null : (batch.laterPacketIds ??= []);
  const fieldBytes = (qos > 0 ? 2 : 0) + (passIsV5 ? 1 : 0);
  const isEmpty = batch.payloadBytes === 0;
  let at = batch.passEnd;
  let count = 1;
  let heads = 0;
  for (; count < countMax && at + 4 < last && buffer[at] === buffer[passStart]; count++) {
    let body = at + 2;
    let length = buffer[at + 1]!;
    if (length >= 0x80) {
      const high = buffer[body++]!;
      if (high === 0 || high >= 0x80) break;
      length = (length & 0x7f) | (high << 7);
    }
    const end = body + length;
    const topicEnd = body + 2 + words.getUint16(body);
    let payloadStart = topicEnd + fieldBytes;
    if (payloadStart > end || end > last) break;
    if (packetIds !== null && (packetIds[count - 1] = words.getUint16(topicEnd)) === 0) break;
    if (passIsV5 && (buffer[payloadStart - 1] !== 0 || expirySeconds >= 0)) {
      payloadStart = rule !== null ? behindPlainProperties(buffer, at, body, end, expirySeconds) : 0;
      if (payloadStart === 0) break;
    }
    if (isRetained && (payloadStart === end) !== isEmpty) break;
    if (topicEnd - body !== nameBytes || !sameWords(words, nameAt, body, nameBytes)) {
      if (rule === null || !rule.takesTopic(buffer, body + 2, topicEnd)) break;
      batch.isMixed = true;
    }
    if (qos === 2 && rule?.takesPacketId?.(packetIds![count - 1]!) === false) break;
    heads += payloadStart - at;
    at = end;
  }
  batch.count = count;
  batch.isMixed &&= count > 1;
  batch.innerHeadBytes = heads;
  batch.passEnd = batch.payloadEnd = at;
}

/** Returns the offset of a packet's payload, or 0 unless its properties are valid, have this expiry, and can be passed on. */
function behindPlainProperties(
  buffer: Buffer,
  start: number,
  body: number,
  end: number,
  expirySeconds: number,
): number {
  const isValid = VIEW.read(5, buffer, start, body, end) === null;
  const isKept =
    isValid &&
    hasPassableProperties(VIEW) &&
    VIEW.messageExpirySeconds === expirySeconds &&
    VIEW.hasDeclaredFormat;
  VIEW.release();
  return isKept ? VIEW.payloadStart : 0;
}

/** Sets the offsets in `into` to those of the valid packet at `start`, and returns the packet's end. `into.qos` must be set. */
export function locatePacket(bytes: Buffer, start: number, isV5: boolean, into: MessageHead): number {
  let at = start + 1;
  let length = bytes[at]! & 0x7f;
  for (let shift = 7; bytes[at++]! >= 0x80; shift += 7) length |= (bytes[at]! & 0x7f) << shift;
  const end = at + length;
  into.topicStart = at + 2;
  at = into.topicEnd = at + 2 + ((bytes[at]! << 8) | bytes[at + 1]!);
  if (into.qos > 0) at += 2;
  length = 0;
  if (isV5) {
    length = bytes[at]! & 0x7f;
    for (let shift = 7; bytes[at++]! >= 0x80; shift += 7) length |= (bytes[at]! & 0x7f) << shift;
  }
  const expires = length > 0 && bytes[at] === PROPERTY.messageExpiry;
  into.expirySeconds = expires ? bytes.readUInt32BE(at + 1) : -1;
  into.originStart = into.propertiesStart = expires ? at + EXPIRY_BYTES : at;
  into.payloadStart = into.propertiesEnd = at + length;
  return (into.payloadEnd = end);
}

const HEAD = new MessageHead();

/** Calls `visit` with the offsets of each packet of a batch. It allocates nothing for a packet. */
export function forEachPacket(batch: Publication, visit: (packet: MessageHead) => void): void {
  const { buffer, passEnd, passIsV5 } = batch;
  HEAD.qos = batch.qos;
  for (let at = batch.passStart; at < passEnd; visit(HEAD)) at = locatePacket(buffer, at, passIsV5, HEAD);
}

/** Fills `into` with the packet at `start` of a batch, apart from its topic. Returns the packet's offsets. */
export function fillWithPacket(into: Publication, batch: Publication, start: number): MessageHead {
  const { buffer, qos } = batch;
  HEAD.qos = qos;
  into.reset();
  into.buffer = into.properties = buffer;
  into.qos = qos;
  into.retain = batch.retain;
  into.publishedAtMs = batch.publishedAtMs;
  into.origin = batch.origin;
  into.retainedOrigin = batch.retainedOrigin;
  into.passIsV5 = batch.passIsV5;
  into.passStart = start;
  into.passEnd = into.payloadEnd = locatePacket(buffer, start, batch.passIsV5, HEAD);
  into.expirySeconds = HEAD.expirySeconds;
  into.passIdAt = qos === 0 ? 0 : HEAD.topicEnd;
  into.propertiesStart = HEAD.propertiesStart;
  into.propertiesEnd = into.payloadStart = HEAD.payloadStart;
  return HEAD;
}

function fillPart(part: Publication, batch: Publication, start: number): Publication {
  const { buffer, topic } = batch;
  const { topicStart, topicEnd } = fillWithPacket(part, batch, start);
  const isFirstTopic = !batch.isMixed || topic?.isNamed(buffer, topicStart, topicEnd) === true;
  part.topicBytes = isFirstTopic ? batch.topicBytes : copyOfName(buffer, topicStart, topicEnd, false);
  part.topic = isFirstTopic ? topic : (topic?.withName(part.topicBytes) ?? null);
  part.isInOutput = batch.isInOutput;
  // A receiver of the packet would change its RETAIN flag, which the batch's other receivers still need.
  if (batch.retain) part.passEnd = 0;
  return part;
}

/** Returns the `count` messages from offset `start` of a batch, as a batch or a message of their own. */
function sliceOf(batch: Publication, start: number, count: number): Publication {
  const slice = fillPart(new Publication(), batch, start);
  for (; slice.count < count; slice.count++) {
    const at = slice.payloadEnd;
    slice.passEnd = slice.payloadEnd = locatePacket(batch.buffer, at, batch.passIsV5, HEAD);
    slice.innerHeadBytes += HEAD.payloadStart - at;
  }
  slice.isMixed = batch.isMixed && count > 1;
  // Only the batch is acknowledged. Its id shows that a client can be told of the slice's failure.
  slice.packetId = batch.packetId;
  return slice;
}

/** Returns the message at `index` of a batch, or the only message. */
export function partOf(batch: Publication, index: number): Publication {
  if (batch.count === 1) return batch;
  return sliceOf(batch, index === 0 ? batch.passStart : sliceOf(batch, batch.passStart, index).payloadEnd, 1);
}

/** Returns the last message of a batch that has this topic, or the only message if it has. */
export function lastPartOn(batch: Publication, topic: Topic): Publication | undefined {
  if (batch.count === 1) return batch.topic!.name === topic.name ? batch : undefined;
  let [index, last] = [0, -1];
  forEachPacket(batch, ({ topicStart, topicEnd }) => {
    if (topic.isNamed(batch.buffer, topicStart, topicEnd)) last = index;
    index++;
  });
  return last < 0 ? undefined : partOf(batch, last);
}

/** Cuts a batch into slices, in order. The batch waits for each slice, and takes over its failures. */
export class Slices {
  /** The number of messages that have been cut off. */
  index = 0;
  private start: number;
  private readonly batch: Publication;

  constructor(batch: Publication) {
    this.batch = batch;
    this.start = batch.passStart;
  }

  get left(): number {
    return this.batch.count - this.index;
  }

  /** Cuts off at most `countMax` messages, and passes them to `dispatch` if there is one. */
  next(countMax: number, dispatch?: (slice: Publication) => void): void {
    const { batch, index } = this;
    const slice = sliceOf(batch, this.start, Math.min(countMax, this.left));
    slice.isRemote = batch.isRemote;
    if (batch.group !== null) slice.addressTo(batch.group);
    this.start = slice.payloadEnd;
    this.index += slice.count;
    dispatch?.(slice);
    batch.awaitSlice(slice, index);
  }

  /** Like `next`, but passes the batch itself if the slice would have all its messages. */
  nextOrWhole(countMax: number, dispatch: (slice: Publication) => void): void {
    if (this.index > 0 || countMax < this.left) return this.next(countMax, dispatch);
    this.index = this.batch.count;
    dispatch(this.batch);
  }

  /** Passes the remaining messages to `dispatch` one by one. */
  singly(dispatch: (message: Publication) => void): void {
    while (this.left > 0) this.next(1, dispatch);
  }
}

/** Fills `into` with a whole batch, apart from its topic. Returns the offsets of its first packet. */
export function fillWithBatch(into: Publication, batch: Publication): MessageHead {
  const first = fillWithPacket(into, batch, batch.passStart);
  into.count = batch.count;
  into.isMixed = batch.isMixed;
  into.innerHeadBytes = batch.innerHeadBytes;
  into.passEnd = into.payloadEnd = batch.passEnd;
  return first;
}

/** Iterates over the messages of a batch, reusing one `Publication` for all of them. A single message yields itself. */
export class BatchParts {
  private readonly part = new Publication();
  private batch: Publication | null = null;
  private at = 0;

  first(batch: Publication): Publication | null {
    this.batch = batch.count === 1 ? null : batch;
    this.at = batch.passStart;
    return batch.count === 1 ? batch : this.next();
  }

  next(): Publication | null {
    const { part, batch, at } = this;
    if (batch === null || at === batch.passEnd) return (this.batch = null);
    this.at = fillPart(part, batch, at).payloadEnd;
    part.packetId = part.qos === 0 ? 0 : part.buffer.readUInt16BE(part.passIdAt);
    return part;
  }
}
