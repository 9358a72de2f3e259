/**
 * Ends abandoned sessions while the disk, the memory or a tenant's quota is short, the longest offline first. No index
 * holds sessions by their age, so a shortage starts a search of the store's replicas, in steps, and nothing else has a cost.
 *
 * A store searches all its replicas, because its own disk or memory may be the one that is short. The replicas of a range
 * choose the same sessions, and each command checks again that its sessions are abandoned.
 */
import { ABANDONED_MS, type Shortage, type ShortageKind } from '../../contract/shortages.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { type Boundary, intersection, overlap } from '../../kv/kv.js';
import type { DueStep, DueWork } from '../../kv/propose/due-work.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import { type Client, InboxKeys, KIND } from '../format/keys.js';
import { evictCommand } from '../format/queue-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { diskBytesOf } from '../state/backlog-capacity.js';
import { recordsByClient } from '../state/client-walk.js';
import { offlineMsOf } from '../state/growth.js';
import { SESSION_BYTES, SUBSCRIPTION_BYTES } from '../state/session-memory.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';

export interface EvictionsContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly engine: KvReader;
  readonly dueWork: DueWork;
  /** Without a disk, queues take memory. */
  readonly hasDisk: boolean;
  sessions(): Sessions;
  nowMs(): number;
  monotonicMs(): number;
}

/** An abandoned session, with the amount that its end would free, and the keys of its range. */
interface Candidate extends Client {
  readonly detachedAtMs: number;
  readonly amount: number;
  readonly range: Boundary;
}

interface Survey {
  /** The candidates that have been offline longest, in that order. */
  readonly oldest: Candidate[];
  /** The number of all candidates, and the sum of their amounts. */
  count: number;
  amount: number;
  visited: number;
}

/** The work pauses at each `yield`, which gives a command to propose, or stands for reading one session. */
type Work<Result> = Generator<{ readonly range: Boundary; readonly command: Uint8Array } | undefined, Result>;

/** One search ends at most this many sessions, which bounds its memory. */
const EVICTED_MAX = 8192; // @tiny 2 8
const EVICTED_PER_COMMAND = 20; // @tiny 1 2
/** A session may have many subscriptions, which the search must pass, so a step takes only 128 sessions. */
const SESSION_UNITS = 8;
/** The store, the match thread and at least one mqtt thread each hold the text of a filter. */
const FILTER_COPIES = 3;
/** After an eviction, the measurements of all threads and nodes need this long to show what it has freed. */
const SETTLE_MS = 3000;
/** A search without a result is repeated only after a pause, which grows with the number of sessions. */
const PAUSE_MS_PER_SESSION = 1;
/** A session that holds less than this part of the average frees too little to be worth its end. */
const AVERAGE_SHARE_MIN = 1 / 16;

export class Evictions {
  private readonly context: EvictionsContext;
  private readonly keys = new InboxKeys();
  /** The shortages that have a search under way, and the times until which others get none, by {@link idOf}. */
  private readonly searching = new Set<string>();
  private readonly pausedUntilMs = new Map<string, number>();

  constructor(context: EvictionsContext) {
    this.context = context;
  }

  /** Starts a search, unless the same shortage has just had one. Call it again for as long as the shortage lasts. */
  relieve(shortage: Shortage): void {
    const id = idOf(shortage);
    if (this.searching.has(id) || this.pausedUntilMs.has(id)) return;
    this.searching.add(id);
    const work = this.evict(shortage);
    this.context.dueWork.add('cleanup', work, step => this.advance(work, step) || !this.searching.delete(id));
  }

  /** Takes note of an eviction by any store. It outdates the searches for that shortage. */
  evicted(kind: ShortageKind, tenant: string): void {
    const id = idOf({ kind, tenant: kind === 'disk' || kind === 'memory' ? undefined : tenant });
    this.pausedUntilMs.set(id, this.context.monotonicMs() + SETTLE_MS);
  }

  second(): void {
    const nowMs = this.context.monotonicMs();
    for (const [id, untilMs] of this.pausedUntilMs)
      if (untilMs <= nowMs && !this.searching.has(id)) this.pausedUntilMs.delete(id);
  }

  /** Returns true if work is left. */
  private advance(work: Work<void>, step: DueStep): boolean {
    while (step.left > 0) {
      const { done, value } = work.next();
      if (done === true) return false;
      step.left -= SESSION_UNITS * (value === undefined ? 1 : EVICTED_PER_COMMAND);
      if (value !== undefined) step.propose(this.context.proposer, value.range, value.command);
    }
    return true;
  }

