import { ByteWriter } from '../../../common/base/bytes.js';
import type { StopPlan, StopReport } from '../../../common/contract/stop.js';
import type { Connection, WillPolicy } from '../connection/connection.js';
import type { Session } from '../session/session.js';
import type { ShardSessions } from '../session/sessions.js';
import { isCoveredIfOpen, withholdsCleanWill, writeCleanWill } from './session-end.js';

/** A stop dismisses this many connections between two polls, so that the thread keeps responding. */
export const STOP_SLICE = 1024;
const REASON_TEXT = 'the server shuts down';

type Client = Connection & { readonly session: Session | null };

interface StoppingServer {
  readonly sessions: ShardSessions;
  readonly connections: { readonly size: number; all(): Iterable<Client> };
}

/**
 * Disconnects the clients of a thread that stops, for as long as the node gives it time. The connections that remain
 * close with the thread and get no DISCONNECT, so those whose sessions nobody else could finish go first. None
 * remains if a plugin has the hook `disconnected`, because the plugin must learn of every client.
 */
export class ThreadStop {
  private readonly server: StoppingServer;
  private readonly plan: StopPlan;
  private readonly reasonCode: number;
  private readonly willPolicy: WillPolicy;
  /** The connections in their order, of which the first `uncoveredCount` need this thread. */
  private readonly order: Client[];
  private readonly uncoveredCount: number;
  private dismissedCount = 0;

  constructor(server: StoppingServer, plan: StopPlan, reasonCode: number, willPolicy: WillPolicy) {
    this.server = server;
    this.plan = server.sessions.closing.stopPlan = plan;
    this.reasonCode = reasonCode;
    this.willPolicy = willPolicy;
    const [uncovered, covered]: [Client[], Client[]] = [[], []];
    const mustChoose = server.connections.size > STOP_SLICE;
    for (const client of server.connections.all())
      (mustChoose && this.isCovered(client) ? covered : uncovered).push(client);
    this.order = uncovered.concat(covered);
    this.uncoveredCount = uncovered.length;
    this.dismissSome();
  }

  /** True if the thread has no time left, and is only busy with connections whose sessions others can finish. */
  get mayEndEarly(): boolean {
    const { closing, hasLeaving } = this.server.sessions;
    // Others would repeat the will of an end that is cut short.
    if (closing.hasTime() || closing.begunAtStop.size > 0) return false;
    if (hasLeaving) return false;
    return this.dismissedCount > this.uncoveredCount + STOP_SLICE && this.dismissedCount < this.order.length;
  }

  private isCovered({ session }: Client): boolean {
    return session !== null && isCoveredIfOpen(session, this.willPolicy, this.plan);
  }

  private dismissSome(): void {
    const { turns } = this.server.sessions;
    const slice = this.order.slice(this.dismissedCount, (this.dismissedCount += STOP_SLICE));
    for (const client of slice) client.dismiss(this.reasonCode, REASON_TEXT, this.willPolicy);
    if (this.dismissedCount < this.order.length) turns.afterPoll(() => this.dismissSome());
    turns.endTurn();
  }

  /** Ends the dismissals, and reports the sessions that have not ended. */
  end(): StopReport {
    const { server, plan, willPolicy } = this;
    const { sessions, connections } = server;
    sessions.closing.isOutOfTime = true;
    const isObserved = sessions.hooks.observer?.disconnected !== undefined;
    for (const client of this.order.splice(0).slice(0, isObserved ? undefined : this.dismissedCount))
      client.disconnect(this.reasonCode, REASON_TEXT, willPolicy);
    sessions.turns.endTurn();
    const counts = sessions.closing.report();
    for (const client of connections.all())
      if (client.session !== null) counts[this.isCovered(client) ? 'left' : 'abandoned']++;
    const wills = plan.cleanWills === 'file' ? listWills(server, willPolicy) : new Uint8Array();
    return { ...counts, connected: connections.size, wills };
  }
}

/** Returns the unpublished wills of clean sessions that a stop makes due on a lone node, as a sequence of LeftWill. */
export function listWills({ sessions, connections }: StoppingServer, willPolicy: WillPolicy): Uint8Array {
  const writer = new ByteWriter(256);
  sessions.closing.writeWills(writer);
  for (const { session } of connections.all())
    if (session !== null && (session.will?.retain || !withholdsCleanWill(session, willPolicy)))
      writeCleanWill(writer, session, false);
  return writer.copy();
}
