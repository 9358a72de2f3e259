import type { Log } from '../../../common/base/env.js';
import {
  DROP_TEXTS,
  type DropReason,
  LOSS_REMEDIES,
  type Loss,
  NEW_RULES_REMEDY,
} from '../../../common/contract/drops.js';

/** An alarm forgets its clients after a quiet minute, so they are named again a little more often than that. */
const WINDOW_MS = 55_000;
/** The most clients that are named for one reason per `WINDOW_MS`. The metrics count every drop. */
const NAMED_MAX = 5;

/** Logs the clients whose messages are dropped unasked, and reports them for the alarms. */
export class LossLog {
  report: ((loss: Loss) => void) | undefined;
  /** Returns whether a tenant's access rules have changed within the last day. */
  hasNewRules: (tenant: string) => boolean = () => false;
  private readonly log: Log;
  private readonly named = new Map<DropReason, Loss[]>();
  private sinceMs = 0;

  constructor(log: Log) {
    this.log = log;
  }

  /** It is called for every drop, so it allocates nothing for a client that has been named. */
  note(reason: DropReason, tenant: string | undefined, clientId: string | undefined): void {
    if (tenant === undefined || !clientId) return;
    const remedy =
      reason === 'not_authorized' && this.hasNewRules(tenant) ? NEW_RULES_REMEDY : LOSS_REMEDIES[reason];
    if (remedy === null) return;
    const named = this.named.get(reason) ?? [];
    if (named.length === NAMED_MAX) return;
    for (const one of named) if (one.clientId === clientId && one.tenant === tenant) return;
    const loss = { reason, tenant, clientId };
    this.named.set(reason, [...named, loss]);
    this.log.warn({ ...loss, remedy }, `a message is dropped: ${DROP_TEXTS[reason]}`);
    this.report?.(loss);
  }

  tick(nowMs: number): void {
    if (nowMs - this.sinceMs < WINDOW_MS) return;
    this.named.clear();
    this.sinceMs = nowMs;
  }
}
