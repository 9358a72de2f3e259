/**
 * Holds back the input of each connection after this thread has paused for so long that other nodes have stopped waiting for
 * it. That input is dated when it is read, so it would replace what was published during the pause.
 *
 * | during the pause | this is learned from | the connection |
 * | --- | --- | --- |
 * | another connection has taken the client id | all nodes (session-dict/will-checks.ts) | is closed unread |
 * | the will of a clean session was published | a kick, which precedes the answer to that check | is closed unread |
 * | a persistent session with a will was detached, so that the will is published | its store | is closed unread |
 * | none of these | | goes on, and loses nothing |
 *
 * Only connections that have input are checked. A standalone node has no such checks.
 */
import { TIMINGS } from '../../../common/base/timings.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import type { Connection } from '../connection/connection.js';
import { checkAttached } from '../delivery/inbox-requests.js';
import { STALL_MS } from '../dispatch/stalls.js';
import type { WillCheck } from '../dispatch/will-check.js';
import { STORE_LOSS } from '../peers/store-loss.js';
import type { Session } from '../session/session.js';

/** A claim waits this long for another node, so a shorter stall lets no newer connection in. */
const PAUSE_MS_MIN = Math.max(STALL_MS, TIMINGS.claimWaitMs);
/** By this time after a pause, the kicks have arrived, and the input that has waited has been read. */
const CHECKED_MS = TIMINGS.refuseAfterMs;
/** The end of a socket is read within this time after the input before it. */
const CLOSE_MS_MAX = 500;

interface Check {
  /** The monotonic time at which the connection was allowed to go on. */
  passedMs: number;
  onPassed: (() => void) | null;
}

interface Pause {
  /** These times are monotonic. */
  readonly beganMs: number;
  readonly endedMs: number;
  readonly checks: WeakMap<Connection, Check>;
}

export class PauseChecks {
  private readonly willCheck: WillCheck;
  private observedMs = Number.POSITIVE_INFINITY;
  /** The last pause, until `CHECKED_MS` have passed and no check is open. */
  private pause: Pause | null = null;
  /** The checks that wait for their answers. They outlast a further pause. */
  private readonly open = new Map<Connection, Check>();

  constructor(willCheck: WillCheck) {
    this.willCheck = willCheck;
  }

  /** Must be called in each tick, and before any input. Returns the last pause, if it is recent. */
  observe(nowMs: number): Pause | null {
    const { pause, observedMs } = this;
    this.observedMs = nowMs;
    if (nowMs - observedMs >= PAUSE_MS_MIN)
      this.pause = { beganMs: observedMs, endedMs: nowMs, checks: new WeakMap() };
    else if (pause !== null && nowMs - pause.endedMs > CHECKED_MS && this.open.size === 0) this.pause = null;
    return this.pause;
  }

  /** Pauses the connection of a session whose input is the first after a pause of this thread. */
  beforeInput(session: Session, nowMs: number): void {
    const pause = this.observe(nowMs);
    const { connection, turns } = session;
    if (pause === null || pause.checks.has(connection) || this.open.has(connection)) return;
    if (turns.clusterMs() - connection.connectedAtMs < nowMs - pause.endedMs) return;
    const check = { passedMs: Number.POSITIVE_INFINITY, onPassed: null };
    pause.checks.set(connection, check);
    this.open.set(connection, check);
    connection.pauseForCheck();
    this.ask(session, () => this.end(session, check));
  }

  /** Closes the connection if it is outdated. Like a will, it passes if no answer can be had. */
  private ask(session: Session, done: () => void): void {
    const { connection, tenant, clientId, stamp, will, storedQueue } = session;
    const all = new WaitGroup(done);
    const asked = all.add();
    const { connectedMs } = stamp!;
    this.willCheck.findSuccessor(
      { tenant: tenant.name, clientId, connection: connection.id, connectedMs },
      isFound => {
        if (isFound && !session.ended) connection.takenOver();
        asked();
      },
    );
    if (will !== null && storedQueue !== null) {
      const answered = all.add();
      checkAttached(storedQueue, isLost => {
        if (isLost) session.onStoreLost(STORE_LOSS.DETACHED);
        answered();
      });
    }
    all.close();
  }

  private end({ connection, turns }: Session, check: Check): void {
    check.passedMs = turns.monotonicMs();
    this.open.delete(connection);
    connection.resumeAfterCheck();
    if (check.onPassed !== null) turns.afterPoll(check.onPassed);
  }

  /** Calls `run` at once, unless a connection is being checked. It then waits until the held input has been handled. */
  afterCheck(connection: Connection, run: () => void): void {
    const check = this.open.get(connection);
    if (check === undefined) run();
    else check.onPassed = run;
  }

  /**
   * Returns for how long a connection that ends now may have been gone unnoticed. Its client may have returned to another
   * node meanwhile under a new client id, and its will must not replace that status.
   */
  unnoticedMs(connection: Connection, nowMs: number): number {
    const pause = this.observe(nowMs);
    if (pause === null) return 0;
    const readMs = (this.open.get(connection) ?? pause.checks.get(connection))?.passedMs ?? pause.endedMs;
    return nowMs - readMs <= CLOSE_MS_MAX ? Math.ceil(nowMs - pause.beganMs) : 0;
  }
}
