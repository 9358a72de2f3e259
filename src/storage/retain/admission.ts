/**
 * Decides how a retained message is proposed, so that a topic never keeps a value that a refused message has replaced.
 *
 * A replica that refuses a SET keeps the topic's value, and replicas of all releases must apply a log alike. The proposing
 * store therefore never lets them refuse a replacement: it either lifts the limit of bytes, or clears the topic first.
 * That limit can be exceeded by the messages that are being proposed at the same time: those of other nodes, and a
 * replacement that is no larger than its topic's applied value, although an earlier proposal shrinks that value.
 */
import { ByteWriter } from '../../common/base/bytes.js';
import type { Message } from '../../common/contract/message.js';
import type { RetainQuota, RetainQuotas } from '../../common/contract/retain.js';
import type { KvReader } from '../kv/engine/engine.js';
import { KIND_TOPIC, SERVICE } from '../kv/keys.js';
import type { RangeProposer } from '../kv/propose/range-proposer.js';
import type { RetainLimits } from './commands.js';
import { Leeway, type Usage } from './leeway.js';
import type { RetainCoprocessor } from './retain.js';
import { messageBytesOf } from './setter.js';
import { isBridgeState } from './sys-topics.js';
import { topicKey } from './topic-key.js';

/** The value of a limit that a SET does not apply. */
export const UNLIMITED = Number.MAX_SAFE_INTEGER;

export interface SetRequest {
  readonly tenant: string;
  readonly message: Message;
  /** The size of the encoded message. */
  readonly messageBytes: number;
  readonly deduplicationId: number;
  readonly quotas: Required<RetainQuotas> | undefined;
}

/** Names the tenant's quota that refuses a message, or a limit of the whole cluster. */
export type Refusal = RetainQuota | 'limit';

export interface Admission {
  /** The limits with which the message is proposed. */
  readonly limits: RetainLimits;
  /** True if the replicas may refuse the message for its size, so that the topic must be cleared first. */
  readonly clearsFirst: boolean;
}

/** A stored message has its topic twice, so it takes less than this multiple of its command. */
const STORED_PER_PROPOSED = 2;
/** A key consists of a tenant and a topic, each of which is shorter than 64 KiB. */
const KEY_BYTES_MAX = 3 * 65_536;
/** A tenant's stored wills may always take this much, which suffices for about 25,000 small ones. */
const STORED_WILLS_BYTES = 4 * 1024 * 1024;
/** The states of a tenant's bridges may always take this much, which suffices for about 25,000 bridges. */
export const BRIDGE_STATES_BYTES = 4 * 1024 * 1024;

export class Admissions {
  /** The admission of a message that certainly fits. Replicas count only new topics against `messagesMax`. */
  private readonly fitting: Admission;
  private readonly engine: KvReader;
  private readonly limits: RetainLimits;
  private readonly key = new ByteWriter(256);
  /** The tenants that are at their quota of bytes. */
  private readonly leeways = new Map<string, Leeway>();
  /** Only a limit that was lowered below the usage has a leeway. Null once the usage has been within the limit. */
  private limitLeeway: Leeway | null | undefined;

  constructor(engine: KvReader, limits: RetainLimits) {
    this.engine = engine;
    this.limits = limits;
    this.fitting = { limits: { messagesMax: limits.messagesMax, bytesMax: UNLIMITED }, clearsFirst: false };
  }

  /** Returns the limits for a tenant's requests of this total size, if `decide` would certainly admit each of them. */
  limitsIfFitting(
    { tenant, quotas }: Pick<SetRequest, 'tenant' | 'quotas'>,
    bytes: number,
    proposer: RangeProposer<RetainCoprocessor>,
  ): RetainLimits | undefined {
    const storedBytes = STORED_PER_PROPOSED * bytes;
    if (storedBytes + STORED_PER_PROPOSED * proposer.unappliedBytes >= this.leftBytes(proposer))
      return undefined;
    const quota = quotas && this.exceededQuota(tenant, quotas, proposer.coprocessors, true, storedBytes);
    return quota === undefined ? this.fitting.limits : undefined;
  }

  /**
   * Returns whether a request of this size may be stored with its will. Wills use none of the limits on retained messages, and
   * may take as much again. Near the cluster's limit the replicas decide, and they would count the new will.
   */
  hasRoomForWill(
    { tenant, quotas }: SetRequest,
    bytes: number,
    proposer: RangeProposer<RetainCoprocessor>,
  ): boolean {
    const storedBytes = STORED_PER_PROPOSED * bytes;
    if (storedBytes + STORED_PER_PROPOSED * proposer.unappliedBytes > this.leftBytes(proposer)) return false;
    let [ofAll, ofTenant] = [bytes, bytes];
    for (const { tenants } of proposer.coprocessors) {
      ofAll += tenants.willBytes;
      ofTenant += tenants.byTenant.get(tenant)?.willBytes ?? 0;
    }
    const tenantMax = Math.max(STORED_WILLS_BYTES, quotas?.retainedBytesMax ?? UNLIMITED);
    return ofAll <= this.limits.bytesMax && ofTenant <= tenantMax;
  }

