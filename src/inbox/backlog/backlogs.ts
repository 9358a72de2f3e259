import { ByteReader } from '../../base/bytes.js';
import { admissionOf, exceedsStrictLimit, STRICT } from '../../base/queue-limits.js';
import { boundOf } from '../../base/queue-policy.js';
import type { StoredQueue } from '../../clients/forecast.js';
import { STATUS } from '../../contract/contract.js';
import type { FillingQueue } from '../../contract/events.js';
import { QOS0_MODE } from '../../contract/qos0.js';
import { remedyFor } from '../../contract/queue-remedies.js';
import { ABANDONED_MS } from '../../contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { onlyKey } from '../../kv/kv.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { type Client, nameOf } from '../format/keys.js';
import { WHOLE_BUDGET } from '../format/queue-commands.js';
import { READ } from '../format/read-kinds.js';
import {
  growthBytesOf,
  offlineGrowthBytesOf,
  QOS0_SIZE_PER_CAPACITY,
  SIZE_PER_CAPACITY,
} from '../state/backlog-capacity.js';
import { awayMsOf, budgetPartOf, isLongOffline, offlineMsOf, policyOf } from '../state/growth.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import { type CapacityGrants, capacityOf } from './capacity-grants.js';
import type { DiskRoom } from './disk-room.js';
import { FillForecast, type FillSample } from './fill-forecast.js';
import type { ProposalLimits } from './proposal-limits.js';

export interface BacklogsContext {
  readonly engine: KvReader;
  readonly reads: RangeReads;
  readonly limits: ProposalLimits;
  readonly grants: CapacityGrants;
  /** Receives the queues that will be full first, once a second while there are any. */
  readonly onFillingQueues?: ((queues: readonly FillingQueue[]) => void) | undefined;
  sessions(): Sessions;
  replicaOf(client: Client): Replica | undefined;
  nowMs(): number;
  monotonicMs(): number;
}

/** The store follows this many queues, and prefers the broker's own and the largest. */
const WATCHED_MAX = 1024;
const REPORTED_MAX = 3;
/** A queue wants room before it reaches its bound: as much as it would need if it were this many times as large. */
const WANTED_SIZES = 4;

/** Tells how far queues are from their bounds: for Explain, for publishers that wait, and for the alarm `backlogs`. */
export class Backlogs {
  /** The most further disk space that a growing queue wanted in the last second, unless its session is abandoned. */
  wantedBytes = 0;
  /** The same for the room in each tenant's quota that sessions have once they have been offline for long. */
  readonly wantedQuotaBytes = new Map<string, number>();
  /** True if, in that second, the disk had no room for a queue whose session has been offline for long. */
  hasStoppedOffline = false;
  private readonly context: BacklogsContext;
  /** The filling queues that have got a message in this second. */
  private readonly noted = new Set<SessionRecord>();
  private largestBytes = 0;
  private watched = new Map<string, { readonly client: Client; readonly forecast: FillForecast }>();

  constructor(context: BacklogsContext) {
    this.context = context;
    context.reads.serve(READ.HAS_CAPACITY, read => this.serveHasCapacity(read));
  }

  /** Describes a session's queue with the bounds that this store's next proposal would give it. */
  describe(session: SessionRecord): Omit<StoredQueue, 'isUnavailable'> {
    const { limits, replicaOf, nowMs } = this.context;
    const policy = policyOf(session, limits.settings);
    const {
      queueMessagesMax,
      queueBytesMax,
      queueDropPolicy,
      strictLimits,
      waitsWhenFull = false,
    } = policy.limits;
    const isAtLimit = exceedsStrictLimit(policy.limits, session.queueMessages, session.queueBytes, 1);
    const replica = replicaOf(session);
    const capacity = replica && capacityOf(replica);
    const shares = capacity?.grant.shares ?? WHOLE_BUDGET;
    const isLong = replica !== undefined && this.isLongOffline(session, replica);
    const bound = isAtLimit ? 'limits' : boundOf(policy, awayMsOf(session, nowMs()));
    const quotaBytes = isLong ? capacity!.quotaGrowthBytesOf(session) : Number.POSITIVE_INFINITY;
    const growthBytes = (sizePerCapacity = SIZE_PER_CAPACITY) =>
      capacity && bound === 'disk'
        ? Math.min(quotaBytes, capacity.growthBytesOf(session, sizePerCapacity, isLong))
        : undefined;
    return {
      messages: session.queueMessages,
      bytes: session.queueBytes,
      limits: { queueMessagesMax, queueBytesMax, queueDropPolicy, strictLimits, waitsWhenFull },
      bound: growthBytes() === quotaBytes ? 'quota' : bound,
      hasOwnLimits: session.queueLimits !== undefined,
      allowanceBytes: policy.budgetBytes > 0 ? budgetPartOf(session, policy.budgetBytes, shares) : undefined,
      growthBytes: growthBytes(),
      qos0:
        session.qos0Mode === QOS0_MODE.OFF ? undefined : { growthBytes: growthBytes(QOS0_SIZE_PER_CAPACITY) },
      mayHaveQos0: session.mayHaveQos0 || undefined,
    };
  }

