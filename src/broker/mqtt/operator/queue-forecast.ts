/** Tells Explain how long the queue of a session may get now, and whether it would take a message. */

import { duration } from '../../../common/base/duration.js';
import {
  type Admission,
  admissionOf,
  exceedsStrictLimit,
  fullSizeOf,
  STRICT,
} from '../../../common/base/queue-limits.js';
import { boundOf, type QueueBound, queuePolicyOf } from '../../../common/base/queue-policy.js';
import type { Forecast } from '../../../common/clients/clients.js';
import { dropped, later, maybe, type StoredQueue } from '../../../common/clients/forecast.js';
import { counted } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { NO_CAPACITY } from '../../../common/contract/message.js';
import { type BoundedQueue, limitKeysOf, remedyFor } from '../../../common/contract/queue-remedies.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { FOREVER_SECONDS } from '../../config/limits.js';
import { roomBytesOf } from '../../tenants/queue-quota.js';
import type { TenantAccount } from '../policy/account.js';
import { type Policy, queueListenerOf } from '../policy/policy.js';
import type { Session } from '../session/session.js';

type Held = Omit<StoredQueue, 'isUnavailable'>;

export interface QueueClient {
  readonly clientId: string;
  readonly session: Session | undefined;
  readonly policy: Policy;
}

export class QueueForecast {
  private readonly held: Held;
  private readonly queue: BoundedQueue;
  private readonly session: Session | undefined;
  /** It becomes `limits` once a message has turned out to exceed a strict limit. */
  private bound: QueueBound;
  /** The size of the largest entry that the queue may take beyond its limits, apart from its tenant's quota. */
  private readonly growthBytes: number;
  /** The room that the quota has for that growth. */
  private readonly quotaBytes: number;

  /** `stored` is undefined for a clean session. */
  constructor(account: TenantAccount, { clientId, session, policy }: QueueClient, stored?: StoredQueue) {
    const { limits, queueLimits, quotas } = policy;
    const held = stored ?? heldInMemory(session!);
    const { allowanceBytes, growthBytes } = held;
    this.held = held;
    this.session = session;
    const hasOwnLimits = held.hasOwnLimits ?? queueLimits !== undefined;
    this.queue = { clientId, hasOwnLimits, listener: queueListenerOf(policy), node: limits };
    this.growthBytes = Math.max(0, growthBytes ?? 0, (allowanceBytes ?? 0) - held.bytes);
    const isConnected = session !== undefined && !clientId.startsWith(BRIDGE_ID_PREFIX);
    const quota = stored && quotas.queuedBytesMax;
    this.quotaBytes = roomBytesOf(
      account.others,
      quota,
      isConnected ? NO_CAPACITY.CONNECTED : NO_CAPACITY.OTHERS,
    );
    const bound =
      held.bound ?? (growthBytes !== undefined ? 'disk' : allowanceBytes === undefined ? 'limits' : 'budget');
    const isByQuota = (bound === 'disk' || bound === 'budget') && this.quotaBytes <= this.growthBytes;
    this.bound = isByQuota ? 'quota' : bound;
  }

  /** Returns a sentence that names the queue's present bound and the setting that makes it. */
  describe(): string {
    const { held, queue } = this;
    const { queueMessagesMax, queueBytesMax } = held.limits;
    const [messages, bytes] = [counted(queueMessagesMax, 'message'), `${queueBytesMax} bytes`];
    const strict = { [STRICT.MESSAGES]: messages, [STRICT.BYTES]: bytes }[held.limits.strictLimits ?? 0];
    const limits = `${messages} or ${bytes}`;
    if (this.bound === 'limits' || held.limits.strictLimits === STRICT.BOTH)
      return `Its queue may hold ${strict ?? limits} (${limitKeysOf(queue)}).`;
    const growth = this.describeGrowth(this.bound, limits);
    return strict === undefined
      ? growth
      : `${growth} It never holds more than ${strict} (${limitKeysOf(queue)}).`;
  }

  private describeGrowth(bound: Exclude<QueueBound, 'limits'>, limits: string): string {
    const { held } = this;
    const grownBytes = held.bytes + Math.floor(Math.max(0, Math.min(this.growthBytes, this.quotaBytes)));
    const grows = `Its queue always holds ${limits}, and may now grow to about ${grownBytes} bytes`;
    switch (bound) {
      case 'absence':
        return `Its queue has stopped growing beyond ${limits}, because the client has been away for longer than limits.backlogAwaySecondsMax.`;
      case 'quota':
        return `${grows}, for which the tenant's quotas.queuedBytesMax has room.`;
      case 'disk':
        return `${grows} on the disk${this.growthCondition()}.`;
      case 'budget':
        return this.session?.queue.isStored === false
          ? `Its queue shares ${held.allowanceBytes} bytes of memory with the node's other clean sessions (limits.connectedQueuesBytesMax).`
          : `${grows}, which is its part of limits.connectedQueuesBytesMax.`;
    }
  }

