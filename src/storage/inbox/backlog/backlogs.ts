import { ByteReader } from '../../../common/base/bytes.js';
import { admissionOf, exceedsStrictLimit, STRICT } from '../../../common/base/queue-limits.js';
import { boundOf } from '../../../common/base/queue-policy.js';
import type { StoredQueue } from '../../../common/clients/forecast.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { FillingQueue } from '../../../common/contract/events.js';
import { QOS0_MODE } from '../../../common/contract/qos0.js';
import { remedyFor } from '../../../common/contract/queue-remedies.js';
import { ABANDONED_MS } from '../../../common/contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { onlyKey } from '../../kv/kv.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { type Client, nameOf } from '../format/keys.js';
import { WHOLE_BUDGET } from '../format/queue-commands.js';
import { READ } from '../format/read-kinds.js';
import {
  diskBytesOf,
  growthBytesOf,
  offlineGrowthBytesOf,
  QOS0_SIZE_PER_CAPACITY,
  SIZE_PER_CAPACITY,
} from '../state/backlog-capacity.js';
import {
  awayMsOf,
  budgetPartOf,
  isAbandoned,
  isLongOffline,
  offlineMsOf,
  policyOf,
} from '../state/growth.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import { type CapacityGrants, capacityOf, metaOf } from './capacity-grants.js';
import type { DiskRoom } from './disk-room.js';
import { FillForecast, type FillSample } from './fill-forecast.js';
import type { ProposalLimits } from './proposal-limits.js';
import { RoomNeeds } from './room-needs.js';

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

/** The store follows this many queues, and prefers the broker's own and the largest. Abandoned ones get half. */
const WATCHED_MAX = 1024;
const REPORTED_MAX = 3;
/** A queue needs room for this part of its size, and for so many seconds at its present rate. */
const NEEDED_SHARE = 1 / 4;
const NEEDED_SECONDS = 10;
/** It needs the room of the sessions that have been offline for long this much earlier than it counts as one. */
const LEAD_MS = 60_000;

/** Tells how far queues are from their bounds: for Explain, for publishers that wait, and for the alarm `backlogs`. */
export class Backlogs {
  readonly needs = new RoomNeeds();
  /** True if, in the last second, the disk had no room for a queue whose session has been offline for long. */
  hasStoppedOffline = false;
  private readonly context: BacklogsContext;
  /** The filling queues that have got a message in this second. */
  private readonly noted = new Set<SessionRecord>();
  private largestBytes = 0;
  private secondMs = 0;
  private watched = new Map<
    string,
    { readonly client: Client; readonly forecast: FillForecast; readonly queueBytes: number }
  >();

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
    const notedMax = offlineMsOf(session, this.secondMs) >= ABANDONED_MS ? WATCHED_MAX / 2 : WATCHED_MAX;
    if (this.noted.size < notedMax || isLargest || (session.queueLimits !== undefined && session.isOwn))
      this.noted.add(session);
  }

  /** Samples the queues. Every replica does that, so that a new leader knows their rates, but only the leader reports. */
  second(): void {
    const { watched: before, context } = this;
    this.secondMs = context.nowMs();
    this.hasStoppedOffline = false;
    if (before.size + this.noted.size === 0) return;
    for (const session of this.noted) this.noteNeed(session);
    const filling: FillingQueue[] = [];
    const sessions = this.takeCandidates();
    this.watched = new Map();
    for (const session of sessions) {
      const { tenant, clientId, queueMessages: messages, queueBytes } = session;
      const replica = context.replicaOf(session);
      if (replica === undefined) continue;
      const { bound } = this.describe(session);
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
        this.watched.set(nameOf(tenant, clientId), { client: { tenant, clientId }, forecast, queueBytes });
    }
    filling.sort((one, other) => one.leftMs - other.leftMs);
    if (filling.length > 0) context.onFillingQueues?.(filling.slice(0, REPORTED_MAX));
  }

  /** Takes note of the room that a queue which has just got a message will soon need. */
  private noteNeed(session: SessionRecord): void {
    const { grants, replicaOf } = this.context;
    const { tenant, clientId, queueBytes, queueMessages } = session;
    const replica = replicaOf(session);
    if (replica === undefined || isAbandoned(session, this.secondMs, metaOf(replica))) return;
    const { bound } = this.describe(session);
    if (bound !== 'disk' && bound !== 'quota') return;
    const grownBytes = Math.max(
      0,
      queueBytes - (this.watched.get(nameOf(tenant, clientId))?.queueBytes ?? queueBytes),
    );
    const bytes = queueBytes * NEEDED_SHARE + grownBytes * NEEDED_SECONDS;
    const isLong = isLongOffline(session, this.secondMs + LEAD_MS, replica.descriptor!.version);
    const { ownRoom, offlineQuotas: quotas } = grants;
    const diskBytes = diskBytesOf((queueMessages * bytes) / Math.max(1, queueBytes), bytes);
    this.needs.note(undefined, diskBytes, growthBytesIn(ownRoom, session, isLong), ownRoom.offlineBytesMax);
    if (isLong)
      this.needs.note(tenant, bytes, quotas.leftBytesOf(tenant) - queueBytes, quotas.bytesMaxOf(tenant));
  }

  private isLongOffline(session: SessionRecord, { descriptor }: Replica): boolean {
    return isLongOffline(session, this.context.nowMs(), descriptor!.version);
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
        : growthBytesIn(grants.roomFor(replica), session, this.isLongOffline(session, replica)),
      leftGrowthMs: growthSeconds * 1000 - awayMsOf(session, nowMs()),
    };
  }
}

function growthBytesIn(room: DiskRoom, session: SessionRecord, isLong: boolean): number {
  return isLong
    ? offlineGrowthBytesOf(session, room.offlineLeftBytes)
    : growthBytesOf(session, room.capacityBytes);
}
