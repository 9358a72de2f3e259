import type { Log } from '../../base/env.js';
import { DROP, DROPS } from '../../base/metrics.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../contract/dead-letters.js';
import type { FullQueue } from '../../contract/events.js';
import { QUEUE_ID_PREFIX } from '../../contract/queues.js';
import type { Publication } from '../publish/publication.js';
import type { Policy } from '../tenants/policy.js';
import type { Session } from './session.js';

const WINDOW_MS = 60_000;
/** The most sessions that are logged per `WINDOW_MS`. The metrics count every drop. */
const NAMED_MAX = 20;

/** A queue is bounded either by the limits of one session, or by the node's budget for connected sessions. */
export type QueueBound = 'limits' | 'budget';

/** Counts and reports a message that the queue of a transient session has dropped. */
export function countQueueDrop(session: Session, publication: Publication, bound: QueueBound): void {
  const { shard, connection } = session;
  shard.counters.values[DROPS + DROP.QUEUE_FULL]! += 1;
  connection.queueDropped++;
  session.router.dropLog?.queueFull(session.tenant.name, session.clientId, bound);
  shard.monitor?.droppedFor(connection, publication, 'queue_full');
}

/** Logs the sessions whose queues are full, each at most once a minute, and reports them for the alarm. */
export class DropLog {
  private readonly log: Log;
  private readonly policyOf: (tenant: string) => Policy;
  private readonly nowMs: () => number;
  report: ((queue: FullQueue) => void) | undefined;
  private readonly named = new Set<string>();
  private sinceMs = 0;

  constructor(log: Log, policyOf: (tenant: string) => Policy, nowMs: () => number) {
    this.log = log;
    this.policyOf = policyOf;
    this.nowMs = nowMs;
  }

  /** Reports that a session's full queue has dropped a message. `isRefusal` says that a store has dropped the new one. */
  queueFull(tenant: string, clientId: string, bound: QueueBound, isRefusal = false): void {
    const nowMs = this.nowMs();
    if (nowMs - this.sinceMs >= WINDOW_MS) {
      this.named.clear();
      this.sinceMs = nowMs;
    }
    if (this.named.size >= NAMED_MAX) return;
    const name = `${tenant}\0${clientId}`;
    if (this.named.has(name)) return;
    this.named.add(name);
    const policy = this.policyOf(tenant);
    const { queueMessagesMax, queueBytesMax, queueDropPolicy, connectedQueuesBytesMax } = policy.limits;
    const values =
      bound === 'budget' ? { connectedQueuesBytesMax } : { queueMessagesMax, queueBytesMax, queueDropPolicy };
    const ownRemedy = ownRemedyFor(clientId);
    const remedy =
      ownRemedy ?? (isRefusal ? backlogRemedyFor(bound, policy) : undefined) ?? remedyFor(bound, policy);
    this.log.warn(
      { tenant, clientId, ...(ownRemedy === undefined && values) },
      `a session is losing messages because its queue is full; ${remedy}`,
    );
    this.report?.({ tenant, clientId, remedy, failsPublishers: isRefusal && ownRemedy === undefined });
  }
}

/** The limits of the node and of the tenant do not apply to the sessions of queues and bridges. */
function ownRemedyFor(clientId: string): string | undefined {
  if (clientId.startsWith(DEAD_LETTERS_ID_PREFIX))
    return 'send the dead letters again, or raise limits.deadLetterBytesMax';
  if (clientId.startsWith(QUEUE_ID_PREFIX))
    return "raise the queue's messagesMax or bytesMax, or enlarge the disk if neither is set";
  if (clientId.startsWith(BRIDGE_ID_PREFIX))
    return "raise the bridge's queueMessagesMax or queueBytesMax, or enlarge the disk if neither is set";
  return undefined;
}

/** Returns undefined unless stored queues grow with the disk. Setting a limit would end that. */
function backlogRemedyFor(bound: QueueBound, { limits, queueLimits }: Policy): string | undefined {
  if (queueLimits !== undefined) return undefined;
  if (bound === 'budget') return limits.backlogWhileConnected ? 'enlarge the disk' : undefined;
  return limits.backlogAwaySecondsMax > 0
    ? 'raise limits.backlogAwaySecondsMax, or enlarge the disk'
    : undefined;
}

function remedyFor(bound: QueueBound, { limits, queueLimits }: Policy): string {
  if (bound === 'budget') return 'raise limits.connectedQueuesBytesMax';
  const raise = 'raise limits.queueMessagesMax or limits.queueBytesMax';
  if (queueLimits !== undefined) return `${raise} in the settings of its tenant`;
  if (limits.connectedQueuesBytesMax === 0) return raise;
  return `${raise}, and set limits.connectedQueuesBytesMax so that connected sessions keep their budget`;
}
