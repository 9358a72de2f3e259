/** Applies `Hooks.intercept` to a PUBLISH or a will, and checks a changed message as a client's own is checked. */

import type { DropReason } from '../../../common/contract/drops.js';
import type { Identity, InterceptedMessage } from '../../../common/plugin/plugin.js';
import { checkTopicName } from '../../../common/topic/topic.js';
import type { WillMessage } from '../../codec/codec.js';
import { OutgoingPublish, publishLength, writePublish } from '../../codec/publish-encoder.js';
import { isUtf8Payload, PublishView } from '../../codec/publish-view.js';
import type { Connection } from '../connection/connection.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import { finalTopicOf } from '../tenants/delayed-publish.js';
import type { ShardTenants } from '../tenants/shard-tenants.js';

export interface InterceptParts {
  readonly hooks: ThreadHooks;
  readonly tenants: ShardTenants;
}

/** A message that the hook has refused, that it has failed on, or that it has made invalid. */
export class Stopped {
  readonly reason: Extract<DropReason, 'plugin_refused' | 'plugin_failed'>;
  readonly detail: string;

  constructor({ io, client }: Connection, reason: Stopped['reason'], detail: string) {
    this.reason = reason;
    this.detail = detail;
    io.drops.count(reason, 1, client);
  }
}

/** Returns `view` if the message is unchanged, and otherwise a packet in memory of its own. */
export function interceptPublish(
  parts: InterceptParts,
  connection: Connection,
  identity: Identity,
  view: PublishView,
  topic: string,
): PublishView | Stopped {
  const { buffer, payloadStart, payloadEnd, qos } = view;
  const payload = buffer.subarray(payloadStart, payloadEnd);
  const message = { topic, payload, qos, retain: view.retain === 1, isWill: false };
  const change = changeOf(parts, connection, identity, message, view.payloadFormat);
  if (change === undefined || change instanceof Stopped) return change ?? view;
  const topicBytes = Buffer.from(change.topic);
  const packet = Object.assign(new OutgoingPublish(), {
    version: view.version,
    qos,
    dup: view.dup,
    retain: view.retain,
    packetId: view.packetId,
    topic: topicBytes,
    topicEnd: topicBytes.length,
    properties: view.forwardedBuffer,
    propertiesStart: view.forwardedStart,
    propertiesEnd: view.forwardedEnd,
    expirySeconds: view.messageExpirySeconds,
    payload: change.payload,
    payloadEnd: change.payload.length,
  });
  const length = publishLength(packet);
  if (length > connection.policy.limits.packetBytesMax)
    return invalid(parts, connection, 'it exceeds limits.packetBytesMax');
  const bytes = Buffer.allocUnsafe(length);
  writePublish(packet, bytes, 0);
  let bodyStart = 2;
  while (bytes[bodyStart - 1]! >= 0x80) bodyStart++;
  const changed = new PublishView();
  changed.read(view.version, bytes, 0, bodyStart, length);
  return changed;
}

export function interceptWill(
  parts: InterceptParts,
  connection: Connection,
  identity: Identity,
  will: WillMessage,
): WillMessage | Stopped {
  const { topic, payload, qos, retain } = will;
  const change = changeOf(
    parts,
    connection,
    identity,
    { topic, payload, qos, retain, isWill: true },
    will.payloadFormat,
  );
  if (change === undefined || change instanceof Stopped) return change ?? will;
  return change.payload.length > parts.tenants.policyOf(identity.tenant).limits.willBytesMax
    ? invalid(parts, connection, 'it exceeds limits.willBytesMax')
    : { ...will, ...change };
}

function changeOf(
  parts: InterceptParts,
  connection: Connection,
  identity: Identity,
  message: InterceptedMessage,
  payloadFormat: number,
): { readonly topic: string; readonly payload: Buffer } | Stopped | undefined {
  const { intercept } = parts.hooks;
  const { tenants } = parts;
  // The hook sees a delayed message under its final topic, so that no client can get around it. The delay stays.
  const seen = finalTopicOf(parts.tenants, identity.tenant, message.topic);
  const delayPrefix = message.topic.slice(0, -seen.length);
  // A bridge keeps its own state under `$`.
  if (!connection.policy.rules.hasLogin && (message.isWill || seen.startsWith('$'))) return undefined;
  const response = intercept!(identity, { ...message, topic: seen, payload: Buffer.from(message.payload) });
  if (response === undefined) return undefined;
  if (response instanceof Error)
    return new Stopped(connection, 'plugin_failed', 'the hook has thrown an error, which is in the log');
  if (response.refuse !== undefined) return new Stopped(connection, 'plugin_refused', response.refuse);
  const topic = delayPrefix + (response.topic ?? seen);
  const payload = Buffer.from(response.payload ?? message.payload);
  if (checkTopicName(topic, tenants.policyOf(identity.tenant).topicLimits).kind === 'invalid')
    return invalid(parts, connection, 'its topic is not valid, or exceeds limits.topic*');
  if (payloadFormat === 1 && !isUtf8Payload({ buffer: payload, payloadStart: 0, payloadEnd: payload.length }))
    return invalid(parts, connection, 'its payload is declared as UTF-8, and is not');
  return { topic, payload };
}

function invalid(parts: InterceptParts, connection: Connection, error: string): Stopped {
  const detail = `the hook has changed the message so that ${error}`;
  parts.hooks.intercept!.report(new Error(detail));
  return new Stopped(connection, 'plugin_failed', detail);
}
