/**
 * Finds the changing ids of devices that stay connected for hours, and would take days to form a chain. In a *handover*, an
 * id that has reported regularly ends, and a new id of the same look takes up its reports.
 */
import { OUTCOME } from '../../../common/clients/device-record.js';
import type { Outage } from './downtime.js';
import { estimatedSeconds } from './estimate.js';
import { dueAfter } from './expectations.js';
import { byStart, endOf, type SingleId, startOf } from './id-chains.js';
import { isSurelyRandom, mayBeDrawnAlike, mayBeRandom } from './id-shapes.js';

/** Devices that are tried one after the other report for a shorter time. */
const REPORTING_MS_MIN = 300_000;
/** A device may need this multiple of its estimated period to reconnect. */
const RECONNECT_PERIODS = 2;
/** Only the longest recent gaps of an id are on record, and these may span several missed reports. */
const GAP_RATIO_MAX = 5;
/** A run goes on after at most this many brief connections in a row. More are those of a sleeper. */
const BRIEF_IDS_MAX = 2;
/** Ids that might be numbers, names or parts of MAC addresses need this many in a row. */
const DOUBTFUL_IDS_MIN = 4;
/** The devices that appear within this time after the first one were not added later. */
const SETUP_MS = 900_000;
/** A new id is compared with this many of those that have ended last. */
const CANDIDATES_MAX = 64;

/** Ids that have handed over to each other. */
interface Run {
  readonly ids: SingleId[];
  /** The longest tail, because a random number may lack leading zeros. */
  tail: string;
  /** The number of brief connections with which the run ends. */
  briefIds: number;
  /** These are the figures of the latest id that has reported regularly. */
  rhythm: { readonly periodMs: number; readonly gapSeconds: number } | undefined;
}

/** Returns the shortest gap between two messages that is on record. */
function gapSecondsOf({ summary }: SingleId): number | undefined {
  const { spans } = summary.timeline!;
  const gaps = spans.flatMap((second, at) => (at > 0 && at % 2 === 0 ? second - spans[at - 1]! : []));
  return gaps.length === 0 ? undefined : Math.max(1, Math.min(...gaps));
}

function hasReportedAndEnded({ summary: { outcome, timeline, publishedAtMs } }: SingleId): boolean {
  return outcome !== OUTCOME.CONNECTED && publishedAtMs - timeline!.connectedAtMs >= REPORTING_MS_MIN;
}

function rhythmOf(id: SingleId, outages: readonly Outage[]): Run['rhythm'] {
  const seconds = hasReportedAndEnded(id) ? estimatedSeconds(id.summary.timeline, outages) : undefined;
  return seconds === undefined ? undefined : { periodMs: seconds * 1000, gapSeconds: gapSecondsOf(id) ?? 1 };
}

function continues(run: Run, id: SingleId, tail: string, outages: readonly Outage[]): boolean {
  const { periodMs, gapSeconds } = run.rhythm!;
  const last = run.ids.at(-1)!;
  const waitMs = RECONNECT_PERIODS * periodMs;
  const lastMs = last.summary.publishedAtMs || startOf(last);
  if (startOf(id) > dueAfter(lastMs + waitMs, waitMs, outages)) return false;
  const ratio = (gapSecondsOf(id) ?? gapSeconds) / gapSeconds;
  return Math.max(ratio, 1 / ratio) <= GAP_RATIO_MAX && mayBeDrawnAlike(run.tail, tail, run.ids.length > 1);
}

function runsOf(
  ids: readonly SingleId[],
  tailOf: (key: string) => string,
  outages: readonly Outage[],
): Run[] {
  const byEnd = ids.filter(id => Number.isFinite(endOf(id))).sort((one, other) => endOf(other) - endOf(one));
  const runOf = new Map<SingleId, Run>();
  const ended: Run[] = [];
  for (const id of ids.toSorted(byStart)) {
    while (byEnd.length > 0 && endOf(byEnd.at(-1)!) <= startOf(id)) {
      const run = runOf.get(byEnd.pop()!)!;
      if (run.rhythm === undefined || run.briefIds > BRIEF_IDS_MAX) continue;
      if (ended.push(run) > CANDIDATES_MAX) ended.shift();
    }
    const tail = tailOf(id.key);
    const candidates = ended.filter(run => continues(run, id, tail, outages));
    // An id that has not replaced another may be a fixed one.
    const found = candidates.findLast(run => run.ids.length > 1) ?? candidates.at(-1);
    if (found !== undefined) ended.splice(ended.indexOf(found), 1);
    const run = found ?? { ids: [], tail, briefIds: 0, rhythm: undefined };
    run.ids.push(id);
    if (tail.length > run.tail.length) run.tail = tail;
    const rhythm = rhythmOf(id, outages);
    run.rhythm = rhythm ?? run.rhythm;
    run.briefIds = rhythm === undefined && id.summary.outcome !== OUTCOME.CONNECTED ? run.briefIds + 1 : 0;
    runOf.set(id, run);
  }
  return [...new Set(runOf.values())].flatMap(run => {
    const brief = run.ids.splice(Math.max(1, run.ids.length - run.briefIds));
    return [run, ...brief.map(id => ({ ...run, ids: [id] }))];
  });
}

/**
 * Returns the ids of each device in the order of time. A device that is added may appear just as another one dies, so
 * handovers count only where they outnumber the additions.
 */
export function handoversOf(
  ids: readonly SingleId[],
  tailOf: (key: string) => string,
  outages: readonly Outage[],
): SingleId[][] {
  if (!ids.some(hasReportedAndEnded)) return [];
  const random = ids.filter(({ key }) => mayBeRandom(tailOf(key)));
  const runs = runsOf(random, tailOf, outages);
  const added = runs.filter(run => startOf(run.ids[0]!) > startOf(runs[0]!.ids[0]!) + SETUP_MS);
  if (random.length - runs.length <= added.length) return [];
  return runs.flatMap(run =>
    run.ids.length >= (isSurelyRandom(run.tail) ? 2 : DOUBTFUL_IDS_MIN) ? [run.ids] : [],
  );
}
