import type { SessionEnd } from '../../../storage/inbox/state/apply-listener.js';
import type { SessionRecord } from '../../../storage/inbox/state/session-record.js';
import type { MainThread } from '../../control/worker.js';
import { LOSS } from './thread.js';

/** A whole fleet may expire at once, and the alarm names only a few of its clients. */
const REPORT_EACH_MS = 1000;

/** Reports for the alarm `drops`, from a store's thread, the sessions that lose messages at the limit of expiry. */
export class ExpiredSessions {
  private readonly main: MainThread;
  private reportedMs = Number.NEGATIVE_INFINITY;

  constructor(main: MainThread) {
    this.main = main;
  }

  /** `limitSeconds` is the limit of the session's tenant. */
  onEnded(session: SessionRecord, end: SessionEnd, limitSeconds: number, nowMs: number): void {
    const { tenant, clientId, queueMessages } = session;
    const isAtLimit = end === 'expired' && session.expiryUnder(limitSeconds) >= limitSeconds;
    if (!isAtLimit || queueMessages === 0 || nowMs - this.reportedMs < REPORT_EACH_MS) return;
    this.reportedMs = nowMs;
    this.main.report(LOSS, { reason: 'session_gone', tenant, clientId });
  }
}
