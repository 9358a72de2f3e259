import { type ClusterView, type StopStatus, statusOf } from '../../kv/balance/cluster-view.js';
import type { DueJob, DueStep, DueWork } from '../../kv/propose/due-work.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { InboxKeys } from '../format/keys.js';
import { detachLeftCommand, detachLostCommand } from '../format/session-commands.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import type { WalkContext } from './deadline-walk.js';

export interface GatewaysContext extends WalkContext {
  readonly dueWork: DueWork;
  isGone(store: number): boolean;
  readonly clusterView?: () => ClusterView | undefined;
}

/**
 * A store that has not been seen alive counts as gone after this many ticks. It may have been lost before this one
 * started, or in a stop of all nodes. The wait lets the status and the host of a running store become known.
 */
const UNKNOWN_TICKS_MAX = 10;
/** The units of a step for passing a session whose gateway is alive, or whose range has another leader. */
const PASSED_UNITS = 1 / 16;

/**
 * Detaches the sessions of gateways that are gone, in the ranges that this store leads. That is a job of
 * kv/propose/due-work.ts, so the clients of other nodes are served meanwhile. If a gateway's last status announced a
 * stop, its sessions end as that stop would have ended them (contract/stop.ts).
 */
export class GoneGateways {
  private readonly context: GatewaysContext;
  /** The stores that have attached sessions, each with the number of ticks for which it has not been seen alive. */
  private absentTicks = new Map<number, number>();
  /** The stores that are gone, each with the stop that it has announced. */
  private readonly gone = new Map<number, StopStatus | undefined>();
  private readonly keys = new InboxKeys();

  constructor(context: GatewaysContext) {
    this.context = context;
  }

  /** Forgets what the ticks have found, because this store leads no range. */
  clear(): void {
    this.absentTicks.clear();
    this.gone.clear();
  }

  tick({ attached, gateways }: Sessions): void {
    const view = this.context.clusterView?.();
    const before = this.absentTicks;
    this.absentTicks = new Map();
    this.gone.clear();
    for (const store of gateways.stores) {
      const status = view && statusOf(view, store);
      const isAbsent = view !== undefined && status?.alive !== true;
      const ticks = isAbsent ? (before.get(store) ?? 0) + 1 : 0;
      this.absentTicks.set(store, ticks);
      if (ticks > UNKNOWN_TICKS_MAX || this.context.isGone(store)) this.gone.set(store, status?.stop);
    }
    if (this.gone.size > 0) this.context.dueWork.add('deadline', this, this.walk(attached.values()));
  }

  /** Returns a job that visits each session once. */
  private walk(unvisited: Iterator<SessionRecord>): DueJob {
    return step => {
      const lost = new Map<Replica, SessionRecord[]>();
      let next: IteratorResult<SessionRecord> | undefined;
      while (step.left > 0 && (next = unvisited.next()).done !== true) {
        const session = next.value;
        const replica = this.gone.has(session.store) ? this.leaderOf(session) : undefined;
        step.left -= replica === undefined ? PASSED_UNITS : 1;
        if (replica === undefined) continue;
        const stop = this.gone.get(session.store);
        if (stop !== undefined) this.detachLeft(step, replica, session, stop);
        else if (lost.get(replica)?.push(session) === undefined) lost.set(replica, [session]);
      }
      for (const [replica, sessions] of lost) this.detach(step, replica, sessions);
      return next?.done !== true && this.gone.size > 0;
    };
  }

  private leaderOf({ tenant, clientId }: SessionRecord): Replica | undefined {
    const { directory } = this.context.proposer;
    const replica = directory.replicaAt(this.keys.client(tenant, clientId));
    return directory.leads(replica) ? replica : undefined;
  }

  private detachLeft(step: DueStep, replica: Replica, session: SessionRecord, stop: StopStatus): void {
    const { proposer, nowMs } = this.context;
    step.propose(proposer, replica.heldBoundary!, detachLeftCommand(session, stop.defersWills, nowMs()));
  }

  private detach(step: DueStep, replica: Replica, sessions: SessionRecord[]): void {
    const { proposer, nowMs } = this.context;
    const attachments = sessions.map(one => one.attachment);
    step.propose(proposer, replica.heldBoundary!, detachLostCommand({ nowMs: nowMs(), attachments }));
  }
}
