import { NO_BYTES } from '../../../common/base/bytes.js';
import {
  BYTES_RECEIVED,
  type CounterBlock,
  PACKETS_RECEIVED,
  PUBLISH_BYTES,
  PUBLISHES,
} from '../../../common/base/metrics.js';
import { PUBLISH } from '../../codec/codec.js';
import { hasPassableProperties, type PublishView } from '../../codec/publish-view.js';
import type { ReceiveMemory } from '../../transport/receive-memory.js';
import { extendBatch } from '../message/batch.js';
import { refusalWith } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import { type RewritingRule, rewriteBatch } from '../message/rewritten-batch.js';
import type { Topic } from '../message/topic.js';
import { passThroughEnd } from './publish-checks.js';

/** Fills `publication` with the PUBLISH in `view`. */
export function fill(publication: Publication, view: PublishView, topic: Topic, nowMs: number): void {
  publication.reset();
  // These references rarely change, and comparing is cheaper than the garbage collector's write barrier.
  if (publication.topic !== topic) publication.topic = topic;
  if (publication.topicBytes !== topic.topicBytes) publication.topicBytes = topic.topicBytes;
  publication.qos = view.qos;
  publication.retain = view.retain === 1;
  publication.packetId = view.packetId;
  publication.publishedAtMs = nowMs;
  publication.expirySeconds = view.messageExpirySeconds;
  if (publication.buffer !== view.buffer) publication.buffer = view.buffer;
  publication.payloadStart = view.payloadStart;
  publication.payloadEnd = view.payloadEnd;
  if (publication.properties !== view.forwardedBuffer) publication.properties = view.forwardedBuffer;
  publication.propertiesStart = view.forwardedStart;
  publication.propertiesEnd = view.forwardedEnd;
  publication.passIsV5 = view.version === 5;
  publication.passStart = view.packetStart;
  publication.passEnd = passThroughEnd(view);
  publication.passIdAt = view.qos === 0 ? 0 : view.topicEnd;
}

/**
 * Extends a freshly filled `publication` into a batch with up to `capacity` further packets, and counts them in the
 * metrics.
 */
export function takeBatch(
  publication: Publication,
  view: PublishView,
  capacity: number,
  rule: RewritingRule,
  memory: ReceiveMemory,
  { values }: CounterBlock,
): void {
  const { packetEnd, payloadStart } = view;
  if (hasPassableProperties(view)) {
    extendBatch(publication, view.batchLimit, 1 + capacity, rule);
    view.packetEnd = publication.payloadEnd;
  } else view.packetEnd = rewriteBatch(publication, view, 1 + capacity, rule, memory);
  const more = publication.count - 1;
  if (more === 0) return;
  values[PACKETS_RECEIVED + PUBLISH]! += more;
  values[BYTES_RECEIVED + PUBLISH]! += view.packetEnd - packetEnd;
  values[PUBLISHES + view.qos]! += more;
  values[PUBLISH_BYTES]! += publication.payloadBytes - (packetEnd - payloadStart);
}

/** Fills `publication` with only the acknowledgement for a refused PUBLISH. */
export function fillRefused(publication: Publication, view: PublishView, reasonCode: number): void {
  publication.reset();
  publication.topic = null;
  publication.topicBytes = NO_BYTES;
  publication.qos = view.qos;
  publication.packetId = view.packetId;
  publication.refuse(refusalWith(reasonCode));
}

export function count(view: PublishView, { values }: CounterBlock): void {
  values[PUBLISHES + view.qos]! += 1;
  values[PUBLISH_BYTES]! += view.payloadEnd - view.payloadStart;
}