  private *evict(shortage: Shortage): Work<void> {
    const { monotonicMs, nowMs } = this.context;
    const id = idOf(shortage);
    let survey = yield* this.survey(shortage, 1);
    const worthwhile = (survey.amount / survey.count) * AVERAGE_SHARE_MIN;
    const helps = survey.amount >= shortage.amountMin;
    if (helps && survey.oldest.some(({ amount }) => amount < worthwhile))
      survey = yield* this.survey(shortage, worthwhile);
    if (this.pausedUntilMs.has(id)) return;
    const pauseMs = helps ? 0 : survey.visited * PAUSE_MS_PER_SESSION;
    this.pausedUntilMs.set(id, monotonicMs() + SETTLE_MS + pauseMs);
    if (!helps) return;
    for (const [range, clients] of firstByRange(survey.oldest, shortage.amount))
      for (let at = 0; at < clients.length; at += EVICTED_PER_COMMAND) {
        const some = clients.slice(at, at + EVICTED_PER_COMMAND);
        yield { range, command: evictCommand({ nowMs: nowMs(), kind: shortage.kind, clients: some }) };
      }
  }

  /** Finds the abandoned sessions that each hold at least `amountMin` of what is short. */
  private *survey(shortage: Shortage, amountMin: number): Work<Survey> {
    const { engine, sessions } = this.context;
    const nowMs = this.context.nowMs();
    const survey: Survey = { oldest: [], count: 0, amount: 0, visited: 0 };
    const trim = () =>
      survey.oldest.sort((one, other) => one.detachedAtMs - other.detachedAtMs).splice(EVICTED_MAX);
    for (const [tenant, range] of this.partsOf(shortage)) {
      const clients = this.keys.ofKind(tenant, KIND.CLIENTS);
      if (!overlap(clients, range)) continue;
      for (const [clientId, record] of recordsByClient(engine, intersection(clients, range))) {
        survey.visited++;
        const session = sessions().journal.readSession(tenant, clientId, true, record);
        const amount = offlineMsOf(session, nowMs) < ABANDONED_MS ? 0 : this.amountOf(session, shortage.kind);
        if (amount >= amountMin) {
          survey.count++;
          survey.amount += amount;
          const { detachedAtMs } = session;
          if (survey.oldest.push({ tenant, clientId, detachedAtMs, amount, range }) > 2 * EVICTED_MAX) trim();
        }
        yield;
      }
    }
    trim();
    return survey;
  }

  /** Returns the tenants to search, each with every local range that may have its sessions. */
  private partsOf(shortage: Shortage): (readonly [tenant: string, range: Boundary])[] {
    const { proposer, sessions } = this.context;
    const tenants = shortage.tenant === undefined ? [...sessions().tenantStates.keys()] : [shortage.tenant];
    return proposer.directory.replicas.flatMap(({ heldBoundary, state }) => {
      const { placements } = state!.coprocessor as InboxCoprocessor;
      return tenants.filter(one => !placements.isMovedOut(one)).map(one => [one, heldBoundary!] as const);
    });
  }

  private amountOf(session: SessionRecord, kind: ShortageKind): number {
    const { sessions, engine, hasDisk } = this.context;
    const { queueMessages, queueBytes } = session;
    switch (kind) {
      case 'disk':
        return diskBytesOf(queueMessages, queueBytes);
      case 'memory': {
        let bytes = SESSION_BYTES + (hasDisk ? 0 : diskBytesOf(queueMessages, queueBytes));
        for (const { filter } of sessions().subscriptions(session, engine))
          bytes += SUBSCRIPTION_BYTES + FILTER_COPIES * filter.length;
        return bytes;
      }
      case 'persistentSessions':
        return 1;
      case 'subscriptions':
        return sessions().subscriptions(session, engine).length;
      case 'queuedBytes':
        return queueBytes;
    }
  }
}

function idOf({ kind, tenant = '' }: Pick<Shortage, 'kind' | 'tenant'>): string {
  return `${kind} ${tenant}`;
}

/** Returns the first candidates that together hold `amount`, by their ranges. */
function firstByRange(candidates: readonly Candidate[], amount: number): Map<Boundary, Client[]> {
  const byRange = new Map<Boundary, Client[]>();
  let freed = 0;
  for (const candidate of candidates) {
    if (freed >= amount) break;
    freed += candidate.amount;
    if (byRange.get(candidate.range)?.push(candidate) === undefined)
      byRange.set(candidate.range, [candidate]);
  }
  return byRange;
}
