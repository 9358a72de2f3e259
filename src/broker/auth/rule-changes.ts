import type { Clock } from '../../common/base/env.js';
import { ALL_TENANTS } from '../../common/plugin/login-name.js';

/** Devices that sleep meet a changed rule only when they wake up. */
const RECENT_MS = 86_400_000;

/** Remembers the tenants whose access rules have changed within the last day. */
export class RuleChanges {
  private readonly clock: Pick<Clock, 'wallMs'>;
  /** The date of the latest change by tenant or `ALL_TENANTS`, in the order in which they were noted. */
  private readonly dates = new Map<string, number>();

  constructor(clock: RuleChanges['clock']) {
    this.clock = clock;
  }

  note(scope: string, dateMs = this.clock.wallMs()): void {
    const { dates } = this;
    if (!this.isWithinDay(dateMs) || dateMs < (dates.get(scope) ?? 0)) return;
    dates.delete(scope);
    dates.set(scope, dateMs);
    for (const [oldest, oldestMs] of dates) {
      if (this.isWithinDay(oldestMs)) break;
      dates.delete(oldest);
    }
  }

  isRecent(tenant: string): boolean {
    return this.isWithinDay(this.dates.get(tenant)) || this.isWithinDay(this.dates.get(ALL_TENANTS));
  }

  private isWithinDay(dateMs: number | undefined): boolean {
    return dateMs !== undefined && this.clock.wallMs() - dateMs < RECENT_MS;
  }
}
