/** Finds the entries of a timeline that answer an operator's question. This file also runs in a browser. */
import type { TimeRange } from './archive.js';
import { type Disconnected, ENDING_MS, type Entry, type Timeline, type Unknown } from './timeline.js';

/** A time in which a device has neither connected nor sent a recorded message. */
export interface Silence extends TimeRange {
  /** The end of its connection, unless it has stayed connected or a gap hides that end. */
  readonly end: Disconnected | undefined;
  readonly gaps: readonly Unknown[];
  /** The time of a message within it that may be a will. */
  readonly doubtAtMs: number | undefined;
}

/**
 * Returns the silence in which a timeline ends, and then the longest one if that is another. The first is left out if the
 * device is connected and has been silent for longer before. Nothing is known before the device's first sign of life.
 */
export function silencesOf(timeline: Timeline): Silence[] {
  const all = allSilences(timeline);
  const lengthOf = ({ fromMs, toMs }: TimeRange) => toMs - fromMs;
  const longest = all.reduce((one, other) => (lengthOf(other) > lengthOf(one) ? other : one), all[0]!);
  const present = all.find(({ toMs, end }) => toMs === timeline.toMs && end !== undefined);
  const { entries } = timeline;
  return [...new Set([present, longest])].flatMap(silence => {
    if (silence === undefined) return [];
    const { fromMs, toMs } = silence;
    const gaps = entries
      .filter(one => one.kind === 'gap')
      .filter(gap => gap.fromMs < toMs && gap.toMs > fromMs);
    const doubt = entries.find(({ kind, atMs }) => kind === 'sent-or-will' && atMs >= fromMs && atMs <= toMs);
    return { ...silence, gaps, doubtAtMs: doubt?.atMs };
  });
}

function allSilences({ entries, messagesFromMs, unrecorded, toMs }: Timeline) {
  const all: Pick<Silence, 'fromMs' | 'toMs' | 'end'>[] = [];
  let heardAtMs = Number.NEGATIVE_INFINITY;
  let [previousMs, latestMs] = [0, 0];
  // A connection may end after the next one has begun. Its two events can date its beginning a little differently.
  const endsLatest = ({ connectedAtMs }: Disconnected) => connectedAtMs >= (previousMs + latestMs) / 2;
  let end: Disconnected | undefined;
  const hear = (atMs: number) => {
    const connectedUntilMs = end?.atMs ?? atMs;
    const hasMessages =
      heardAtMs >= messagesFromMs &&
      !unrecorded.some(range => range.fromMs < connectedUntilMs && range.toMs > heardAtMs);
    // Without the messages, only the time without a connection is known to be silent.
    const fromMs = hasMessages ? heardAtMs : Math.max(heardAtMs, connectedUntilMs);
    if (fromMs < atMs) all.push({ fromMs, toMs: atMs, end });
    heardAtMs = atMs;
  };
  for (const entry of entries) {
    if (entry.kind === 'disconnected' && endsLatest(entry)) end = entry;
    if (entry.kind !== 'connected' && entry.kind !== 'sent') continue;
    hear(entry.atMs);
    if (entry.kind === 'connected') [previousMs, latestMs] = [latestMs, entry.atMs];
    // A later message shows that a gap hides the next connection.
    if (entry.kind === 'connected' || entry.atMs > (end?.atMs ?? 0) + ENDING_MS) end = undefined;
  }
  hear(toMs);
  return all;
}

/** A shorter run is shown whole. */
const RUN_MIN = 6;

/** Folds the middle of each long run of normal connections and messages into one list, so that the other entries stand out. */
export function foldRoutine(entries: readonly Entry[], silences: readonly Silence[]): (Entry | Entry[])[] {
  const rows: (Entry | Entry[])[] = [];
  let run: Entry[] = [];
  const endRun = () => {
    rows.push(...(run.length < RUN_MIN ? run : [run[0]!, run.slice(1, -1), run.at(-1)!]));
    run = [];
  };
  for (const entry of entries) {
    const isNormalEnd =
      entry.kind === 'disconnected' &&
      entry.reason === 'normal' &&
      !silences.some(({ end }) => end === entry);
    if (entry.kind === 'connected' || entry.kind === 'sent' || isNormalEnd) run.push(entry);
    else {
      endRun();
      rows.push(entry);
    }
  }
  endRun();
  return rows;
}
