/** Turns a message for `$delayed/SECONDS/TOPIC` into the request that stores it (contract/delayed.ts). */

import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import {
  DELAYED_GUARANTEE,
  type DelayedLimits,
  NO_DELAYED_LIMIT,
  writeEnvelope,
  writeEnvelopeHead,
} from '../../../common/contract/delayed.js';
import { Message, writeMessageIn } from '../../../common/contract/message.js';
import { type WillOrigin, writeWillOrigin } from '../../../common/contract/will.js';
import { type Delay, type InvalidDelay, parseDelay } from '../../../common/topic/delay.js';
import { forEachPacket } from '../message/batch.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { ShardTenants } from './shard-tenants.js';

const ENVELOPE = new ByteWriter();
const ORIGIN = new ByteWriter();
const QOS1_PUBLISH = 0x32;
/** Each check of a message asks for its delay again. */
let last = { name: '', nowMs: 0, delay: undefined as Delay | InvalidDelay | undefined };

/** Returns undefined unless the tenant has delayed messages, and the topic name asks for a delay. */
export function delayOf(
  tenants: ShardTenants,
  tenant: string,
  name: string,
): Delay | InvalidDelay | undefined {
  const nowMs = tenants.nowMs();
  if (name !== last.name || nowMs !== last.nowMs) last = { name, nowMs, delay: parseDelay(name, nowMs) };
  const { delay } = last;
  return delay && tenants.policyOf(tenant).features.delayedMessages ? delay : undefined;
}

/** Returns the topic on which a message finally appears. Rights and plugins concern that one. */
export function finalTopicOf(tenants: ShardTenants, tenant: string, name: string): string {
  const delay = delayOf(tenants, tenant, name);
  return delay?.kind === 'valid' ? delay.topic : name;
}

/** Delayed messages do not count against `quotas.queuedBytesMax`, so they get this share of it, as dead letters do. */
const QUOTA_SHARE = 1 / 4;

function delayedLimitsOf(tenants: ShardTenants, tenant: string): DelayedLimits {
  const { limits, quotas } = tenants.policyOf(tenant);
  const quotaBytes =
    quotas.queuedBytesMax === undefined
      ? NO_DELAYED_LIMIT
      : Math.max(DELAYED_GUARANTEE.bytes, Math.ceil(quotas.queuedBytesMax * QUOTA_SHARE));
  return {
    delayedMessagesMax: Math.min(limits.delayedMessagesMax, NO_DELAYED_LIMIT),
    delayedBytesMax: Number.isFinite(limits.delayedBytesMax) ? limits.delayedBytesMax : quotaBytes,
  };
}

/**
 * Puts a message, or each message of a batch, into an Envelope if its topic has a valid delay, so that it is only stored.
 * `originOf` describes the client whose rights are checked when the message is due.
 */
export function wrapIfDelayed(
  tenants: ShardTenants,
  tenant: string,
  publication: Publication,
  originOf: () => WillOrigin | undefined,
): void {
  const name = publication.topic?.name ?? publication.topicBytes.toString();
  const delay = delayOf(tenants, tenant, name);
  if (delay?.kind !== 'valid') return;
  publication.origin = null;
  const message = publication.toMessage(new Message());
  // The prefix is ASCII, so it has as many bytes as characters.
  const prefixBytes = name.length - delay.topic.length;
  const nextId = () => ({ dueMs: delay.dueMs, deduplicationId: tenants.dispatcher.deduplicationIds.next() });
  const limits = delayedLimitsOf(tenants, tenant);
  const { buffer, count } = publication;
  if (count === 1) {
    message.topic = message.topic.subarray(prefixBytes);
    writeEnvelope(ENVELOPE, limits, { ...nextId(), message, origin: originOf() });
  } else {
    writeWillOrigin(ORIGIN.reset(), originOf()!);
    // The batch becomes packets of MQTT 3 with the same topics and ids, whose payloads are the Envelopes.
    forEachPacket(publication, packet => {
      const bodyAt = ENVELOPE.u8(QOS1_PUBLISH).u32(0).length;
      ENVELOPE.raw(buffer, packet.topicStart - 2, packet.topicEnd + 2);
      packet.topicStart += prefixBytes;
      writeMessageIn(writeEnvelopeHead(ENVELOPE, limits, nextId()), message, buffer, packet, 0);
      setRemainingLength(ENVELOPE.raw(ORIGIN.bytes, 0, ORIGIN.length), bodyAt);
    });
  }
  publication.target = TARGET.DELAYED;
  publication.retain = publication.passIsV5 = false;
  publication.buffer = ENVELOPE.take();
  publication.properties = NO_BYTES;
  publication.passStart =
    publication.payloadStart =
    publication.propertiesStart =
    publication.propertiesEnd =
      0;
  publication.payloadEnd = publication.buffer.length;
  publication.passEnd = count === 1 ? 0 : publication.payloadEnd;
}

/** Fills the four bytes before a packet's body. No client gets the packet, so the encoding need not be the shortest. */
function setRemainingLength({ bytes, length }: ByteWriter, bodyAt: number): void {
  for (let at = 0; at < 4; at++)
    bytes[bodyAt - 4 + at] = (((length - bodyAt) >> (7 * at)) & 0x7f) | (at < 3 ? 0x80 : 0);
}
