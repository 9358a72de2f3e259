import { ByteWriter } from '../../../common/base/bytes.js';
import { LEAVING_SESSIONS, OWN_SESSIONS, SESSION_KIND, SESSIONS } from '../../../common/base/metrics.js';
import type { IdRelease } from '../../../common/contract/session-dict.js';
import type { StoredClients } from '../../../common/contract/stored-clients.js';
import { type HashKeys, hashBytes } from '../../../common/topic/hash.js';
import { Owners } from '../auth/owners.js';
import type { WillRights } from '../auth/will-rights.js';
import type { SharedUsage } from '../connection/admission.js';
import type { Io } from '../connection/connection-output.js';
import { Conflation } from '../delivery/conflation.js';
import { GroupMoves } from '../delivery/group-moves.js';
import { InboxQueues } from '../delivery/inbox-queues.js';
import type { MemoryQueues } from '../delivery/memory-queue.js';
import { QueueBudget } from '../delivery/queue-budget.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { Publication } from '../message/publication.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import type { Cluster } from '../publish/cluster.js';
import type { Flusher } from '../publish/flusher.js';
import { Overtaking } from '../retained/overtaking.js';
import { Repairs } from '../retained/repair.js';
import type { Router } from '../routing/router.js';
import type { Statuses } from '../status/statuses.js';
import type { ShardTenants } from '../tenants/shard-tenants.js';
import type { Turns } from '../thread/turns.js';
import type { ClientIds } from './client-ids.js';
import { ClosingSessions } from './closing.js';
import type { QueueFilters, QueueMembers } from './queue-members.js';
import type { Session } from './session.js';
import { SessionIndex } from './session-index.js';

/** `ByteWriter.text` writes the length in this many bytes. */
const TEXT_LENGTH_BYTES = 4;

type Parts = Pick<
  ShardSessions,
  | 'io'
  | 'hooks'
  | 'dispatcher'
  | 'cluster'
  | 'flusher'
  | 'tenants'
  | 'willRights'
  | 'clientIds'
  | 'stored'
  | 'statuses'
> & {
  readonly keys: HashKeys;
  readonly sharedUsage: SharedUsage | undefined;
};

/** The connected sessions of one thread, and the parts that they share. */
export class ShardSessions extends SessionIndex<Session> {
  readonly io: Io;
  readonly hooks: ThreadHooks;
  readonly dispatcher: Dispatcher;
  /** Null on a standalone node. */
  readonly cluster: Cluster | null;
  readonly flusher: Flusher;
  readonly tenants: ShardTenants;
  readonly willRights: WillRights;
  readonly clientIds: ClientIds;
  /** Tells which clients certainly have no stored session. Undefined in a cluster, where the store must be asked. */
  readonly stored: StoredClients | undefined;
  readonly owners = new Owners();
  readonly closing = new ClosingSessions();
  readonly memoryQueues: MemoryQueues;
  readonly inboxQueues: InboxQueues;
  readonly statuses: Statuses;
  readonly conflation: Conflation;
  readonly repairs: Repairs;
  readonly overtaking: Overtaking;
  /** These two are null until the node has a queue of jobs. */
  queues: QueueFilters | null = null;
  queueMembers: QueueMembers | null = null;
  /** The object that is refilled for each PUBLISH, as long as no message has to wait. */
  reusablePublication = new Publication();
  private readonly keys: HashKeys;
  private readonly idWriter = new ByteWriter(256);

  constructor(parts: Parts) {
    super();
    const { io } = parts;
    this.io = io;
    this.hooks = parts.hooks;
    this.dispatcher = parts.dispatcher;
    this.cluster = parts.cluster;
    this.flusher = parts.flusher;
    this.tenants = parts.tenants;
    this.willRights = parts.willRights;
    this.clientIds = parts.clientIds;
    this.stored = parts.stored;
    this.keys = parts.keys;
    const budget = new QueueBudget(io.limits, io.counters, io.ledger.accounts.queues, parts.sharedUsage);
    this.memoryQueues = { budget, moves: new GroupMoves(io, budget) };
    this.inboxQueues = new InboxQueues(io.turns, io.pressure);
    this.statuses = parts.statuses;
    this.repairs = new Repairs(io.ledger.accounts.missed, parts.keys);
    this.overtaking = new Overtaking(parts.keys);
    this.conflation = new Conflation(io, parts.dispatcher);
  }

  get turns(): Turns {
    return this.io.turns;
  }

  get router(): Router {
    return this.dispatcher.router;
  }

  /** True while an ended session moves its QoS 0 messages to the inbox (delivery/qos0-paths.ts). */
  get hasLeaving(): boolean {
    return this.io.counters.values[LEAVING_SESSIONS]! > 0;
  }

  /** Counts a session that has opened or ended in the metrics. */
  count({ queue, connection }: Session, change: 1 | -1): void {
    const { values } = this.io.counters;
    values[SESSIONS + (queue.isStored ? SESSION_KIND.PERSISTENT_ONLINE : SESSION_KIND.TRANSIENT)]! += change;
    if (connection.policy.ofTenant !== null) values[OWN_SESSIONS]! += change;
  }

  /** Releases a client id. Nothing of the connection's session may be left on the shard. */
  releaseClientId(ownership: IdRelease): void {
    this.clientIds.release(ownership);
    this.closing.end(ownership.connection);
  }

  sourceKeyOf(clientId: string): number {
    const { bytes, length } = this.idWriter.reset().text(clientId);
    return hashBytes(this.keys, bytes, TEXT_LENGTH_BYTES, length) >>> 0;
  }

  /** Allocates a new reusable publication, because a publisher has kept the current one. */
  replaceReusable(): void {
    this.reusablePublication.holdIn(this.io.outbox.received);
    this.reusablePublication = new Publication();
  }

  tick(): void {
    this.memoryQueues.moves.tick();
    this.memoryQueues.budget.tick();
    this.io.overflows.tick(this.memoryQueues.budget.freeShare());
    this.repairs.tick();
    this.conflation.tick();
    this.inboxQueues.tick();
    this.statuses.tick();
  }
}
