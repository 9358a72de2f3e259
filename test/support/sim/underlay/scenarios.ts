import { type Outcome, played } from '../played.js';
import { CALM_STORIES } from './calm.js';
import { CHAOS_STORIES } from './chaos.js';
import { fail } from './checkers.js';
import { CUT_STORIES } from './cuts.js';
import { DATA_STORIES } from './data.js';
import { FAILURE_STORIES } from './failures.js';
import { MINUTE_MS, quietBytesMax, type Scenario } from './story.js';
import { Cluster, type ClusterSettings } from './world.js';

export const SCENARIOS: readonly Scenario[] = [
  ...CALM_STORIES,
  ...FAILURE_STORIES,
  ...CUT_STORIES,
  ...CHAOS_STORIES,
  ...DATA_STORIES,
];

const TIMES_APART_MS = 500;

/** Plays one scenario to its end, or until a checker or an assertion in the product fails. */
export function play(
  scenario: Scenario,
  settings: ClusterSettings,
  follow?: (line: string) => void,
): Outcome {
  const cluster = new Cluster(settings);
  cluster.world.trace.follow = follow;
  return played(cluster.world, () => {
    const figures = scenario.play(cluster);
    checkEnd(cluster);
    return figures;
  });
}

/**
 * Returns the largest allowed size of any list of a host: a term for the hosts that were ever started, plus a constant.
 */
function entriesMax(hostsStarted: number): number {
  return 16 * hostsStarted + 512;
}

/** Checks that hosts that see each other agree on the time, apart from packet delay and drift. */
function checkTime(cluster: Cluster): void {
  const hosts = cluster.seats.filter(seat => cluster.isExpected(seat)).map(({ host }) => host!);
  for (const { machine, time, node } of hosts) {
    const other = cluster.hostOf(machine.hosts().at(-1)!.record.id)!;
    const apartMs = Math.abs(other.time.nowMs() - time.nowMs());
    if (apartMs > TIMES_APART_MS)
      fail(`${node.label}: its time is ${apartMs} ms from that of ${other.node.label}`);
  }
}

/** Checks the properties that must hold at the end of every scenario. */
function checkEnd(cluster: Cluster): void {
  cluster.compareAll();
  cluster.mustConverge(MINUTE_MS, 'at the end');
  const max = entriesMax(cluster.hostsStarted);
  for (const { host, node } of cluster.seats) {
    if (host === undefined) continue;
    for (const [list, count] of Object.entries(host.machine.entries())) {
      if (count > max)
        fail(`${node.label}: ${count} entries in its list of ${list}, expected at most ${max}`);
    }
  }
  cluster.mustStayConverged(MINUTE_MS, 'after the end');
  checkTime(cluster);
  const up = cluster.seats.filter(({ host }) => host !== undefined).length;
  const bytes = cluster.measureBytesPerSecond(MINUTE_MS / 2);
  const bytesMax = quietBytesMax(up);
  if (bytes > bytesMax) {
    fail(
      `at the end: ${bytes.toFixed(0)} bytes/s a host in a quiet cluster of ${up}, at most ${bytesMax.toFixed(0)}`,
    );
  }
}
