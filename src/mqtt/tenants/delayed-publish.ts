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

/** Returns undefined unless the tenant has delayed messages, and the topic name asks for a delay. */
export function delayOf(
  tenants: ShardTenants,
  tenant: string,
  name: string,
): Delay | InvalidDelay | undefined {
  const delay = parseDelay(name, tenants.nowMs());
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
  const delay = delayOf(tenants, tenant, publication.topicBytes.toString());
  if (delay?.kind !== 'valid') return;
  publication.origin = null;
  const message = Object.assign(publication.toMessage(new Message()), { topic: Buffer.from(delay.topic) });
  const delayed = {
    dueMs: delay.dueMs,
    deduplicationId: tenants.dispatcher.deduplicationIds.next(),
    message,
    origin: originOf(),
  };
  const limits = delayedLimitsOf(tenants, tenant);
  const envelope = writeEnvelope(new ByteWriter(publication.costBytes), limits, delayed);
  publication.target = TARGET.DELAYED;
  publication.retain = false;
  publication.buffer = envelope.bytes;
  publication.properties = NO_BYTES;
  publication.payloadStart =
    publication.propertiesStart =
    publication.propertiesEnd =
    publication.passEnd =
      0;
  publication.payloadEnd = envelope.length;
}