  private leftBytes(proposer: RangeProposer<RetainCoprocessor>): number {
    let leftBytes = this.limits.bytesMax;
    for (const { limitedBytes } of proposer.coprocessors) leftBytes -= limitedBytes;
    if (this.limitLeeway !== null && leftBytes >= 0 && proposer.hasAllRanges) this.limitLeeway = null;
    return leftBytes;
  }

  /** Decides from the local replicas. The messages that are proposed and not applied yet do not count against a quota. */
  decide(request: SetRequest, proposer: RangeProposer<RetainCoprocessor>): Admission | Refusal {
    const { tenant, message, messageBytes, deduplicationId, quotas } = request;
    if (message.payload.length === 0) return this.fitting;
    const { coprocessors } = proposer;
    const leftBytes = this.leftBytes(proposer);
    const spareBytes = leftBytes - messageBytes - STORED_PER_PROPOSED * proposer.unappliedBytes;
    if (spareBytes > KEY_BYTES_MAX && quotas === undefined) return this.fitting;
    const key = topicKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC, message.topic);
    const hasCapacity = key.length < spareBytes;
    if (hasCapacity && quotas === undefined) return this.fitting;
    const previous = this.engine.get(key.view());
    const isNew = previous === undefined;
    const growth = isNew ? key.length + messageBytes : messageBytes - messageBytesOf(previous);
    if (growth <= 0) return this.fitting;
    const quota =
      quotas &&
      (isBridgeState(message.topic)
        ? quotaExceededByStates(tenant, quotas, coprocessors, isNew, growth)
        : this.exceededQuota(tenant, quotas, coprocessors, isNew, growth));
    if (quota !== undefined) return quota;
    if (hasCapacity || (!isNew && this.fitsLoweredLimit(coprocessors, growth))) return this.fitting;
    // A deduplication id lets only one command take effect, so such a message is decided here.
    if (deduplicationId !== 0) return growth > leftBytes ? 'limit' : this.fitting;
    // The totals of the replicas include the stored wills.
    const bytesMax = coprocessors.reduce((sum, { tenants }) => sum + tenants.willBytes, this.limits.bytesMax);
    return {
      limits: { messagesMax: isNew ? this.limits.messagesMax : UNLIMITED, bytesMax },
      clearsFirst: true,
    };
  }

  private exceededQuota(
    tenant: string,
    { retainedMessagesMax, retainedBytesMax }: Required<RetainQuotas>,
    coprocessors: readonly RetainCoprocessor[],
    isNew: boolean,
    growth: number,
  ): RetainQuota | undefined {
    const usage = sumOf(coprocessors.map(({ tenants }) => tenants.byTenant.get(tenant)));
    if (isNew && usage.messages >= retainedMessagesMax) return 'retainedMessages';
    if (usage.bytes <= retainedBytesMax) this.leeways.delete(tenant);
    if (usage.bytes + growth <= retainedBytesMax) return undefined;
    if (isNew) return 'retainedBytes';
    let leeway = this.leeways.get(tenant);
    if (leeway?.bytesMax !== retainedBytesMax) leeway = new Leeway(retainedBytesMax, usage.bytes);
    // The usage is too low while a range is still being counted.
    if (coprocessors.every(({ tenants }) => tenants.isComplete)) this.leeways.set(tenant, leeway);
    return leeway.allows(usage, growth) ? undefined : 'retainedBytes';
  }

  private fitsLoweredLimit(coprocessors: readonly RetainCoprocessor[], growth: number): boolean {
    if (this.limitLeeway === null) return false;
    const usage = sumOf(
      coprocessors.map(({ messages, limitedBytes }) => ({ messages, bytes: limitedBytes })),
    );
    return (this.limitLeeway ??= new Leeway(this.limits.bytesMax, usage.bytes)).allows(usage, growth);
  }
}

/**
 * The states of bridges use none of the tenant's quotas. Any client may publish to such a topic, so they need a bound of
 * their own: beyond BRIDGE_STATES_BYTES, they may take as much again as the quotas allow.
 */
function quotaExceededByStates(
  tenant: string,
  { retainedMessagesMax, retainedBytesMax }: Required<RetainQuotas>,
  coprocessors: readonly RetainCoprocessor[],
  isNew: boolean,
  growth: number,
): RetainQuota | undefined {
  const { messages, bytes } = sumOf(
    coprocessors.map(({ tenants }) => tenants.bridgeStatesByTenant.get(tenant)),
  );
  if (bytes + growth <= BRIDGE_STATES_BYTES) return undefined;
  if (isNew && messages >= retainedMessagesMax) return 'retainedMessages';
  return bytes + growth > retainedBytesMax ? 'retainedBytes' : undefined;
}

function sumOf(parts: readonly (Usage | undefined)[]): Usage {
  let [messages, bytes] = [0, 0];
  for (const part of parts) {
    messages += part?.messages ?? 0;
    bytes += part?.bytes ?? 0;
  }
  return { messages, bytes };
}