  private growthCondition(): string {
    const { clientId, node } = this.queue;
    if (clientId.startsWith(BRIDGE_ID_PREFIX)) return '';
    if (this.session !== undefined) return ' (limits.backlogWhileConnected)';
    if (node.backlogAwaySecondsMax === FOREVER_SECONDS) return '';
    return `, until the client has been away for ${duration((node.backlogAwaySecondsMax ?? 0) * 1000)} (limits.backlogAwaySecondsMax)`;
  }

  /** Returns undefined if the queue would simply take a copy of `bytes` behind `rivals` others of the same message. */
  take(bytes: number, rivals: number): Forecast | undefined {
    const { limits, mayHaveQos0 } = this.held;
    const admission = this.admissionBehind(0, bytes);
    if (admission === 'refused' && mayHaveQos0)
      return maybe(
        'queue-full',
        `${this.full}, so the message needs the place of some at QoS 0`,
        this.remedy,
      );
    if (admission === 'refused' && !limits.waitsWhenFull) return this.refusal();
    if (admission === 'refused')
      return later(
        'queue-full',
        `${this.full}, so a publisher would wait at QoS 1 or 2, and lose its message at QoS 0`,
        this.remedy,
      );
    if (rivals > 0 && this.admissionBehind(rivals, bytes) !== 'fits')
      return maybe('queue-full', "its queue has no room for all of this message's copies", this.remedy);
    return admission === 'displaces'
      ? later('queue-full', `${this.full}, so the oldest would be dropped`, this.remedy)
      : undefined;
  }

  /** Like `take`, for a copy at QoS 0, which displaces only others at QoS 0. */
  takeQos0(bytes: number, rivals: number): Forecast | undefined {
    const admission = this.admissionBehind(0, bytes);
    if (admission === 'fits') return this.take(bytes, rivals);
    if (admission === 'refused' || !this.held.mayHaveQos0) return this.refusal();
    return maybe(
      'queue-full',
      `${this.full}, so the message needs the place of others at QoS 0`,
      this.remedy,
    );
  }

  /** Returns true if a copy of `bytes` behind `others` of the same size would exceed a limit that the operator has set. */
  reachesStrictLimit(others: number, bytes: number): boolean {
    const { held } = this;
    return exceedsStrictLimit(held.limits, held.messages + others, held.bytes + others * bytes, bytes);
  }

  private admissionBehind(others: number, bytes: number): Admission {
    const { messages, limits } = this.held;
    const [count, queuedBytes] = [messages + others, this.held.bytes + others * bytes];
    if (this.reachesStrictLimit(others, bytes)) this.bound = 'limits';
    else if (this.quotaBytes > 0 && bytes * (others + 1) <= this.growthBytes) return 'fits';
    else if (admissionOf(limits, count, queuedBytes, bytes) === 'fits') return 'fits';
    const admission = admissionOf(fullSizeOf(limits, count, queuedBytes), count, queuedBytes, bytes);
    return admission !== 'refused' && limits.queueDropPolicy === 'oldest' ? 'displaces' : 'refused';
  }

  refusal(): Forecast {
    const { messages, bytes } = this.held;
    const cause =
      this.bound === 'budget'
        ? `its queue holds ${counted(messages, 'message')} of ${bytes} bytes, and the node's budget for connected sessions has no more room for it`
        : this.full;
    return dropped('queue_full', cause, this.remedy);
  }

  private get full(): string {
    return `its queue is full with ${counted(this.held.messages, 'message')} of ${this.held.bytes} bytes`;
  }

  private get remedy(): string {
    return `${this.cure}, or ${remedyFor(this.bound, this.queue)}.`;
  }

  private get cure(): string {
    const { session } = this;
    if (session === undefined) return 'Let the client connect';
    if (session.clientId.startsWith(QUEUE_ID_PREFIX)) return 'Start more workers';
    return session.connection.policy.ofTenant === null
      ? 'Make the client acknowledge faster'
      : "Restore the bridge's connection";
  }
}

function heldInMemory({ connection, queue }: Session): Held {
  const policy = queuePolicyOf(connection.policy.limits, 'clean', connection.policy.queueLimits);
  const isAtLimit = exceedsStrictLimit(policy.limits, queue.queuedCount, queue.queuedBytes, 1);
  return {
    messages: queue.queuedCount,
    bytes: queue.queuedBytes,
    limits: policy.limits,
    bound: isAtLimit ? 'limits' : boundOf(policy, 0),
    allowanceBytes: policy.budgetBytes || undefined,
  };
}