  /** Answers INBOX_HAS_CAPACITY from the session's range, local or remote. */
  requestHasCapacity(request: Uint8Array, reply: (body: Uint8Array) => void): void {
    const { reads, sessions } = this.context;
    const names = new ByteReader(request);
    const span = onlyKey(sessions().keys.client(names.text(), names.text()));
    reads.request({ kind: READ.HAS_CAPACITY, span, body: copyOf(request) }, response =>
      reply(response?.body ?? Uint8Array.of(STATUS.NO_QUORUM)),
    );
  }

  private serveHasCapacity({ body, respond }: ServedRead): void {
    const names = new ByteReader(body);
    const session = this.context.sessions().load(names.text(), names.text(), this.context.engine);
    const isFull = session !== undefined && this.holdsPublishers(session);
    if (isFull) this.note(session);
    respond(Uint8Array.of(isFull ? STATUS.FULL : STATUS.OK));
  }

  private holdsPublishers(session: SessionRecord): boolean {
    const { queueLimits, queueMessages, queueBytes } = session;
    return (
      queueLimits?.waitsWhenFull === true &&
      admissionOf(queueLimits, queueMessages, queueBytes, 1) !== 'fits' &&
      (this.describe(session).growthBytes ?? 0) <= 0
    );
  }

  /** Takes note of a queue that is filling. It is called for each of its messages. */
  note(session: SessionRecord): void {
    const isLargest = session.queueBytes > this.largestBytes;
    if (isLargest) this.largestBytes = session.queueBytes;
    if (this.noted.size < WATCHED_MAX || isLargest || (session.queueLimits !== undefined && session.isOwn))
      this.noted.add(session);
  }

  /** Samples the queues. Every replica does that, so that a new leader knows their rates, but only the leader reports. */
  second(): void {
    const { watched: before, context } = this;
    this.wantedBytes = 0;
    this.wantedQuotaBytes.clear();
    this.hasStoppedOffline = false;
    if (before.size + this.noted.size === 0) return;
    const filling: FillingQueue[] = [];
    const sessions = this.takeCandidates();
    this.watched = new Map();
    for (const session of sessions) {
      const { tenant, clientId, queueMessages: messages } = session;
      const replica = context.replicaOf(session);
      if (replica === undefined) continue;
      const { bound } = this.describe(session);
      if (bound === 'disk' || bound === 'quota') this.noteWanted(session, replica);
      // An own session without a connection is a leftover or holds dead letters, and has findings of its own.
      if (session.isOwn && !session.isAttached) continue;
      const sample = this.sampleOf(session, replica);
      const forecast = before.get(nameOf(tenant, clientId))?.forecast ?? new FillForecast(sample);
      forecast.add(sample);
      this.hasStoppedOffline ||=
        bound === 'disk' && forecast.hasDropped && this.isLongOffline(session, replica);
      const { warning } = forecast;
      const waitsWhenFull = session.queueLimits?.waitsWhenFull === true;
      // The alarm `full-queues` reports a queue that is losing messages.
      const isReported =
        warning !== undefined && (waitsWhenFull || (warning.leftMs > 0 && !forecast.hasDropped));
      if (isReported && replica.isLeader)
        filling.push({
          tenant,
          clientId,
          messages,
          waitsWhenFull,
          ...warning,
          remedy: this.remedyFor(session, warning.bound),
        });
      if (isReported || !forecast.isIdle)
        this.watched.set(nameOf(tenant, clientId), { client: { tenant, clientId }, forecast });
    }
    filling.sort((one, other) => one.leftMs - other.leftMs);
    if (filling.length > 0) context.onFillingQueues?.(filling.slice(0, REPORTED_MAX));
  }

