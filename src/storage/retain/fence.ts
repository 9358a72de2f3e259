/**
 * Decides which message the topic of a status keeps (contract/fence.ts).
 *
 * Statuses reach the store in any order. The topic ends as it would on a broker that handles them in the order
 * in which they were due. On a device topic, the order of the connections decides instead (successors.ts).
 * Other messages apply as they arrive, unless they have been delayed behind a later one.
 */
import { ByteReader } from '../../common/base/bytes.js';
import { isNewer, ORDER_SKEW_MS, SKEW_MS } from '../../common/contract/fence.js';
import { Message, MessageHead, readMessage } from '../../common/contract/message.js';
import { type RetainFence, SET_BY } from '../../common/contract/retain.js';
import { readSetter, type Setter } from './setter.js';
import { laterOfWills, yieldsOnDeviceTopic } from './successors.js';

export interface ClockBounds {
  /** No request takes this long. A stored time that is further ahead shows that the time has gone back. */
  readonly aheadMsMax: number;
  /** Statuses of different clients that are closer than this apply as they arrive. */
  readonly skewMs: number;
  /** The same bound for two messages that are no statuses. */
  readonly plainSkewMs: number;
}

export const CLUSTER_CLOCKS: ClockBounds = {
  aheadMsMax: 60_000,
  skewMs: ORDER_SKEW_MS,
  plainSkewMs: SKEW_MS,
};
export const LONE_CLOCK: ClockBounds = { aheadMsMax: 1000, skewMs: 0, plainSkewMs: Number.POSITIVE_INFINITY };

/** With 'keep', the topic has a later message. With 'superseded', the connection has had its will, or a newer one has its id. */
export type Verdict = 'replace' | 'keep' | 'superseded';

export interface Decision {
  readonly verdict: Verdict;
  /** The setter of the message that the topic has afterwards, or undefined if that is no status. */
  readonly setter: Setter | undefined;
  /** The setter of the message that is replaced. */
  readonly replaced?: Setter | undefined;
}

const READER = new ByteReader();
const HEAD = new MessageHead();
const STORED = new Message();

/** Decides on a status for a topic that has the stored value `previous`. A repeated will never replaces it. */
export function decide(
  request: RetainFence,
  message: Message,
  previous: Uint8Array | undefined,
  isRepeated: boolean,
  clocks: ClockBounds,
): Decision {
  const stored = previous && readMessage(READER.over(previous), STORED);
  const setter = stored && readSetter(READER, stored.publishedAtMs);
  const isComparable = stored !== undefined && stored.publishedAtMs <= request.sentMs + clocks.aheadMsMax;
  const fence = isComparable ? datedAfter(request, setter, stored, clocks.skewMs) : request;
  const judged = isComparable ? verdictOn(fence, message, setter, stored, clocks.skewMs) : 'replace';
  const verdict = isRepeated && judged === 'replace' ? 'keep' : judged;
  const isConcurrent = isComparable && areConcurrent(fence, setter, stored, verdict);
  if (verdict === 'replace')
    return { verdict, setter: nextSetter(fence, setter, isConcurrent, clocks), replaced: setter };
  // Subscribers may get the refused message all the same, and wait until the store has decided on it.
  const decidedMs = Math.max(setter?.decidedMs ?? 0, message.publishedAtMs);
  return { verdict, setter: setter && { ...setter, decidedMs, isConcurrent } };
}

/** Returns true if a message that is no status was published before the stored message was due, and so must not replace it. */
export function precedesStored(
  { publishedAtMs }: Pick<Message, 'publishedAtMs'>,
  sentMs: number,
  previous: Uint8Array,
  { aheadMsMax, skewMs, plainSkewMs }: ClockBounds,
): boolean {
  HEAD.read(READER.over(previous));
  const setter = readSetter(READER, HEAD.publishedAtMs);
  if (HEAD.publishedAtMs > sentMs + aheadMsMax) return false;
  return dueMsOf(setter, HEAD) > publishedAtMs + (setter === undefined ? plainSkewMs : skewMs);
}

/**
 * Dates a will after the stored message, as far as the uncertainty of its date allows. The status of a connection that began
 * after the earliest date is the exception, because it may come from the same device under a new client id.
 */
