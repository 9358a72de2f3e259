import type { Log } from '../../../common/base/env.js';
import { type QueueLimits, STRICT } from '../../../common/base/queue-limits.js';
import {
  boundOf,
  type QueueBound,
  type QueueSettings,
  queuePolicyOf,
} from '../../../common/base/queue-policy.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../common/contract/dead-letters.js';
import type { FullQueue } from '../../../common/contract/events.js';
import { NO_CAPACITY } from '../../../common/contract/message.js';
import { remedyFor } from '../../../common/contract/queue-remedies.js';
import { type Features, FOREVER_SECONDS } from '../../config/limits.js';
import { letterBytesMaxOf } from '../../tenants/queue-quota.js';
import type { Quotas } from '../../tenants/settings.js';
import type { TenantQuotas } from '../message/tenant.js';

const WINDOW_MS = 60_000;
/** The most sessions that are logged per `WINDOW_MS`. The metrics count every drop. */
const NAMED_MAX = 20;

/**
 * A queue that drops a message either has only its limits, or has a part in the budget for connected sessions. A stored
 * message at QoS 0 has lower bounds of its own. The full queue of an abandoned session refuses no publisher.
 */
export type DropBound = Extract<QueueBound, 'limits' | 'budget'> | 'qos0' | 'abandoned';

/** The settings of a client and the usage of its tenant, which tell why a queue is full. */
interface Account extends Pick<TenantQuotas, 'noCapacity' | 'hasCapacityForQos0'> {
  /** The name of the client's listener, if that has set the limits of its queue. */
  readonly listener: string | undefined;
  readonly policy: {
    readonly limits: QueueSettings & { readonly deadLetterBytesMax: number };
    readonly queueLimits: QueueLimits | undefined;
    readonly quotas: Quotas;
    readonly features: Features;
  };
}

type AccountOf = (tenant: string, clientId: string) => Account;

/** Logs the sessions whose queues are full, each at most once a minute, and reports them for the alarm. */
export class DropLog {
  private readonly log: Log;
  private readonly accountOf: AccountOf;
  private readonly nowMs: () => number;
  report: ((queue: FullQueue) => void) | undefined;
  private readonly named = new Set<string>();
  private sinceMs = 0;
  private hasWarnedOfQos0 = false;

  constructor(log: Log, accountOf: AccountOf, nowMs: () => number) {
    this.log = log;
    this.accountOf = accountOf;
    this.nowMs = nowMs;
  }

  /** Reports, once, that a range is too old to queue messages at QoS 0. */
  qos0Unsupported(): void {
    if (this.hasWarnedOfQos0) return;
    this.hasWarnedOfQos0 = true;
    this.log.warn({}, 'features.queueQos0 has no effect until the cluster has upgraded its storage format');
  }

  /** Reports that a session of dead letters has no room for the next one. */
  lettersWait(tenant: string, clientId: string): void {
    const remedy = letterRemedyFor(clientId, this.accountOf(tenant, clientId));
    this.log.warn(
      { tenant, clientId, remedy },
      'failed messages wait, because their dead letters have no room',
    );
  }

