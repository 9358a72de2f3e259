import type { ThreadFeature } from '../../control/worker.js';
import { ShardMonitor } from '../../mqtt/monitor/shard-monitor.js';
import { CLIENT_EVENTS } from '../events/thread-messages.js';
import { RUNNING_TRACES, TRACE_BATCH } from './thread-messages.js';

/** Serves traces and events with one `ShardMonitor`, so that the path of a message tests a single field for both. */
export const tracesInThread: ThreadFeature = ({ main, shard, config }) => {
  const monitor = new ShardMonitor(shard, batch => main.report(TRACE_BATCH, batch), {
    node: config.node.name,
    settings: config.events,
    post: events => main.report(CLIENT_EVENTS, events),
  });
  main.on(RUNNING_TRACES, traces => monitor.setTraces(traces));
  main.on(CLIENT_EVENTS, events => {
    shard.turns.beginTurn();
    monitor.events?.publish(events);
    shard.turns.endTurn();
  });
  return { reload: () => monitor.attach() };
};
