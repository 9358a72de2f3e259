import { EVENT_LOSS, EVENTS_LOST } from '../../../common/base/metrics.js';
import { wantedEvents } from '../../../common/contract/events.js';
import { MODULE } from '../../../common/contract/hosts.js';
import type { FeatureContext } from '../../control/control.js';
import { type NodeRequest, nodeRequest, objectOf } from '../../control/nodes.js';
import type { WorkerThread } from '../../control/threads.js';
import { archiveFeature } from '../archive/feature.js';
import { FOLLOWING, STORE_REPORT, type StoreReport } from './thread-messages.js';

/** This many reports wait for the mqtt threads of a node that starts. A store bounds the size of each. */
const WAITING_MAX = 64;
const FORWARD_DEADLINE_MS = 5000;
/** The reports on their way to another node may take as much as the burst of a store. */
const FORWARDING_BYTES_MAX = 32 * 2 ** 20;
/** The size of a request, without its report. */
const REQUEST_BYTES = 512;

/**
 * Tells the stores which topics are followed, and hands their reports to an mqtt thread, on another node if necessary. The
 * events always go into the archive of this node, so that a crash loses them only within a gap.
 */
export class StoreReports {
  private readonly context: FeatureContext;
  /** Undefined once the mqtt threads serve. */
  private waiting: StoreReport[] | undefined = [];
  private isServing = false;
  private published = '';
  /** The date since which any topic is followed. It is undefined while none is. */
  private followsSinceMs: number | undefined;
  private readonly reportedUntilMs = new Map<WorkerThread, number>();
  private forward: NodeRequest<StoreReport, object> | undefined;
  private forwardingBytes = 0;

  constructor(context: FeatureContext) {
    this.context = context;
    context.threads.onReport(STORE_REPORT, (report, store) => {
      if (report.untilMs === undefined) this.handOver(report);
      else this.reportedUntilMs.set(store, report.untilMs);
    });
    context.threads.onDeath(thread => this.noteDeath(thread));
    this.configure();
  }

  /** A store that dies loses the events that it has not reported yet. */
  private noteDeath(thread: WorkerThread): void {
    const { context, followsSinceMs } = this;
    if (followsSinceMs === undefined || !context.threads.stores.includes(thread)) return;
    const fromMs = Math.max(followsSinceMs, this.reportedUntilMs.get(thread) ?? 0);
    context.use(archiveFeature).runner.noteCrash(fromMs);
  }

  configure(): void {
    const { config, threads, nodes, time } = this.context;
    const following = {
      filters: config.events.deliveryTopics,
      isServing: this.isServing,
      reportsSessionEnds: wantedEvents(config.events).has('session_ended'),
    };
    this.followsSinceMs =
      following.filters.length === 0
        ? undefined
        : (this.followsSinceMs ?? Math.floor(time.dates.dateOf(time.nowMs())));
    if (following.filters.length > 0)
      this.forward ??= nodes.serve('events', {
        report: nodeRequest({
          request: objectOf<StoreReport>(),
          response: objectOf<object>(),
          deadlineMs: FORWARD_DEADLINE_MS,
          handle: report => {
            this.handOver(report);
            return {};
          },
        }),
      }).report;
    if (JSON.stringify(following) === this.published) return;
    this.published = JSON.stringify(following);
    threads.publishToStores(FOLLOWING, following, () => following);
  }

  /** The stores remove expired messages only while the node serves, because their events would otherwise be lost. */
  setServing(isServing: boolean): void {
    const { waiting = [] } = this;
    this.waiting = undefined;
    this.isServing = isServing;
    this.configure();
    for (const report of waiting) this.handOver(report);
  }

  private handOver(report: StoreReport): void {
    const { waiting, context } = this;
    if (waiting !== undefined) {
      waiting.push(waiting.length < WAITING_MAX ? report : asLosses(report, waiting.pop()!));
      return;
    }
    const [thread] = context.threads.mqtt;
    // When a node stops, its mqtt threads end before its stores.
    const rest = report.isRecorded || (thread !== undefined && this.isServing) ? report : this.record(report);
    if (thread !== undefined) context.threads.send(thread, STORE_REPORT, rest);
    else if (rest.events.length + rest.drops.length + rest.losses.length > 0) void this.send(rest);
  }

  /** Returns the part of a report that `$SYS`, the webhook and the plugins may want. */
  private record(report: StoreReport): StoreReport {
    this.context.use(archiveFeature).runner.recordEvents(report.events, report.losses);
    return { ...report, events: report.events.filter(({ event }) => event !== 'queued'), isRecorded: true };
  }

  private async send(report: StoreReport): Promise<void> {
    const { hosts, threads } = this.context;
    if (this.forwardingBytes < FORWARDING_BYTES_MAX) {
      const bytes = REQUEST_BYTES + Buffer.byteLength(JSON.stringify(report));
      this.forwardingBytes += bytes;
      try {
        for (const { id, modules } of hosts().hosts)
          if ((modules & MODULE.MQTT) !== 0 && (await this.forward?.request(id, report))?.kind === 'ok')
            return;
      } finally {
        this.forwardingBytes -= bytes;
      }
    }
    const lost = report.losses.reduce((sum, [, count]) => sum + count, report.events.length);
    threads.block.values[EVENTS_LOST + EVENT_LOSS.STORE_BACKLOG]! += lost;
  }
}

/** Returns `kept` with the events of `lost` counted as losses. */
function asLosses(lost: StoreReport, kept: StoreReport): StoreReport {
  const losses = new Map(kept.losses);
  for (const [tenant, count] of [...lost.losses, ...lost.events.map(({ tenant }) => [tenant, 1] as const)])
    losses.set(tenant, (losses.get(tenant) ?? 0) + count);
  return { ...kept, losses: [...losses] };
}
