/**
 * Ends abandoned sessions while something is short, the largest first. No index holds sessions by their age or size, so a
 * shortage starts a search of the store's replicas, in steps, and nothing else has a cost.
 *
 * A store searches all its replicas, because its own disk or memory may be the one that is short. The replicas of a range
 * choose the same sessions, and each command checks again that its sessions are abandoned.
 */
import type { RequestOf, ResponseOf } from '../../../common/clients/requests.js';
import { isQuota, type Shortage, type ShortageKind } from '../../../common/contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { intersection, overlap } from '../../kv/kv.js';
import type { DueStep, DueWork } from '../../kv/propose/due-work.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { metaOf } from '../backlog/capacity-grants.js';
import { type Client, InboxKeys, KIND } from '../format/keys.js';
import { evictCommand } from '../format/queue-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { recordsByClient } from '../state/client-walk.js';
import { isAbandoned } from '../state/growth.js';
import { diskBytesOfQueue } from '../state/queue-space.js';
import { measureSession } from '../state/session-memory.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';

export interface EvictionsContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly engine: KvReader;
  readonly dueWork: DueWork;
  /** Without a disk, queues take memory. */
  readonly hasDisk: boolean;
  sessions(): Sessions;
  replicaOf(client: Client): Replica | undefined;
  nowMs(): number;
  monotonicMs(): number;
}

/** An abandoned session, with the amount that its end would free. */
interface Candidate extends Client {
  readonly detachedAtMs: number;
  readonly amount: number;
}

type Pause = { untilMs: number };

/** Each `yield` waits for a step that has units left. */
type Work = Generator<undefined, void, DueStep>;

/** One search ranks at most this many sessions, which bounds its memory. */
const EVICTED_MAX = 8192; // @tiny 2 8
const EVICTED_PER_COMMAND = 20; // @tiny 1 2
const READ_UNITS = 8;
/** The work of ending a session. That makes garbage for each filter, of which short memory can take little. */
const unitsOf = (kind: ShortageKind): number => (kind === 'memory' ? 64 : 8);
/** Memory cannot wait for a longer search, so from then on sessions end as they are found. */
const MEMORY_SEARCH_MS = 1000;
/** After an eviction, the measurements of all threads and nodes need this long to show what it has freed. */
const SETTLE_MS = 3000;
/** A search without a result is repeated only after a pause, which grows with the number of sessions. */
const PAUSE_MS_PER_SESSION = 1;

export class Evictions {
  private readonly context: EvictionsContext;
  private readonly keys = new InboxKeys();
  /** The time until which each shortage gets no search. The object also owns its job, so that it has one at most. */
  private readonly pauses = new Map<string, Pause>();

  constructor(context: EvictionsContext) {
    this.context = context;
  }

  /** Starts a search, unless the same shortage has just had one. Call it again for as long as the shortage lasts. */
  relieve(shortage: Shortage): void {
    const pause = this.pauseOf(shortage.kind, shortage.tenant);
    const nowMs = this.context.monotonicMs();
    if (pause.untilMs > nowMs) return;
    const work = this.search(shortage, pause, nowMs);
    this.context.dueWork.add('cleanup', pause, step => {
      while (step.left > 0) if (work.next(step).done) return false;
      return true;
    });
  }

  isAbandoned(session: SessionRecord): boolean {
    const replica = this.context.replicaOf(session);
    return replica !== undefined && isAbandoned(session, this.context.nowMs(), metaOf(replica));
  }

  /** Ends the listed sessions that are still abandoned, in the ranges that this store leads. Returns which are gone there. */
  async endOnRequest({ clients: all }: RequestOf<'endAbandoned'>): Promise<ResponseOf<'endAbandoned'>> {
    const { proposer, replicaOf, nowMs, sessions, engine } = this.context;
    const clients = all.filter(client => replicaOf(client)?.isLeader);
    const ends = [...Map.groupBy(clients, client => replicaOf(client)!.heldBoundary!)].map(
      ([range, some]) => {
        const command = evictCommand({ nowMs: nowMs(), kind: undefined, clients: some });
        const request = new RangeRequest(NO_CALLER, 0, command);
        return new Promise(done => proposer.scatter(request, range, part => part.raw(command), done));
      },
    );
    await Promise.all(ends);
    return clients.map(({ tenant, clientId }) => [clientId, !sessions().load(tenant, clientId, engine)]);
  }

