/** Programs that have found faults, or that generated ones rarely resemble. Most are races, so `expectCases` runs each of them several times. */
import { type Program, TOPICS } from './program.js';

export const CASES: Readonly<Record<string, Program>> = {
  'a persistent QoS 0 subscriber hears other nodes': [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/x' },
    ],
    [{ client: 'b', do: 'publish', topic: 'a/x', qos: 1 }],
  ],
  'a change of QoS loses no message': [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/x' },
      { client: 'b', do: 'connect' },
      { client: 'c', do: 'connect', node: 0 },
      { client: 'c', do: 'subscribe', filter: 'a/x' },
    ],
    [
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: 'a/x', qos: 1, afterMs: 3 },
    ],
    [
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: 'a/x', afterMs: 3 },
    ],
    [
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: 'a/+', qos: 1, afterMs: 3 },
    ],
  ],
  'a new identifier at QoS 0 does not cost an overlapping filter its copy': [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/+', qos: 1 },
      { client: 'a', do: 'subscribe', filter: 'a/#', qos: 1 },
      { client: 'b', do: 'connect' },
    ],
    [
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: 'a/#', id: 9, afterMs: 3 },
    ],
  ],
  'a change of QoS does not cost a shared group its copy': [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/x' },
      { client: 'a', do: 'subscribe', filter: 'a/x', group: 'g', qos: 1 },
      { client: 'b', do: 'connect' },
    ],
    [
      { client: 'b', do: 'publish', topic: 'a/x', qos: 2, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: 'a/+', qos: 1, afterMs: 3 },
    ],
  ],
  "a group's stored messages outlive the session of the member that had them": [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/+', group: 'g', qos: 1 },
      { client: 'a', do: 'leave' },
      { client: 'c', do: 'connect', session: 'persistent' },
      { client: 'c', do: 'subscribe', filter: 'a/+', group: 'g', qos: 2 },
      { client: 'c', do: 'leave' },
    ],
    [{ client: 'b', do: 'publish', topic: 'a/x', qos: 1, count: 16, pace: 'burst' }],
    [
      { client: 'a', do: 'connect', session: 'restarted' },
      { client: 'c', do: 'connect', node: 1, session: 'persistent' },
    ],
  ],
  'a retained message does not overtake its live copy for an overlapping filter': [
    [
      { client: 'a', do: 'connect', node: 2, version: 3, session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: 'a/#', qos: 2 },
      { client: 'c', do: 'connect', node: 0, session: 'persistent' },
    ],
    [
      { client: 'c', do: 'publish', topic: 'a/x', qos: 2, retain: true, count: 16, pace: 'stream' },
      { client: 'a', do: 'subscribe', filter: '+/#', afterMs: 2 },
      { client: 'a', do: 'subscribe', filter: 'a/+', qos: 2, afterMs: 2 },
    ],
  ],
  'a filter that loses its identifier beside an overlapping one loses no message': [
    [
      { client: 'b', do: 'connect', session: 'persistent' },
      { client: 'b', do: 'subscribe', filter: 'a/x', id: 3 },
    ],
    [
      { client: 'a', do: 'publish', topic: 'a/x', qos: 2 },
      { client: 'b', do: 'subscribe', filter: 'a/#', qos: 1 },
      { client: 'b', do: 'subscribe', filter: 'a/x', qos: 2 },
    ],
  ],
  'a publisher that moves between nodes keeps its order': [
    [
      { client: 'a', do: 'connect', node: 2 },
      { client: 'a', do: 'subscribe', filter: 'a/x' },
      { client: 'b', do: 'connect', will: { topic: 'a/x', qos: 1 } },
    ],
    [
      { do: 'pause', node: 2 },
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1 },
      { client: 'b', do: 'connect', node: 0 },
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1 },
      { client: 'b', do: 'connect' },
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1 },
    ],
  ],
  'a retained message arrives once although an older one is still queued': [
    [
      { client: 'a', do: 'connect', session: 'persistent', receiveMaximum: 1 },
      { client: 'b', do: 'connect' },
    ],
    [
      { client: 'a', do: 'subscribe', filter: 'a/x', qos: 1 },
      { client: 'b', do: 'publish', topic: 'a/x', qos: 1, retain: true, count: 8, pace: 'stream' },
      { client: 'b', do: 'publish', topic: 'a/x', retain: true, afterMs: 1 },
    ],
  ],
  'a retained message that races with a SUBSCRIBE arrives once': [
    [
      { client: 'a', do: 'connect' },
      { client: 'b', do: 'connect', session: 'persistent' },
      { client: 'c', do: 'connect' },
    ],
    [
      { client: 'a', do: 'publish', topic: 'a/x', qos: 2, retain: true, count: 8 },
      { client: 'b', do: 'subscribe', filter: 'a/x', qos: 2, afterMs: 2 },
      { client: 'c', do: 'subscribe', filter: 'a/x', qos: 2, afterMs: 2 },
    ],
  ],
  'a publisher keeps its order across topics, as Sparkplug needs': [
    [
      { client: 'a', do: 'connect', session: 'persistent' },
      { client: 'a', do: 'subscribe', filter: '+/#', qos: 1 },
      { client: 'c', do: 'subscribe', filter: '+/#', qos: 1 },
      // One topic has further receivers, so that its messages take other routes.
      { client: 'd', do: 'connect', session: 'persistent' },
      { client: 'd', do: 'subscribe', filter: 'a/x', qos: 1 },
    ],
    ...([0, 1] as const).map(qos =>
      [...TOPICS, ...TOPICS].map(
        topic => ({ client: 'b', do: 'publish', topic, qos, count: 4, pace: 'burst' }) as const,
      ),
    ),
  ],
  "a will replaces the command of another client's later connection, which is not repeated": [
    [
      { client: 'a', do: 'connect', will: { topic: 'a/x', qos: 2, retain: true } },
      { client: 'c', do: 'connect', session: 'persistent' },
      { client: 'c', do: 'subscribe', filter: 'a/x', qos: 2 },
    ],
    [
      { client: 'b', do: 'connect', will: { topic: 'a/x', qos: 2, retain: true } },
      { client: 'b', do: 'publish', topic: 'a/x', qos: 2, retain: true },
    ],
    [{ client: 'a', do: 'leave', how: 'hang up' }],
  ],
};
