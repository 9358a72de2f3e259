import {
  AMOUNT,
  areSameStatistics,
  NO_STATISTICS,
  STATISTIC,
  STATISTICS_LENGTH,
  type Statistics,
  trimStatistics,
  type UsageReport,
  type UsageRow,
} from '../../../broker/tenants/tenants.js';
import { InboxCoprocessor } from '../../../storage/inbox/inbox.js';
import { RetainCoprocessor } from '../../../storage/retain/retain.js';
import type { StoreRanges } from '../../../storage/store/store.js';

const TICKS_PER_REPORT = 3;

/** Reports the data that each tenant has in the ranges which this store leads. Their sum over a cluster is the usage. */
export class StoredUsage {
  private readonly report: (report: UsageReport) => void;
  private reported: ReadonlyMap<string, Statistics> | undefined;
  private version: readonly unknown[] | undefined;
  private ticks = 0;

  constructor(report: (report: UsageReport) => void) {
    this.report = report;
  }

  /** Call it ten times a second, between turns. */
  tick(ranges: StoreRanges): void {
    ranges.retain.countTenants();
    if (this.ticks++ % TICKS_PER_REPORT !== 0) return;
    const version = versionOf(ranges);
    if (this.version?.length === version.length && this.version.every((one, at) => one === version[at]))
      return;
    this.version = version;
    const { reported } = this;
    const present = measure(ranges);
    const rows: UsageRow[] = [];
    for (const row of present)
      if (!areSameStatistics(row[1], reported?.get(row[0]) ?? NO_STATISTICS))
        rows.push([row[0], trimStatistics(row[1])]);
    for (const tenant of reported?.keys() ?? []) if (!present.has(tenant)) rows.push([tenant, NO_STATISTICS]);
    this.reported = present;
    if (rows.length > 0 || reported === undefined) this.report({ rows, isFirst: reported === undefined });
  }
}

/** Returns values that all stay the same while the figures do, so that an idle store does not go through its tenants. */
function versionOf({ raft }: StoreRanges): unknown[] {
  return [...raft.replicas].flatMap(({ isLeader, state, appliedIndex }): unknown[] => {
    const coprocessor = isLeader ? state?.coprocessor : undefined;
    if (coprocessor instanceof InboxCoprocessor) return [coprocessor.tally.byTenant, appliedIndex];
    if (!(coprocessor instanceof RetainCoprocessor)) return [];
    // A count in progress changes the figures without a command, and NaN equals nothing.
    return [coprocessor.tenants, coprocessor.tenants.isComplete ? appliedIndex : Number.NaN];
  });
}

function measure({ raft, inbox }: StoreRanges): Map<string, number[]> {
  const byTenant = new Map<string, number[]>();
  const figuresOf = (tenant: string) => {
    let figures = byTenant.get(tenant);
    if (figures === undefined) byTenant.set(tenant, (figures = Array(STATISTICS_LENGTH).fill(0)));
    return figures;
  };
  for (const { isLeader, state } of raft.replicas) {
    const coprocessor = isLeader ? state?.coprocessor : undefined;
    if (coprocessor instanceof InboxCoprocessor)
      for (const [tenant, tally] of coprocessor.tally.byTenant) {
        const figures = figuresOf(tenant);
        figures[AMOUNT.PERSISTENT_SESSIONS]! += tally.sessions - tally.letterSessions;
        figures[AMOUNT.SUBSCRIPTIONS]! += tally.subscriptions;
        figures[STATISTIC.OWN_SESSIONS]! += tally.ownSessions - tally.letterSessions;
        figures[STATISTIC.OWN_SUBSCRIPTIONS]! += tally.ownSubscriptions;
        figures[AMOUNT.QUEUED_BYTES]! += tally.bytes;
        figures[STATISTIC.QUEUED_MESSAGES]! += tally.messages;
        figures[STATISTIC.GROWN_CONNECTED]! += tally.grownConnectedBytes;
        figures[STATISTIC.GROWN_OTHERS]! += tally.grownOtherBytes;
        figures[STATISTIC.LETTER_BYTES]! += tally.letterBytes;
      }
    else if (coprocessor instanceof RetainCoprocessor)
      for (const [tenant, { messages, bytes }] of coprocessor.tenants.byTenant) {
        const figures = figuresOf(tenant);
        figures[AMOUNT.RETAINED_MESSAGES]! += messages;
        figures[AMOUNT.RETAINED_BYTES]! += bytes;
      }
  }
  for (const [tenant, { messages, bytes }] of inbox.ledDelayed) {
    const figures = figuresOf(tenant);
    figures[STATISTIC.DELAYED_MESSAGES] = messages;
    figures[STATISTIC.DELAYED_BYTES] = bytes;
  }
  return byTenant;
}