  /** Takes note of an eviction by any store. It outdates the searches for that shortage. */
  evicted(kind: ShortageKind, tenant: string): void {
    this.pauseOf(kind, tenant).untilMs = this.context.monotonicMs() + SETTLE_MS;
  }

  private pauseOf(kind: ShortageKind, tenant = ''): Pause {
    return this.pauses.getOrInsert(isQuota(kind) ? `${kind} ${tenant}` : kind, { untilMs: 0 });
  }

  private *search(
    { kind, tenant: only, amount: wanted, amountMin }: Shortage,
    pause: Pause,
    beganMs: number,
  ): Work {
    const { monotonicMs } = this.context;
    const largest: Candidate[] = [];
    const trim = () => largest.sort(byRank).splice(EVICTED_MAX);
    let [visited, total, freed] = [0, 0, 0];
    const takeLargest = () => {
      trim();
      const last = largest.findIndex(({ amount }) => (freed += amount) >= wanted);
      return largest.splice(0).slice(0, last < 0 ? undefined : last + 1);
    };
    for (const session of this.sessionsOf(only)) {
      const { tenant, clientId, detachedAtMs } = session;
      const amount = this.isAbandoned(session) ? this.amountOf(session, kind) : 0;
      visited++;
      total += amount;
      if (amount > 0 && largest.push({ tenant, clientId, detachedAtMs, amount }) > 2 * EVICTED_MAX) trim();
      (yield).left -= amount > 0 ? READ_UNITS : 1;
      if (freed === 0 && pause.untilMs > beganMs) return;
      const isLate = kind === 'memory' && total >= amountMin && monotonicMs() >= beganMs + MEMORY_SEARCH_MS;
      if (isLate && largest.length >= EVICTED_PER_COMMAND) yield* this.end(kind, takeLargest());
      if (freed >= wanted) return;
    }
    pause.untilMs = monotonicMs() + SETTLE_MS + (total < amountMin ? visited * PAUSE_MS_PER_SESSION : 0);
    if (total >= amountMin) yield* this.end(kind, takeLargest());
  }

  private *end(kind: ShortageKind, all: readonly Client[]): Work {
    const { proposer, replicaOf, nowMs } = this.context;
    for (const [range, ofRange] of Map.groupBy(all, client => replicaOf(client)?.heldBoundary))
      for (let at = 0; at < ofRange.length && range !== undefined; at += EVICTED_PER_COMMAND) {
        const clients = ofRange.slice(at, at + EVICTED_PER_COMMAND);
        const step = yield;
        step.left -= clients.length * unitsOf(kind);
        step.propose(proposer, range, evictCommand({ nowMs: nowMs(), kind, clients }));
      }
  }

  /** Reads the sessions of one tenant, or of all, in the local replicas. It skips the tenants that have none offline. */
  private *sessionsOf(only: string | undefined): Generator<SessionRecord> {
    const { proposer, engine, sessions } = this.context;
    const tenants = only === undefined ? [...sessions().tenantStates.keys()] : [only];
    const ranges = proposer.directory.replicas.map(
      ({ heldBoundary, state }) => [heldBoundary!, state!.coprocessor as InboxCoprocessor] as const,
    );
    for (const [range, { placements, tally }] of ranges)
      for (const tenant of tenants) {
        const clients = this.keys.ofKind(tenant, KIND.CLIENTS);
        if (placements.isMovedOut(tenant) || !overlap(clients, range)) continue;
        const totals = tally.isExact ? tally.byTenant.get(tenant) : undefined;
        if (totals !== undefined && totals.attached === totals.sessions) continue;
        for (const [clientId, record] of recordsByClient(engine, intersection(clients, range)))
          yield sessions().journal.readSession(tenant, clientId, true, record);
      }
  }

  private amountOf(session: SessionRecord, kind: Shortage['kind']): number {
    const { engine, hasDisk } = this.context;
    const sessions = this.context.sessions();
    if (kind === 'persistentSessions') return 1;
    if (kind === 'queuedBytes') return session.queueBytes;
    if (kind === 'disk') return diskBytesOfQueue(session, sessions.journal, engine);
    const { subscriptions, memoryBytes } = measureSession(session, this.keys, engine);
    if (kind === 'subscriptions') return subscriptions;
    return memoryBytes + (hasDisk ? 0 : diskBytesOfQueue(session, sessions.journal, engine));
  }
}

function byRank(one: Candidate, other: Candidate): number {
  return other.amount - one.amount || one.detachedAtMs - other.detachedAtMs;
}
