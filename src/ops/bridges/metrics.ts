import { within } from '../../base/io/timeout.js';
import { BRIDGE_DROPS, type BridgeRow } from '../../contract/bridges.js';
import type { CollectedMetric } from '../../control/metrics.js';
import { collected, type Values } from '../../control/metrics.js';
import type { BridgeControl } from './feature.js';

/** A scrape waits this long for the stores, and then leaves the backlogs out. */
const BACKLOG_MS_MAX = 2_000;
const DIRECTIONS = ['in', 'out'] as const;

type Drops = Values<'direction' | 'reason'>;

const one = (value: number | undefined): Values => (value === undefined ? [] : [[{}, value]]);

function dropsOf(row: BridgeRow): Drops {
  const byBridge = DIRECTIONS.flatMap(
    (direction): Drops => BRIDGE_DROPS.map(reason => [{ direction, reason }, row[direction].dropped[reason]]),
  );
  if (row.backlog === undefined) return byBridge;
  return [...byBridge, [{ direction: 'out', reason: 'queue_full' }, row.backlog.dropped]];
}

/** Returns the `shoalmq_bridge_*` metrics. Only the node that runs a bridge has its series, but every node has those of a removed one. */
export function bridgeMetrics(bridges: BridgeControl): CollectedMetric[] {
  let reading: Promise<readonly BridgeRow[]> | undefined;
  // The families of one scrape share one request to the stores.
  const read = async () => {
    const { running } = bridges;
    if (running.length === 0) return running;
    reading ??= within(BACKLOG_MS_MAX, bridges.readRunning(), running).finally(() => {
      reading = undefined;
    });
    return reading;
  };
  const family = <Label extends string = never>(
    type: 'counter' | 'gauge',
    short: string,
    help: string,
    ownLabels: readonly Label[],
    of: (row: BridgeRow) => Values<NoInfer<Label>>,
  ): CollectedMetric => {
    const name = `shoalmq_bridge_${short}`;
    const labelNames = ['bridge' as const, ...ownLabels];
    const named = (row: BridgeRow): Values<Label | 'bridge'> =>
      of(row).map(([labels, value]) => [{ bridge: row.name, ...labels }, value]);
    const get = async () => {
      const rows = await read();
      return collected(type, name, help, labelNames, () => rows.flatMap(named)).get();
    };
    return { name, help, type, labelNames, get };
  };
  return [
    family('gauge', 'connected', '1 while the bridge is connected.', [], row =>
      one(Number(row.state === 'connected')),
    ),
    family('counter', 'connects_total', 'Connections to the target.', [], row => one(row.connects)),
    family('counter', 'messages_total', 'Messages forwarded.', ['direction'], row =>
      DIRECTIONS.map(direction => [{ direction }, row[direction].forwarded]),
    ),
    family('counter', 'drops_total', 'Messages dropped.', ['direction', 'reason'], dropsOf),
    family(
      'gauge',
      'rejection_lag_seconds',
      'How far a sink has fallen behind because its target rejects messages, or 0.',
      [],
      row => one((row.rejectionLagMs ?? 0) / 1_000),
    ),
    family(
      'gauge',
      'missing_births',
      'Sparkplug edge nodes whose data a sink writes without names or types.',
      [],
      row => one(row.missingBirths?.count),
    ),
    collected(
      'gauge',
      'shoalmq_bridge_leftover_messages',
      'Messages in the queue of a removed bridge.',
      ['tenant', 'bridge'],
      () =>
        bridges.leftovers.map(({ tenant, name, backlog }) => [{ tenant, bridge: name }, backlog.messages]),
    ),
    family('gauge', 'backlog_messages', 'Messages in the outgoing queue.', [], row =>
      one(row.backlog?.messages),
    ),
    family('gauge', 'backlog_bytes', 'Bytes in the outgoing queue.', [], row => one(row.backlog?.bytes)),
  ];
}
