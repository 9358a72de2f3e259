/** Finds the entries of a timeline that answer an operator's question. This file also runs in a browser. */
import type { TimeRange } from './archive.js';
import type { Disconnected, Entry, Timeline, Unknown } from './timeline.js';

/** A time in which a device has neither connected nor sent a recorded message. */
export interface Silence extends TimeRange {
  /** The end of its connection, unless it has stayed connected or a gap hides that end. */
  readonly end: Disconnected | undefined;
  readonly gaps: readonly Unknown[];
}

/** Returns the longest silence after the device's first sign of life in a timeline. */
export function longestSilence({ entries, messagesFromMs, toMs }: Timeline): Silence | undefined {
  let longest: Omit<Silence, 'gaps'> | undefined;
  let heardAtMs: number | undefined;
  let [previousMs, latestMs] = [0, 0];
  // A connection may end after the next one has begun. Its two events can date its beginning a little differently.
  const endsLatest = ({ connectedAtMs }: Disconnected) => connectedAtMs >= (previousMs + latestMs) / 2;
  let end: Disconnected | undefined;
  const hear = (atMs: number) => {
    // Where messages were left out, only the time without a connection is known to be silent.
    const fromMs = heardAtMs !== undefined && heardAtMs >= messagesFromMs ? heardAtMs : end?.atMs;
    if (fromMs !== undefined && atMs - fromMs > (longest ? longest.toMs - longest.fromMs : 0))
      longest = { fromMs, toMs: atMs, end };
    heardAtMs = atMs;
  };
  for (const entry of entries) {
    if (entry.kind === 'disconnected' && endsLatest(entry)) end = entry;
    // A message of a device that has left is its will.
    else if (entry.kind === 'sent' && end === undefined) hear(entry.atMs);
    else if (entry.kind === 'connected') {
      hear(entry.atMs);
      [previousMs, latestMs] = [latestMs, entry.atMs];
      end = undefined;
    }
  }
  hear(toMs);
  if (longest === undefined) return undefined;
  const { fromMs, toMs: untilMs } = longest;
  const gaps = entries
    .filter(one => one.kind === 'gap')
    .filter(gap => gap.fromMs < untilMs && gap.toMs > fromMs);
  return { ...longest, gaps };
}

/** A shorter run is shown whole. */
const RUN_MIN = 6;

/** Folds the middle of each long run of normal connections and messages into one list, so that the other entries stand out. */
export function foldRoutine(entries: readonly Entry[], silence: Silence | undefined): (Entry | Entry[])[] {
  const rows: (Entry | Entry[])[] = [];
  let run: Entry[] = [];
  const endRun = () => {
    rows.push(...(run.length < RUN_MIN ? run : [run[0]!, run.slice(1, -1), run.at(-1)!]));
    run = [];
  };
  for (const entry of entries) {
    const isNormalEnd = entry.kind === 'disconnected' && entry.reason === 'normal' && entry !== silence?.end;
    if (entry.kind === 'connected' || entry.kind === 'sent' || isNormalEnd) run.push(entry);
    else {
      endRun();
      rows.push(entry);
    }
  }
  endRun();
  return rows;
}
