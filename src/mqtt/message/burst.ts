import { NO_BYTES } from '../../base/bytes.js';
import { viewOf } from '../../base/word-copy.js';
import { HostPublish } from '../../contract/remote.js';
import { sameWords } from '../../transport/receive-memory.js';
import { Publication } from './publication.js';
import type { Receivers } from './receivers.js';
import type { Subscription } from './subscription.js';

/**
 * A burst is a sequence of adjacent PUBLISH packets that differ only in payload and packet id, and have no RETAIN, DUP
 * or properties. A busy publisher's input consists mostly of bursts. The packets have the same receivers, so a burst is
 * one `Publication` with a `count`, which is routed once and passed on in one piece to a subscriber, a thread or a
 * node. {@link BurstParts} splits it for receivers that cannot take those bytes.
 *
 * Only messages that are dispatched at once form a burst, so its receivers are the ones that {@link allowsBursts} has
 * checked.
 */

/** The largest burst. It must fit into one SHARD_PACKETS. A ring or a link may be filled this far beyond its limit. */
export const BURST_BYTES_MAX = 16 * 1024; // @tiny 128 1024
const PLAIN_PUBLISH = 0x30;

/**
 * Returns whether a topic's receivers can take bursts. A shared group chooses a member for each message, so it takes a
 * burst apart. It must be the only receiver, at QoS 0, and no offer may keep a message.
 */
export function allowsBursts(
  { shards, hosts, groups, unknownStores }: Receivers,
  subscribers: readonly Subscription[],
  qos: number,
): boolean {
  if (qos === 2 || (qos === 1 && unknownStores.length > 0)) return false;
  if (groups.length > 0) {
    const receivers = groups.length + subscribers.length + shards.length + hosts.length;
    return qos === 0 && receivers === 1 && !groups[0]!.isOnOtherShard;
  }
  return true;
}

/** Returns whether a message can begin a burst: it has no RETAIN, DUP or properties, and can be passed on unchanged. */
export function isPlain({
  buffer,
  passStart,
  passEnd,
  qos,
  propertiesStart,
  propertiesEnd,
}: Publication): boolean {
  return (
    passEnd > 0 && propertiesStart === propertiesEnd && buffer[passStart] === (PLAIN_PUBLISH | (qos << 1))
  );
}

let viewed = NO_BYTES;
let words = viewOf(viewed);

/**
 * Extends a single packet into a burst with the packets that follow it, up to offset `limit` and `countMax` packets in
 * all. Any other packet, malformed or not, ends the burst and is left to the decoder.
 */
export function extendBurst(burst: Publication, limit: number, countMax: number): void {
  if (!isPlain(burst)) return;
  const { buffer, passStart, passIsV5, qos } = burst;
  if (viewed !== buffer) words = viewOf((viewed = buffer));
  const last = Math.min(limit, passStart + BURST_BYTES_MAX);
  const nameBytes = 2 + burst.topicBytes.length;
  const headBytes = nameBytes + (qos > 0 ? 2 : 0) + (passIsV5 ? 1 : 0);
  const nameAt = burst.payloadStart - headBytes;
  // `sameWords` needs at least four bytes.
  if (nameBytes < 4) return;
  const packetIds = qos === 0 ? null : (burst.laterPacketIds ??= []);
  let at = burst.passEnd;
  let count = 1;
  let heads = 0;
  for (; count < countMax && at + 3 < last && buffer[at] === buffer[passStart]; count++) {
    let body = at + 2;
    let length = buffer[at + 1]!;
    if (length >= 0x80) {
      const high = buffer[body++]!;
      if (high === 0 || high >= 0x80) break;
      length = (length & 0x7f) | (high << 7);
    }
    if (length < headBytes || body + length > last || !sameWords(words, nameAt, body, nameBytes)) break;
    if (packetIds !== null) {
      const packetId = words.getUint16(body + nameBytes);
      if (packetId === 0) break;
      packetIds[count - 1] = packetId;
    }
    if (passIsV5 && buffer[body + headBytes - 1] !== 0) break;
    heads += body + headBytes - at;
    at = body + length;
  }
  burst.count = count;
  burst.innerHeadBytes = heads;
  burst.passEnd = burst.payloadEnd = at;
}

/** Returns the message at `index` of a burst, or the only message. */
export function partOf(burst: Publication, index: number): Publication {
  if (burst.count === 1) return burst;
  const parts = new BurstParts();
  let part = parts.first(burst);
  for (let at = 0; at < index; at++) part = parts.next();
  return part!;
}

/** Iterates over the messages of a burst, reusing one `Publication` for all of them. */
export class BurstParts {
  private readonly part = new Publication();
  private readonly packet = new HostPublish();
  private at = 0;
  private end = 0;

  first(burst: Publication): Publication | null {
    const { part } = this;
    part.topic = burst.topic;
    part.topicBytes = burst.topicBytes;
    part.buffer = burst.buffer;
    part.qos = burst.qos;
    part.publishedAtMs = burst.publishedAtMs;
    part.passIsV5 = this.packet.isV5 = burst.passIsV5;
    this.at = burst.passStart;
    this.end = burst.passEnd;
    return this.next();
  }

  next(): Publication | null {
    const { part, packet, at, end } = this;
    if (at === end) return null;
    const { buffer } = part;
    part.reset();
    part.passStart = at;
    part.passEnd = part.payloadEnd = this.at = packet.readPacket(buffer, at, end);
    part.payloadStart = packet.payloadStart;
    part.passIdAt = part.qos === 0 ? 0 : packet.topicEnd;
    part.packetId = part.qos === 0 ? 0 : (buffer[packet.topicEnd]! << 8) | buffer[packet.topicEnd + 1]!;
    return part;
  }
}
