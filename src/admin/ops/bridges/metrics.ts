import { within } from '../../../common/base/io/timeout.js';
import { BRIDGE_DROPS, type BridgeRow } from '../../../common/contract/bridges.js';
import type { CollectedMetric, Values } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import type { BridgeControl } from './bridge-control.js';

const { family } = metricFamilies('shoalmq_bridge_');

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
  const ofBridges = (
    short: string,
    help: string,
    ownLabels: string[],
    of: (row: BridgeRow) => Values<string>,
  ) =>
    family(short, help, ['bridge', ...ownLabels], async () =>
      (await read()).flatMap(row =>
        of(row).map(([labels, value]) => [{ bridge: row.name, ...labels }, value] as const),
      ),
    );
  const figure = (short: string, help: string, of: (row: BridgeRow) => number | undefined) =>
    ofBridges(short, help, [], row => one(of(row)));
  return [
    figure('connected', '1 while the bridge is connected.', row => Number(row.state === 'connected')),
    figure('connects_total', 'Connections to the target.', row => row.connects),
    ofBridges('messages_total', 'Messages forwarded.', ['direction'], row =>
      DIRECTIONS.map(direction => [{ direction }, row[direction].forwarded]),
    ),
    ofBridges('drops_total', 'Messages dropped.', ['direction', 'reason'], dropsOf),
    figure(
      'rejection_lag_seconds',
      'How far a sink has fallen behind because its target rejects messages, or 0.',
      row => (row.rejectionLagMs ?? 0) / 1_000,
    ),
    figure(
      'missing_births',
      'Sparkplug edge nodes whose data a sink writes without names or types.',
      row => row.missingBirths?.count,
    ),
    family('leftover_messages', 'Messages in the queue of a removed bridge.', ['tenant', 'bridge'], () =>
      bridges.leftovers.map(({ tenant, name, backlog }) => [{ tenant, bridge: name }, backlog.messages]),
    ),
    figure('backlog_messages', 'Messages in the outgoing queue.', row => row.backlog?.messages),
    figure('backlog_bytes', 'Bytes in the outgoing queue.', row => row.backlog?.bytes),
  ];
}
