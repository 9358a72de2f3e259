/**
 * Divides the messages of a scene into streams, whose counts are compared. What a queue takes beyond its bound depends on
 * the speed of the machine, so a stream is compared only up to the count that its bounds hold at any speed.
 */
import {
  BUDGET,
  bytesOf,
  countOf,
  type Device,
  OVERHEAD_BYTES,
  type Publisher,
  returnsLater,
  type Scene,
  sum,
  type Tenant,
} from './scene.js';

export interface Stream {
  readonly name: string;
  readonly comparedMax: number;
  /** True if the messages must arrive before the stop. */
  readonly isLive: boolean;
  /** A node keeps this stream's burst only for a time. If the burst has taken longer, only this count is compared. */
  readonly comparedMaxIfLate?: number;
  /** The publisher of a stream at QoS 0. */
  readonly publisher?: Publisher;
  /** The dead device whose will is the stream. */
  readonly willOf?: Device;
}

/** A set budget may be exceeded for three seconds, and a reader counts as stalled after two. */
export const BURST_MS_MAX = 2000;
const QUOTA_SHARE = 0.9;

/** Each publisher at QoS 0 has its own stream to a receiver. The others share one, as they share its queue. */
export function loadStreamName(tenant: Tenant, receiver: number, publisher?: number): string {
  const isShared = publisher === undefined || tenant.publishers[publisher].qos > 0;
  const what = isShared ? 'at QoS 1 and 2' : `at QoS 0 from publisher ${publisher}`;
  return `messages for receiver ${receiver} of tenant "${tenant.name}" ${what}`;
}

export const jobStreamName = ({ name }: Tenant): string => `jobs for the worker of tenant "${name}"`;
export const commandStreamName = (device: number): string => `commands for device ${device}`;
export const willStreamName = (device: number): string => `wills of device ${device}`;

export function streamsOf(scene: Scene): Stream[] {
  const streams: Stream[] = [];
  for (const tenant of scene.tenants) {
    for (const at of tenant.receivers.keys()) streams.push(...loadStreamsOf(scene, tenant, at));
    if (tenant.queue)
      streams.push({ name: jobStreamName(tenant), comparedMax: jobCountOf(tenant), isLive: true });
  }
  for (const [at, device] of scene.devices.entries()) {
    const stream = device.dies
      ? { name: willStreamName(at), willOf: device }
      : { name: commandStreamName(at) };
    streams.push({ ...stream, comparedMax: 1, isLive: false });
  }
  return streams.filter(({ comparedMax }) => comparedMax > 0);
}

/** The jobs that fill the queue precede the load. The last job may meet a full quota. */
function jobCountOf(tenant: Tenant): number {
  const isRefusable = fittingQuota(tenant) < Number.POSITIVE_INFINITY;
  return tenant.queue!.messagesMax + (isRefusable ? 0 : 1);
}

function loadStreamsOf({ settings }: Scene, tenant: Tenant, at: number): Stream[] {
  const receiver = tenant.receivers[at];
  const isLive = !returnsLater(receiver);
  const all = sum(tenant.publishers.map(countOf));
  const queued = sum(tenant.publishers.filter(({ qos }) => qos > 0).map(countOf));
  const length = tenant.limits.queueMessagesMax ?? Number(settings['limits.queueMessagesMax'] ?? all);
  const quota = receiver.isPersistent ? fittingQuota(tenant) : Number.POSITIVE_INFINITY;
  // Messages at QoS 0 may wait in the same queue.
  const held = Math.min(queued, length - (all - queued), quota);
  const name = loadStreamName(tenant, at);
  if (BUDGET in settings && isLive) return [{ name, comparedMax: queued, comparedMaxIfLate: held, isLive }];
  const streams: Stream[] = [{ name, comparedMax: held, isLive }];
  for (const [from, publisher] of tenant.publishers.entries())
    if (publisher.qos === 0 && isLive && all <= length)
      streams.push({
        name: loadStreamName(tenant, at, from),
        comparedMax: publisher.count,
        isLive,
        publisher,
      });
  return streams;
}

/** Returns the number of messages that the quota holds for each persistent session if none of them reads. */
function fittingQuota({ quotas, publishers, receivers }: Tenant): number {
  if (quotas.queuedBytesMax === undefined) return Number.POSITIVE_INFINITY;
  const sessions = receivers.filter(({ isPersistent }) => isPersistent).length;
  const roomBytes = (quotas.queuedBytesMax * QUOTA_SHARE) / sessions;
  const stored = publishers.filter(({ qos }) => qos > 0);
  if (sum(stored.map(bytesOf)) <= roomBytes) return Number.POSITIVE_INFINITY;
  const entryBytes = Math.max(...stored.map(({ bytes }) => bytes)) + OVERHEAD_BYTES;
  return Math.floor((roomBytes - sum(stored.map(({ firstBytes }) => firstBytes))) / entryBytes);
}
