import type { Log } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import { type CounterBlock, SESSIONS_EVICTED } from '../../../common/base/metrics.js';
import {
  type Eviction,
  type OfflineReport,
  SHORTAGES,
  type ShortageKind,
  shortageText,
} from '../../../common/contract/shortages.js';
import { AbandonedLoad } from '../background/abandoned-load.js';
import { Evictions, type EvictionsContext } from '../background/evictions.js';
import type { Backlogs } from '../backlog/backlogs.js';
import type { CapacityGrants, CapacityGrantsContext } from '../backlog/capacity-grants.js';
import { diskBytesOf } from '../state/backlog-capacity.js';
import type { SessionRecord } from '../state/session-record.js';

export interface ShortageWatchContext extends EvictionsContext, Pick<CapacityGrantsContext, 'freeDiskBytes'> {
  readonly grants: CapacityGrants;
  readonly backlogs: Backlogs;
  readonly log: Log;
  readonly onOfflineReport?: ((report: OfflineReport) => void) | undefined;
}

const LINES_PER_SECOND_MAX = 20;

/** Starts evictions when room runs short, and reports all evictions: in the log, the metrics and the alarm. */
export class ShortageWatch {
  readonly evictions: Evictions;
  readonly load: AbandonedLoad;
  private readonly context: ShortageWatchContext;
  private readonly log: LimitedLog;
  /** The evictions since the last `measure`, by the positions in SHORTAGES, and those since the last `second`. */
  private readonly counts: number[] = SHORTAGES.map(() => 0);
  private unreported: Eviction | undefined;

  constructor(context: ShortageWatchContext) {
    this.context = context;
    this.evictions = new Evictions(context);
    this.load = new AbandonedLoad(context, this.evictions, busy => context.onOfflineReport?.({ busy }));
    const warn = (fields: object, message: string) => context.log.warn(fields, message);
    this.log = new LimitedLog(warn, LINES_PER_SECOND_MAX, context.monotonicMs);
  }

  /** Only the leader of the session's range calls this, so that an eviction counts once. */
  report(
    { tenant, clientId, queueMessages: messages, detachedAtMs }: SessionRecord,
    kind: ShortageKind,
  ): void {
    this.counts[SHORTAGES.indexOf(kind)]!++;
    this.unreported = { count: (this.unreported?.count ?? 0) + 1, kind, tenant, clientId };
    this.log.write(
      () => ({
        tenant,
        clientId,
        messages,
        offlineSeconds: Math.floor((this.context.nowMs() - detachedAtMs) / 1000),
      }),
      `a session that has been offline for over seven days was ended, because ${shortageText(kind)} ran short`,
    );
  }

  measure(counters: CounterBlock): void {
    for (const [at, count] of this.counts.entries()) counters.values[SESSIONS_EVICTED + at]! += count;
    this.counts.fill(0);
  }

  /** Call it after the grants and the backlogs have measured this second. */
  second(): void {
    const { grants, backlogs, sessions, engine, hasDisk, freeDiskBytes, onOfflineReport } = this.context;
    const room = grants.ownRoom;
    const { undeleted, tallies } = sessions();
    // The totals are old while a range is being counted, and the disk does not yet show what ended sessions will free.
    const isMeasured = hasDisk && room.offlineBytes > 0 && !tallies.hasWork;
    const freeingBytes = diskBytesOf(undeleted.total(engine), undeleted.bytes);
    for (const one of backlogs.needs.take(room, freeDiskBytes?.() ?? 0))
      if (one.kind !== 'disk' || (isMeasured && freeingBytes < one.amountMin)) this.evictions.relieve(one);
    this.load.second();
    const isFull = hasDisk && (room.isOfflinePartFull || backlogs.hasStoppedOffline);
    const full = isFull ? { usedBytes: room.offlineBytes, bytesMax: room.offlineBytesMax } : undefined;
    if (isFull || this.unreported !== undefined) onOfflineReport?.({ full, evicted: this.unreported });
    this.unreported = undefined;
  }
}