function datedAfter(
  fence: RetainFence,
  setter: Setter | undefined,
  stored: Message,
  skewMs: number,
): RetainFence {
  const { dueMs, uncertaintyMs } = fence;
  if (dueMs === undefined || !uncertaintyMs || (setter?.stamp.connectedMs ?? 0) > dueMs) return fence;
  const afterMs = Math.max(dueMs, dueMsOf(setter, stored) + skewMs + 1);
  return { ...fence, dueMs: Math.min(afterMs, dueMs + uncertaintyMs) };
}

function verdictOn(
  fence: RetainFence,
  message: Message,
  setter: Setter | undefined,
  stored: Message,
  skewMs: number,
): Verdict {
  if (setter !== undefined && isSuperseded(fence, setter)) return 'superseded';
  const yields = followsConnections(fence, setter)
    ? yieldsOnDeviceTopic(fence, message, setter, stored)
    : wasDueEarlier(fence, setter, stored, skewMs);
  return yields ? 'keep' : 'replace';
}

function isSuperseded(fence: RetainFence, setter: Setter): boolean {
  const { client, nonce, connectedMs } = fence.stamp;
  if (setter.stamp.client !== client) return false;
  // The will is the last message of its connection, also if another node has published it.
  const followsWill = setter.stamp.nonce === nonce && isWill(setter) && !isWill(fence);
  return followsWill || isNewer(setter.stamp.connectedMs, connectedMs);
}

/** Returns true on a device topic, and for a command without `dueMs`, as all are below storage format 13. */
function followsConnections({ isDeviceTopic, dueMs }: RetainFence, setter: Setter | undefined): boolean {
  if (dueMs === undefined) return true;
  return isDeviceTopic === true && setter !== undefined && !setter.hasLeft;
}

/** Returns true if a status was due before the stored message. */
function wasDueEarlier(
  fence: RetainFence,
  setter: Setter | undefined,
  stored: Message,
  skewMs: number,
): boolean {
  const { client, connectedMs } = fence.stamp;
  const dueMs = fence.dueMs!;
  const beganMs = setter?.stamp.connectedMs ?? 0;
  // A connection ends when the next one with its client id begins, however late its node learns of that.
  if (setter?.stamp.client === client) return beganMs > connectedMs && (isWill(fence) || beganMs > dueMs);
  return beganMs > dueMs || dueMsOf(setter, stored) > dueMs + skewMs;
}

/** Returns the earliest time at which the stored message can have been due. */
export function dueMsOf(setter: Setter | undefined, stored: Message | MessageHead): number {
  if (setter === undefined || !isWill(setter)) return stored.publishedAtMs;
  return setter.dueMs ?? setter.stamp.connectedMs;
}

/**
 * Returns true if neither of two messages outdates the other. That holds if they are too close for the clocks
 * to tell, and for the wills of clients that were connected side by side, each of which must arrive once.
 */
function areConcurrent(
  fence: RetainFence,
  setter: Setter | undefined,
  stored: Message,
  verdict: Verdict,
): boolean {
  if (followsConnections(fence, setter)) return false;
  const { client, connectedMs } = fence.stamp;
  const dueMs = fence.dueMs!;
  const areWills = setter !== undefined && isWill(setter) && isWill(fence);
  if (areWills && setter.isConcurrent) return true;
  if (setter?.stamp.client === client) return false;
  if (verdict === 'replace' && dueMsOf(setter, stored) > dueMs) return true;
  return areWills && setter.stamp.connectedMs < dueMs && connectedMs < (setter.dueMs ?? stored.publishedAtMs);
}

function nextSetter(
  fence: RetainFence,
  previous: Setter | undefined,
  isConcurrent: boolean,
  { aheadMsMax }: ClockBounds,
): Setter {
  const { stamp, setBy, sentMs, dueMs, will } = fence;
  const later = followsConnections(fence, previous) ? laterOfWills(fence, previous) : undefined;
  const decidedMs = previous?.decidedMs ?? 0;
  return {
    stamp: later !== undefined && later.connectedMs <= sentMs + aheadMsMax ? later : stamp,
    setBy,
    decidedMs: decidedMs > sentMs + CLUSTER_CLOCKS.aheadMsMax ? 0 : decidedMs,
    dueMs: isWill(fence) ? dueMs : undefined,
    isConcurrent,
    will,
  };
}

function isWill({ setBy }: Setter | RetainFence): boolean {
  return setBy !== SET_BY.CLIENT;
}
