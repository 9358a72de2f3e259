/** Turns a message for `$delayed/SECONDS/TOPIC` into the request that stores it (contract/delayed.ts). */

import { ByteWriter, NO_BYTES } from '../../base/bytes.js';
import {
  DELAYED_GUARANTEE,
  type DelayedLimits,
  NO_DELAYED_LIMIT,
  writeEnvelope,
} from '../../contract/delayed.js';
import { Message } from '../../contract/message.js';
import type { WillOrigin } from '../../contract/will.js';
import { type Delay, type InvalidDelay, parseDelay } from '../../topic/delay.js';
import { TARGET } from '../message/kind.js';
import type { Publication } from '../message/publication.js';
import type { ShardTenants } from './shard-tenants.js';

const ENVELOPE = new ByteWriter();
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
 * Puts a publication into an Envelope if its topic has a valid delay, so that it is only stored. `originOf`
 * describes the client whose rights are checked when the message is due.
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
  message.topic = message.topic.subarray(name.length - delay.topic.length);
  const delayed = {
    dueMs: delay.dueMs,
    deduplicationId: tenants.dispatcher.deduplicationIds.next(),
    message,
    origin: originOf(),
  };
  const limits = delayedLimitsOf(tenants, tenant);
  const envelope = writeEnvelope(ENVELOPE, limits, delayed).take();
  publication.target = TARGET.DELAYED;
  publication.retain = false;
  publication.buffer = envelope;
  publication.properties = NO_BYTES;
  publication.payloadStart =
    publication.propertiesStart =
    publication.propertiesEnd =
    publication.passEnd =
      0;
  publication.payloadEnd = envelope.length;
}
