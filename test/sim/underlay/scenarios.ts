import { type Outcome, played } from '../played.js';
import { CALM_STORIES } from './calm.js';
import { CHAOS_STORIES } from './chaos.js';
import { fail } from './checkers.js';
import { CUT_STORIES } from './cuts.js';
import { FAILURE_STORIES } from './failures.js';
import { MINUTE_MS, quietBytesMax, type Scenario } from './story.js';
import { Cluster, type ClusterSettings } from './world.js';

export const SCENARIOS: readonly Scenario[] = [
  ...CALM_STORIES,
  ...FAILURE_STORIES,
  ...CUT_STORIES,
  ...CHAOS_STORIES,
];

const TIMES_APART_MS = 500;

/** Plays one scenario to its end or its first failure, be it of a checker or an assertion in the machine. */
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

/** Entries of one list of one machine: what grows with the hosts that ever lived, and room for what is constant. */
function entriesMax(lives: number): number {
  return 16 * lives + 512;
}

/** Hosts that see each other have one time, but for the way of a packet and the drift since. */
function checkTime(cluster: Cluster): void {
  const hosts = cluster.seats.filter(seat => cluster.isExpected(seat)).map(({ host }) => host!);
  for (const { machine, time, node } of hosts) {
    const other = cluster.hostOf(machine.hosts().at(-1)!.record.id)!;
    const apartMs = Math.abs(other.time.nowMs() - time.nowMs());
    if (apartMs > TIMES_APART_MS)
      fail(`${node.label}: its time is ${apartMs} ms from that of ${other.node.label}`);
  }
}

/** What must hold at the end of every scenario, whatever its story was. */
function checkEnd(cluster: Cluster): void {
  cluster.compareAll();
  cluster.mustConverge(MINUTE_MS, 'at the end');
  const max = entriesMax(cluster.lives);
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
