import { ShardMonitor } from '../../../broker/mqtt/monitor/shard-monitor.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { ThreadFeature } from '../../control/worker.js';
import { followTopics } from '../events/sent-messages.js';
import { CLIENT_EVENTS, STORE_REPORT } from '../events/thread-messages.js';
import { KeptPayloads } from './kept-payloads.js';
import { KEPT_PAYLOAD, RUNNING_TRACES, TRACE_BATCH } from './thread-messages.js';

/** Serves traces and events with one `ShardMonitor`, so that the path of a message tests a single field for both. */
export const tracesInThread: ThreadFeature = context => {
  const { main, shard, config } = context;
  const monitor = new ShardMonitor(shard, batch => main.report(TRACE_BATCH, batch), {
    node: config.node.name,
    settings: config.events,
    post: events => main.report(CLIENT_EVENTS, events),
  });
  const payloads = new KeptPayloads();
  monitor.tracer.keepPayload = (...message) =>
    shard.io.pressure.memoryPressure < PRESSURE.NO_BUFFERING ? payloads.keep(...message) : undefined;
  main.on(KEPT_PAYLOAD, request => payloads.read(request));
  main.on(RUNNING_TRACES, traces => monitor.setTraces(traces));
  main.on(CLIENT_EVENTS, events => {
    shard.turns.beginTurn();
    monitor.events?.publish(events);
    shard.turns.endTurn();
  });
  main.on(STORE_REPORT, ({ events, drops, losses, isRecorded }) => {
    shard.turns.beginTurn();
    for (const event of events) monitor.events!.report(event, isRecorded);
    for (const [tenant, count] of losses) monitor.events!.lose(tenant, count, isRecorded);
    for (const drop of drops) monitor.reportDrop(drop, Buffer.from(drop.topic), drop.count, drop.reason);
  });
  const follow = () => followTopics(shard, monitor.events!, context.config.events.deliveryTopics);
  follow();
  return {
    reload() {
      monitor.events!.configure(context.config.events);
      monitor.attach();
      follow();
    },
  };
};