  private noteWanted(session: SessionRecord, replica: Replica): void {
    const { grants, nowMs } = this.context;
    if (offlineMsOf(session, nowMs()) >= ABANDONED_MS) return;
    const leftBytes = this.growthBytesIn(grants.ownRoom, session, replica, SIZE_PER_CAPACITY / WANTED_SIZES);
    this.wantedBytes = Math.max(this.wantedBytes, -leftBytes);
    if (!this.isLongOffline(session, replica)) return;
    const { tenant, queueBytes } = session;
    const quotaBytes = WANTED_SIZES * queueBytes - grants.offlineQuotas.leftBytesOf(tenant);
    if (quotaBytes > (this.wantedQuotaBytes.get(tenant) ?? 0)) this.wantedQuotaBytes.set(tenant, quotaBytes);
  }

  private isLongOffline(session: SessionRecord, { descriptor }: Replica): boolean {
    return isLongOffline(session, this.context.nowMs(), descriptor!.version);
  }

  private growthBytesIn(
    room: DiskRoom,
    session: SessionRecord,
    replica: Replica,
    sizePerCapacity?: number,
  ): number {
    return this.isLongOffline(session, replica)
      ? offlineGrowthBytesOf(session, room.offlineLeftBytes, sizePerCapacity)
      : growthBytesOf(session, room.capacityBytes, sizePerCapacity);
  }

  /** Without a strict limit, a queue that stops at its limits has a part of the budget, or is past its time of growth. */
  private remedyFor(session: SessionRecord, bound: FillingQueue['bound']): string {
    const node = this.context.limits.settings;
    const policy = policyOf(session, node);
    const queue = { clientId: session.clientId, hasOwnLimits: session.queueLimits !== undefined, node };
    const isByGrowth = bound === 'limits' && !policy.limits.strictLimits;
    return remedyFor(isByGrowth ? boundOf(policy, Number.MAX_VALUE) : bound, queue);
  }

  private takeCandidates(): SessionRecord[] {
    const { sessions, engine } = this.context;
    const clients = [...this.noted, ...Array.from(this.watched.values(), ({ client }) => client)];
    this.noted.clear();
    this.largestBytes = 0;
    const found = clients.flatMap(({ tenant, clientId }) => sessions().load(tenant, clientId, engine) ?? []);
    return [...new Set(found)]
      .sort((one, other) => Number(other.isOwn) - Number(one.isOwn) || other.queueBytes - one.queueBytes)
      .slice(0, WATCHED_MAX);
  }

  private sampleOf(session: SessionRecord, replica: Replica): FillSample {
    const { limits, grants, nowMs, monotonicMs } = this.context;
    const { queueMessages, queueBytes } = session;
    const { limits: queueLimits, budgetBytes, growthSeconds } = policyOf(session, limits.settings);
    const strictLimits = queueLimits.strictLimits ?? 0;
    return {
      atMs: monotonicMs(),
      areMessagesStrict: (strictLimits & STRICT.MESSAGES) !== 0,
      areBytesStrict: (strictLimits & STRICT.BYTES) !== 0,
      messages: queueMessages,
      dropped: session.dropped,
      leftMessages: queueLimits.queueMessagesMax - queueMessages,
      leftBytes: queueLimits.queueBytesMax - queueBytes,
      leftBudgetBytes: budgetPartOf(session, budgetBytes, capacityOf(replica).grant.shares) - queueBytes,
      leftDiskBytes: this.holdsPublishers(session)
        ? 0
        : this.growthBytesIn(grants.roomFor(replica), session, replica),
      leftGrowthMs: growthSeconds * 1000 - awayMsOf(session, nowMs()),
    };
  }
}
