/**
 * Forms a batch from packets that cannot be passed on as they are, because they have a topic alias, or an expiry that is not
 * their first property. The batch consists of new packets that have neither, so no receiver has to know about this.
 */
import { NO_BYTES } from '../../../common/base/bytes.js';
import { OutgoingPublish, publishLength, writePublish } from '../../codec/publish-encoder.js';
import { PublishView } from '../../codec/publish-view.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import { BATCH_BYTES_MAX, type BatchRule, fillWithPacket } from './batch.js';
import type { Publication } from './publication.js';
import type { Topic } from './topic.js';

/** This bounds the memory into which a read of short packets with aliases may grow. */
const ALIASED_BYTES_MAX = 256; // @tiny 8 32

export interface RewritingRule extends BatchRule {
  topicOfAlias(alias: number): Topic | undefined;
}

const VIEW = new PublishView();
const OUTGOING = new OutgoingPublish();
const PACKETS = Buffer.allocUnsafeSlow(BATCH_BYTES_MAX);
OUTGOING.version = 5;

/**
 * Like `extendBatch`, for the single message of MQTT 5 that `first` describes. The new packets lie in `memory`. Returns the
 * end of the last received packet that has joined.
 */
export function rewriteBatch(
  batch: Publication,
  first: PublishView,
  countMax: number,
  rule: RewritingRule,
  memory: ReceiveMemory,
): number {
  const { buffer, packetStart, batchLimit } = first;
  const topic = batch.topic!;
  let at = first.packetEnd;
  if (first.dup === 1 || buffer[at] !== buffer[packetStart] || !describe(first, rule)) return at;
  let used = append(0);
  let [count, payloadBytes] = [1, batch.payloadBytes];
  for (; used > 0 && count < countMax && at + 4 < batchLimit && buffer[at] === buffer[packetStart]; count++) {
    const isLong = buffer[at + 1]! >= 0x80;
    if (isLong && (buffer[at + 2] === 0 || buffer[at + 2]! >= 0x80)) break;
    const body = at + (isLong ? 3 : 2);
    const end = body + (isLong ? (buffer[at + 1]! & 0x7f) | (buffer[at + 2]! << 7) : buffer[at + 1]!);
    if (end > batchLimit || VIEW.read(5, buffer, at, body, end) !== null) break;
    if (VIEW.messageExpirySeconds !== batch.expirySeconds || !VIEW.hasDeclaredFormat) break;
    if (batch.retain && (VIEW.payloadStart === end) !== (payloadBytes === 0)) break;
    const next = describe(VIEW, rule) ? append(used) : 0;
    if (next === 0) break;
    const { topicStart, topicEnd } = OUTGOING;
    const name = OUTGOING.topic as Buffer;
    if (name !== topic.topicBytes && !topic.isNamed(name, topicStart, topicEnd)) {
      if (!rule.takesTopic(name, topicStart, topicEnd)) break;
      batch.isMixed = true;
    }
    if (batch.qos === 2 && rule.takesPacketId?.(VIEW.packetId) === false) break;
    if (batch.qos > 0) (batch.laterPacketIds ??= [])[count - 1] = VIEW.packetId;
    payloadBytes += end - VIEW.payloadStart;
    used = next;
    at = end;
  }
  VIEW.release();
  OUTGOING.topic = OUTGOING.properties = OUTGOING.payload = NO_BYTES;
  const isMixed = (batch.isMixed &&= count > 1);
  if (count === 1) return at;
  const start = memory.take(PACKETS, used);
  batch.buffer = memory.bytes;
  fillWithPacket(batch, batch, start);
  batch.count = count;
  batch.isMixed = isMixed;
  batch.passEnd = batch.payloadEnd = start + used;
  batch.innerHeadBytes = batch.payloadEnd - batch.payloadStart - payloadBytes;
  return at;
}

/** Fills `OUTGOING` with a received packet. Returns false if that has an unknown alias, or changes the meaning of one. */
function describe(view: PublishView, rule: RewritingRule): boolean {
  const { buffer, topicStart, topicEnd, topicAlias } = view;
  const isNamed = topicStart < topicEnd;
  const aliased = topicAlias === 0 ? undefined : rule.topicOfAlias(topicAlias);
  if (topicAlias !== 0 && (aliased === undefined || aliased.topicBytes.length > ALIASED_BYTES_MAX))
    return false;
  if (isNamed && aliased?.isNamed(buffer, topicStart, topicEnd) === false) return false;
  OUTGOING.topic = aliased?.topicBytes ?? buffer;
  OUTGOING.topicStart = aliased === undefined ? topicStart : 0;
  OUTGOING.topicEnd = aliased?.topicBytes.length ?? topicEnd;
  OUTGOING.qos = view.qos;
  OUTGOING.retain = view.retain;
  OUTGOING.packetId = view.packetId;
  OUTGOING.expirySeconds = view.messageExpirySeconds;
  OUTGOING.properties = view.forwardedBuffer;
  OUTGOING.propertiesStart = view.forwardedStart;
  OUTGOING.propertiesEnd = view.forwardedEnd;
  OUTGOING.payload = buffer;
  OUTGOING.payloadStart = view.payloadStart;
  OUTGOING.payloadEnd = view.payloadEnd;
  return true;
}

/** Writes `OUTGOING` behind the `used` bytes of `PACKETS`. Returns its end, or 0 if it does not fit. */
function append(used: number): number {
  return used + publishLength(OUTGOING) > BATCH_BYTES_MAX ? 0 : writePublish(OUTGOING, PACKETS, used);
}
