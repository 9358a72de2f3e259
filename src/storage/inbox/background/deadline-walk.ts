import type { KvReader } from '../../kv/engine/engine.js';
import { type DueStep, STEP_UNITS } from '../../kv/propose/due-work.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { INBOX_COMMAND } from '../format/commands.js';
import { dueMsOf, KIND } from '../format/keys.js';
import { dueCommand } from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Deadlines } from '../state/deadlines.js';
import type { ExpiryLimits } from '../state/expiry-limits.js';
import { BACKLOG_COLLECT_MAX, collectedMaxOf, FEW_SESSIONS, RETURN_ENTRIES_MAX } from '../state/garbage.js';
import type { Sessions } from '../state/sessions.js';
import type { HeldWills } from './held-wills.js';

export interface WalkContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly engine: KvReader;
  readonly sessions: () => Sessions;
  readonly heldWills: HeldWills;
  readonly expiryLimits: ExpiryLimits;
  readonly nowMs: () => number;
}

/** The command that handles each kind of deadline entry when it is due. */
const COMMANDS = {
  [KIND.EXPIRY]: INBOX_COMMAND.EXPIRE,
  [KIND.WILL_DUE]: INBOX_COMMAND.WILLS_DUE,
  [KIND.GARBAGE]: INBOX_COMMAND.COLLECT,
} as const;
export const DEADLINE_KINDS = [KIND.EXPIRY, KIND.WILL_DUE, KIND.GARBAGE] as const;
type DeadlineKind = (typeof DEADLINE_KINDS)[number];

const DUE_PER_COMMAND = 20; // @tiny 1 2
/** The units of a step for passing an entry that is not due yet, or that belongs to another leader. */
const PASSED_UNITS = 1 / 8;

/**
 * The job (kv/propose/due-work.ts) that proposes the commands for one tenant's due entries of one kind. It visits each
 * entry once, so it ends even if a command has no effect. Only the garbage is walked again, because every COLLECT
 * deletes a part of it.
 */
export class DeadlineWalk {
  private readonly context: WalkContext;
  private readonly tenant: string;
  private readonly kind: DeadlineKind;
  private readonly deadlines: Deadlines;
  private unvisited: Iterator<Uint8Array> | undefined;
  private hasFoundGarbage = false;

  constructor(context: WalkContext, tenant: string, kind: DeadlineKind, deadlines: Deadlines) {
    this.context = context;
    this.tenant = tenant;
    this.kind = kind;
    this.deadlines = deadlines;
  }

  readonly step = (step: DueStep): boolean => {
    const { context, tenant, kind, deadlines } = this;
    // A failed transaction replaces the index, and the former one no longer follows the commands.
    if (context.sessions().tenantStates.get(tenant)?.deadlines.get(kind) !== deadlines) return false;
    const nowMs = context.nowMs();
    if (this.unvisited === undefined) this.hasFoundGarbage = false;
    for (const [replica, keys] of this.takeDue(step, nowMs)) this.propose(step, replica, keys, nowMs);
    return this.unvisited !== undefined || this.hasFoundGarbage;
  };

  private takeDue(step: DueStep, nowMs: number): Map<Replica, Uint8Array[]> {
    const unvisited = (this.unvisited ??= this.deadlines.walk(nowMs));
    const byReplica = new Map<Replica, Uint8Array[]>();
    for (let taken = 0; taken < step.left;) {
      const { done, value: key } = unvisited.next();
      if (done === true) {
        this.unvisited = undefined;
        break;
      }
      const replica = this.isDue(dueMsOf(key), nowMs) ? this.leaderOf(key) : undefined;
      if (replica === undefined) step.left -= PASSED_UNITS;
      else {
        taken++;
        if (byReplica.get(replica)?.push(key) === undefined) byReplica.set(replica, [key]);
      }
    }
    return byReplica;
  }

  private isDue(dueMs: number, nowMs: number): boolean {
    return dueMs <= nowMs && !(this.kind === KIND.WILL_DUE && this.context.heldWills.isHeld(dueMs, nowMs));
  }

  /** Returns the replica that takes care of an entry, if it is local. Only garbage is deleted after its tenant has moved out. */
  private leaderOf(key: Uint8Array): Replica | undefined {
    const { directory } = this.context.proposer;
    const replica = directory.replicaAt(key);
    if (replica === undefined || !directory.leads(replica)) return undefined;
    const { placements } = replica.state!.coprocessor as InboxCoprocessor;
    return this.kind === KIND.GARBAGE || !placements.isMovedOut(this.tenant) ? replica : undefined;
  }

  private propose(step: DueStep, replica: Replica, keys: readonly Uint8Array[], nowMs: number): void {
    const { context, tenant, kind } = this;
    const isGarbage = kind === KIND.GARBAGE;
    this.hasFoundGarbage ||= isGarbage;
    // A COLLECT that names more sessions deletes far less of a long queue.
    const count = isGarbage ? Math.min(FEW_SESSIONS, DUE_PER_COMMAND) : DUE_PER_COMMAND;
    const limitSeconds = kind === KIND.EXPIRY ? context.expiryLimits.of(tenant) : undefined;
    // The garbage that does not fit waits for the next walk.
    for (let at = 0; at < keys.length && !(isGarbage && step.left <= 0); at += count) {
      const some = keys.slice(at, at + count);
      const command = dueCommand(COMMANDS[kind], {
        nowMs,
        limitSeconds,
        entries: some.map(key => ({ tenant, key })),
      });
      step.left -= isGarbage ? this.unitsToCollect(some) : some.length;
      step.propose(context.proposer, replica.heldBoundary!, command);
    }
  }

  /** The largest COLLECT of plain queues takes a whole step. */
  private unitsToCollect(keys: readonly Uint8Array[]): number {
    const { engine, sessions } = this.context;
    let units = 0;
    for (const key of keys) {
      const hasGroups = (engine.get(key)?.length ?? 0) > 0;
      const entriesMax = hasGroups ? RETURN_ENTRIES_MAX : collectedMaxOf(keys.length);
      const entries = Math.min(entriesMax, sessions().undeleted.of(key) ?? entriesMax);
      units += Math.max(1, (entries * STEP_UNITS) / BACKLOG_COLLECT_MAX);
    }
    return units;
  }
}
