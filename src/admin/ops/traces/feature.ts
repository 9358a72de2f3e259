/**
 * Traces show the packets, denials and drops of a client, a topic or an address. The asked node starts a trace on all
 * nodes (trace-hub.ts). Their mqtt threads select and describe the events (mqtt/monitor/), and report them ten times a
 * second on the same way back. A trace never slows a client down or holds memory without a bound: it skips events
 * instead, and says so.
 */
import { everyTick } from '../../../common/base/io/every-tick.js';
import { feature } from '../../control/control.js';
import { TopicRights } from '../clients/topic-rights.js';
import { recordsFeature } from '../records/feature.js';
import { RUNNING_TRACES, TRACE_BATCH } from './thread-messages.js';
import { TraceHub, traceMessage } from './trace-hub.js';

const TICK_MS = 250;

export const tracesFeature = feature({
  name: 'traces',
  start({ env, time, nodes, threads, use }) {
    const channel = nodes.channel({
      agent: 'traces',
      member: 'hub',
      message: traceMessage,
      onMessage: (from, message) => hub.onMessage(from, message),
    });
    const hub: TraceHub = new TraceHub({
      clock: { clusterMs: () => time.nowMs(), monotonicMs: () => env.clock.monotonicMs() },
      self: nodes.self,
      hosts: () => nodes.members(),
      send: (host, message) => channel.tell(host, message),
      mayRead: ({ tenant, seesAllTenants }, topic) =>
        new TopicRights(use(recordsFeature).records, { tenant, ignoresDenials: seesAllTenants }).mayRead(
          topic,
        ),
      threadCount: () => threads.mqtt.length,
      setThreadTraces: traces => threads.publish(RUNNING_TRACES, traces),
    });
    threads.onReport(TRACE_BATCH, batch => hub.onBatch(batch));
    return { hub, close: everyTick(TICK_MS, () => hub.tick()).close };
  },
  routes: async ({ hub }, context) => (await import('./routes.js')).traceRoutes(hub, context),
});