  /** Reports that a session's full queue has dropped a message. `isRefusal` says that a store has dropped the new one. */
  queueFull(tenant: string, clientId: string, bound: DropBound, isRefusal = false): void {
    const nowMs = this.nowMs();
    if (nowMs - this.sinceMs >= WINDOW_MS) {
      this.named.clear();
      this.sinceMs = nowMs;
    }
    if (this.named.size >= NAMED_MAX) return;
    const name = `${tenant}\0${clientId}`;
    if (this.named.has(name)) return;
    this.named.add(name);
    const account = this.accountOf(tenant, clientId);
    const { queueMessagesMax, queueBytesMax, queueDropPolicy, connectedQueuesBytesMax } =
      account.policy.limits;
    const values =
      bound === 'budget' ? { connectedQueuesBytesMax } : { queueMessagesMax, queueBytesMax, queueDropPolicy };
    // The limits of the node and of the tenant do not apply to the sessions of queues and bridges.
    const isOwn = clientId.startsWith(BRIDGE_ID_PREFIX);
    const isAbandoned = bound === 'abandoned';
    const remedy = isOwn
      ? ownRemedyFor(clientId, account)
      : clientRemedyFor(clientId, account, isAbandoned ? 'limits' : bound, isRefusal || isAbandoned);
    this.log.warn(
      { tenant, clientId, ...(!isOwn && values) },
      `a session is losing messages because its queue is full; ${remedy}`,
    );
    this.report?.({
      tenant,
      clientId,
      remedy,
      failsPublishers: isRefusal && !isOwn,
      ...(isAbandoned && { isAbandoned }),
    });
  }
}

/** This thread does not know whether the queue of a bridge or of jobs may grow. */
function ownRemedyFor(clientId: string, account: Account): string {
  if (clientId.startsWith(DEAD_LETTERS_ID_PREFIX)) return letterRemedyFor(clientId, account);
  const { limits } = account.policy;
  const lift = (bound: QueueBound) => remedyFor(bound, { clientId, hasOwnLimits: true, node: limits });
  return `${lift('limits')}, or ${lift(account.noCapacity & NO_CAPACITY.OTHERS ? 'quota' : 'disk')} if the queue is below those limits`;
}

function letterRemedyFor(clientId: string, { policy: { limits, quotas }, noCapacity }: Account): string {
  const bytesMax = letterBytesMaxOf(limits.deadLetterBytesMax, quotas.queuedBytesMax);
  let bound: QueueBound = bytesMax === limits.deadLetterBytesMax ? 'limits' : 'quota';
  if (bytesMax === Number.POSITIVE_INFINITY) bound = 'disk';
  else if (noCapacity & NO_CAPACITY.LETTERS) bound = 'quota';
  return `send the dead letters again, or ${remedyFor(bound, { clientId, hasOwnLimits: true, node: limits })}`;
}

/** A store's refusal does not say which bound the queue has reached. */
function clientRemedyFor(
  clientId: string,
  { policy, listener, noCapacity, hasCapacityForQos0 }: Account,
  dropBound: Exclude<DropBound, 'abandoned'>,
  isRefusal: boolean,
): string {
  const { limits: node, queueLimits } = policy;
  const lift = (bound: QueueBound) =>
    remedyFor(bound, { clientId, hasOwnLimits: queueLimits !== undefined, listener, node });
  if (dropBound === 'qos0' && !hasCapacityForQos0) return lift('quota');
  if (dropBound !== 'qos0' && !isRefusal) return lift(dropBound);
  const isConnected = dropBound === 'budget';
  const bound = boundOf(queuePolicyOf(node, isConnected ? 'connected' : 'away', queueLimits), 0);
  const { strictLimits } = queueLimits ?? node;
  if (bound === 'limits' || strictLimits === STRICT.BOTH) return lift('limits');
  const remedy = lift(
    noCapacity & (isConnected ? NO_CAPACITY.CONNECTED : NO_CAPACITY.OTHERS) ? 'quota' : bound,
  );
  if (isConnected) return remedy;
  const mayBeByQuota = policy.quotas.queuedBytesMax !== undefined && !(noCapacity & NO_CAPACITY.OTHERS);
  const clauses = [
    ...(mayBeByQuota ? [`${lift('quota')} if offline sessions hold a large part of it`] : []),
    ...(strictLimits ? [`${lift('limits')} if the queue has reached it`] : []),
    ...(node.backlogAwaySecondsMax === FOREVER_SECONDS
      ? []
      : [`${lift('absence')} if its client has been away for longer`]),
  ];
  return clauses.length === 0 ? remedy : `${clauses.join(', ')}, and otherwise ${remedy}`;
}
