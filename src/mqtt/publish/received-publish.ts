import { NO_BYTES } from '../../base/bytes.js';
import {
  BYTES_RECEIVED,
  type CounterBlock,
  PACKETS_RECEIVED,
  PUBLISH_BYTES,
  PUBLISHES,
} from '../../base/metrics.js';
import { PUBLISH } from '../codec/packet.js';
import type { PublishView } from '../codec/publish-view.js';
import type { Topic } from '../tenant.js';
import { lengthen } from './burst.js';
import type { Publication } from './publication.js';
import { passThroughEnd } from './publish-checks.js';

/** Makes `publication` the message of the PUBLISH that `view` shows. */
export function fill(publication: Publication, view: PublishView, topic: Topic, nowMs: number): void {
  publication.renew();
  // Most come in one chunk and on one topic: looking is cheaper than the write barrier of the garbage collector.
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

/** Makes `publication`, just filled, a run with up to `room` packets that follow the one in `view`, and counts those. */
export function takeRun(
  publication: Publication,
  view: PublishView,
  room: number,
  { values }: CounterBlock,
): void {
  lengthen(publication, view.runLimit, 1 + room);
  const more = publication.count - 1;
  if (more === 0) return;
  const bytes = publication.passEnd - view.packetEnd;
  view.packetEnd = publication.passEnd;
  values[PACKETS_RECEIVED + PUBLISH]! += more;
  values[BYTES_RECEIVED + PUBLISH]! += bytes;
  values[PUBLISHES + view.qos]! += more;
  values[PUBLISH_BYTES]! += bytes - publication.innerHeadBytes;
}

/** Makes `publication` the answer to a PUBLISH that goes nowhere. */
export function fillRefused(publication: Publication, view: PublishView, reasonCode: number): void {
  publication.renew();
  publication.topic = null;
  publication.topicBytes = NO_BYTES;
  publication.qos = view.qos;
  publication.packetId = view.packetId;
  publication.refuse(reasonCode);
}

export function count(view: PublishView, { values }: CounterBlock): void {
  values[PUBLISHES + view.qos]! += 1;
  values[PUBLISH_BYTES]! += view.payloadEnd - view.payloadStart;
}
