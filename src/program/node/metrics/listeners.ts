import type { CollectedMetric } from '../../../admin/control/metrics.js';
import { collected, type Values } from '../../../admin/control/metrics.js';
import type { Config } from '../../../broker/config/config.js';
import { type ListenerCounts, listenerCounts } from '../../../broker/mqtt/connection/listener-slots.js';
import type { NodeListeners } from '../node-listeners.js';

/** Returns the metrics that have the name of a listener as their label. They are sums over all threads. */
export function listenerMetrics(listeners: NodeListeners, config: Config): CollectedMetric[] {
  const counts = (count: keyof ListenerCounts) => (): Values<'listener'> =>
    listeners.all.map(({ name, memory }) => [{ listener: name }, listenerCounts(memory)[count]]);
  const limits = (): Values<'listener'> =>
    listeners.all.flatMap(({ name }) => {
      const limit = config.listeners[name]?.connectionsMax;
      return limit === undefined ? [] : [[{ listener: name }, limit] as const];
    });
  return [
    collected(
      'gauge',
      'shoalmq_listener_connections',
      'Open connections of a listener.',
      ['listener'],
      counts('open'),
    ),
    collected(
      'gauge',
      'shoalmq_listener_connections_max',
      'Connection limit (connectionsMax) of each listener that has one.',
      ['listener'],
      limits,
    ),
    collected(
      'counter',
      'shoalmq_listener_admitted_total',
      'Connections that were admitted within the connection limits.',
      ['listener'],
      counts('admitted'),
    ),
    collected(
      'counter',
      'shoalmq_listener_refused_total',
      'Connections that were refused at the connection limit of the listener or of the node.',
      ['listener'],
      counts('refused'),
    ),
  ];
}
