/** Judges by their times which client ids with one connection each belong to one device. They form a *chain*. */

import { partitionPoint } from '../../../common/base/search.js';
import { OUTCOME, type Summary } from '../../../common/clients/device-record.js';
import type { Likeness } from './id-shapes.js';

/** A chain has at least this many ids if they follow each other at a steady pace. */
const CHAIN_IDS_MIN = 16;
/** This many of them must look alike. */
export const ALIKE_IDS_MIN = 8;
/** A chain without a steady pace needs more ids, and must have outlasted the first reports of a new fleet. */
const UNSTEADY_IDS_MIN = 32;
const UNSTEADY_MS_MIN = 86_400_000;
/** A pace is steady if this share of the pauses is usual. */
const STEADY_SHARE = 2 / 3;
/** A usual pause differs from the median by at most this share of a cycle, and the resolution of the times. */
const TOLERANCE_SHARE = 1 / 6;
const RESOLUTION_MS = 1_000;
/** An id is long-lived if its connection has lasted this many times as long as the median, and some seconds more. */
const LONG_LIVED_FACTOR = 16;
const LONG_LIVED_MARGIN_MS = 5_000;
/** This share of a chain's ids shows how long its connections last, and how often they publish. */
const TYPICAL_SHARE = 0.95;
/** A sleeper misses at most this many cycles in a row, unless it is off. */
const MISSED_CYCLES_MAX = 3;
/** A sequence is stray beside one that has this many times as many ids. */
const STRAY_FACTOR = 4;
/** A dead connection that lingers has ended before this many further ids have begun. */
const LINGERING_IDS_MAX = 4;
/** A sample has a cycle if this share of the steps between its ids are multiples of it. */
const CYCLIC_SHARE = 0.9;
/** The shortest steps of a sample span at most this many cycles. */
const SKIPPED_CYCLES_MAX = 8;

/** A client id that has had one connection. */
export interface SingleId {
  readonly key: string;
  readonly summary: Summary;
}

export function startOf({ summary }: SingleId): number {
  return summary.timeline!.connectedAtMs;
}

/** A dead connection may linger until its keep-alive expires, so a lost one ends with its last message. */
function durationMsOf(id: SingleId): number {
  const { outcome, publishedAtMs, atMs } = id.summary;
  return Math.max(1, ((outcome === OUTCOME.LOST && publishedAtMs) || atMs) - startOf(id));
}

function openMsOf(id: SingleId): number {
  return id.summary.atMs - startOf(id);
}

export function endOf(id: SingleId): number {
  return id.summary.outcome === OUTCOME.CONNECTED ? Number.POSITIVE_INFINITY : startOf(id) + durationMsOf(id);
}

/** Returns the time between two connections. It is negative if they overlap. */
function pauseMs(earlier: SingleId, later: SingleId): number {
  const { atMs } = earlier.summary;
  const endMs = endOf(earlier);
  return startOf(later) - (atMs <= startOf(later) ? Math.max(atMs, endMs) : endMs);
}

function medianOf(values: readonly number[]): number {
  return Float64Array.from(values).sort()[values.length >> 1]!;
}

function longLivedMsOf(ids: readonly SingleId[]): number {
  return medianOf(ids.map(openMsOf)) * LONG_LIVED_FACTOR + LONG_LIVED_MARGIN_MS;
}

export function byStart(one: SingleId, other: SingleId): number {
  return startOf(one) - startOf(other);
}

/** Lets each id follow the one that has ended last before it. Ids that overlap belong to different sequences. */
function sequencesOf(ids: readonly SingleId[]): SingleId[][] {
  const byEnd = ids.filter(id => Number.isFinite(endOf(id))).sort((one, other) => endOf(other) - endOf(one));
  const sequenceOf = new Map<SingleId, SingleId[]>();
  const ended: SingleId[][] = [];
  for (const id of ids.toSorted(byStart)) {
    while (byEnd.length > 0 && endOf(byEnd.at(-1)!) <= startOf(id)) ended.push(sequenceOf.get(byEnd.pop()!)!);
    // A few ids that have overlapped a long sequence do not take its place.
    const [last = [], previous = []] = [ended.at(-1), ended.at(-2)];
    const isStray = previous.length > STRAY_FACTOR * last.length && overlap(last.at(-1)!, previous.at(-1)!);
    const sequence = ended.splice(isStray ? -2 : -1, 1)[0] ?? [];
    sequence.push(id);
    sequenceOf.set(id, sequence);
  }
  return [...new Set(sequenceOf.values())];
}

/** Returns whether most ids were closed soon after the next began. Quiet devices that are lost together also seem to follow each other. */
function haveEndedInTurn(ids: readonly SingleId[]): boolean {
  const later = ids.slice(LINGERING_IDS_MAX);
  return later.filter((id, at) => ids[at]!.summary.atMs <= startOf(id)).length > later.length * STEADY_SHARE;
}

function overlap(one: SingleId, other: SingleId): boolean {
  return startOf(one) < endOf(other) && startOf(other) < endOf(one);
}

/** Without a pace, only their behavior tells the ids of a chain from others. */
class Habits {
  private readonly durationMsMax: number;
  private readonly publishesMax: number;

  constructor(ids: readonly SingleId[]) {
    const typical = (figureOf: (id: SingleId) => number) =>
      Float64Array.from(ids, figureOf).sort()[Math.floor((ids.length - 1) * TYPICAL_SHARE)]!;
    this.durationMsMax = 4 * typical(durationMsOf) + 2 * RESOLUTION_MS;
    this.publishesMax =
      2 *
      Math.max(
        1,
        typical(({ summary }) => summary.timeline!.publishes),
      );
  }

  suit(id: SingleId): boolean {
    return durationMsOf(id) <= this.durationMsMax && id.summary.timeline!.publishes <= this.publishesMax;
  }
}

/** The usual pause between the connections of a sequence. */
class Pace {
  readonly isSteady: boolean;
  private readonly usualMs: number;
  private readonly cycleMs: number;
  private readonly toleranceMs: number;

  constructor(ids: readonly SingleId[]) {
    const pauses = ids.slice(1).map((id, at) => pauseMs(ids[at]!, id));
    this.usualMs = medianOf(pauses);
    this.cycleMs = this.usualMs + medianOf(ids.map(durationMsOf));
    this.toleranceMs = this.cycleMs * TOLERANCE_SHARE + RESOLUTION_MS;
    const usual = ids.filter((id, at) => this.isUsual(ids[at - 1], id));
    this.isSteady = usual.length >= pauses.length * STEADY_SHARE;
  }

  /** Returns whether an id comes when one is expected, and leaves room for its neighbours. */
  fits(before: SingleId | undefined, id: SingleId, after: SingleId | undefined): boolean {
    if (!this.hasRoom(before, id, after)) return false;
    if (this.isUsual(before, id) || this.isUsual(id, after)) return true;
    return this.isUsual(before, id, MISSED_CYCLES_MAX) && this.isUsual(id, after, MISSED_CYCLES_MAX);
  }

  hasRoom(before: SingleId | undefined, id: SingleId, after: SingleId | undefined): boolean {
    const shortestMs = Math.max(0, this.usualMs - this.toleranceMs);
    if (before !== undefined && pauseMs(before, id) < shortestMs) return false;
    return after === undefined || pauseMs(id, after) >= shortestMs;
  }

  /** Returns whether an id lies between two others that keep the pace without it. */
  isExtra(before: SingleId | undefined, id: SingleId, after: SingleId | undefined): boolean {
    return this.isUsual(before, after) && !this.isUsual(before, id) && !this.isUsual(id, after);
  }

  private isUsual(earlier: SingleId | undefined, later: SingleId | undefined, missedMax = 0): boolean {
    if (earlier === undefined || later === undefined) return false;
    const lateMs = pauseMs(earlier, later) - this.usualMs;
    const missed = Math.min(missedMax, Math.max(0, Math.round(lateMs / this.cycleMs)));
    return Math.abs(lateMs - missed * this.cycleMs) <= this.toleranceMs;
  }
}

function isMultiple(stepMs: number, cycleMs: number): boolean {
  const cycles = Math.max(1, Math.round(stepMs / cycleMs));
  return Math.abs(stepMs - cycles * cycleMs) <= cycleMs * TOLERANCE_SHARE + RESOLUTION_MS;
}

/** Returns the longest time of which nearly all steps are multiples, if there is one. The steps are sorted. */
function cycleMsOf(steps: readonly number[]): number | undefined {
  const shorter = steps.slice(0, (steps.length >> 1) + 1);
  for (let cycles = 1; cycles <= SKIPPED_CYCLES_MAX; cycles++) {
    const roughMs = steps[Math.floor(steps.length * (1 - CYCLIC_SHARE))]! / cycles;
    const cycleMs = medianOf(shorter.map(ms => ms / Math.max(1, Math.round(ms / roughMs))));
    if (steps.filter(ms => isMultiple(ms, cycleMs)).length >= steps.length * CYCLIC_SHARE) return cycleMs;
  }
  return undefined;
}

/**
 * The times of some ids of a chain whose ids exceed the memory. Ids arrive in the order of their keys, so the others belong
 * between these, or behind them if the ids are timestamps.
 */
export class ChainSample {
  private readonly starts: number[];
  private readonly ends: number[];
  /** The index behind the sample holds the latest further id. */
  private readonly size: number;
  private readonly longLivedMs: number;
  private readonly habits: Habits;
  private readonly cycleMs: number | undefined;
  /** No id of the chain is further away from the sample. */
  private readonly reachMs: number;

  constructor(chain: readonly SingleId[]) {
    this.size = chain.length;
    this.starts = chain.map(startOf);
    this.ends = chain.map(endOf);
    this.longLivedMs = longLivedMsOf(chain);
    this.habits = new Habits(chain);
    const steps = this.starts.slice(1).map((ms, at) => ms - this.starts[at]!);
    this.cycleMs = cycleMsOf(steps.sort((one, other) => one - other));
    this.reachMs = 2 * (steps.at(-1) ?? 0);
  }

  /** Returns the ids that belong to the chain. They may be in the sample. */
  admit(ids: readonly SingleId[]): SingleId[] {
    return ids.toSorted(byStart).filter(id => {
      if (!this.fits(id)) return false;
      if (startOf(id) > this.starts.at(-1)!)
        [this.starts[this.size], this.ends[this.size]] = [startOf(id), endOf(id)];
      return true;
    });
  }

  /** Returns whether an id is short-lived, behaves like the sample, overlaps no other, and keeps the pace if there is one. */
  private fits(id: SingleId): boolean {
    const { starts, cycleMs } = this;
    const startMs = startOf(id);
    const at = partitionPoint(starts, ms => ms < startMs);
    const beforeMs = starts[at - 1] ?? Number.NEGATIVE_INFINITY;
    const afterMs = starts[starts[at] === startMs ? at + 1 : at] ?? Number.POSITIVE_INFINITY;
    if (openMsOf(id) > this.longLivedMs || !this.habits.suit(id)) return false;
    if ((this.ends[at - 1] ?? 0) > startMs || endOf(id) > afterMs) return false;
    return [startMs - beforeMs, afterMs - startMs].some(
      ms => ms <= this.reachMs && (cycleMs === undefined || isMultiple(ms, cycleMs)),
    );
  }
}

/** Inserts the ids that fit into a chain, and returns the others. `mayStand` says whether an id may have no neighbour on a side. */
function insertFitting(
  chain: SingleId[],
  pace: Pace,
  ids: readonly SingleId[],
  mayStand: (id: SingleId, side: 'first' | 'last') => boolean,
): SingleId[] {
  return ids.filter(id => {
    const at = partitionPoint(chain, one => startOf(one) < startOf(id));
    if ((at === 0 && !mayStand(id, 'first')) || (at === chain.length && !mayStand(id, 'last'))) return true;
    if (!pace.fits(chain[at - 1], id, chain[at])) return true;
    chain.splice(at, 0, id);
    return false;
  });
}

/** Leaves out each id that overlaps a stray one which could take its place, because either may be a fixed id. */
function withoutContested(chain: readonly SingleId[], pace: Pace, strays: readonly SingleId[]): SingleId[] {
  const habits = new Habits(chain);
  const contested = new Set<SingleId>();
  for (const stray of strays) {
    const next = partitionPoint(chain, one => startOf(one) < startOf(stray));
    for (const at of [next - 1, next]) {
      if (chain[at] === undefined || !overlap(chain[at], stray) || !habits.suit(stray)) continue;
      if (!pace.isSteady || pace.fits(chain[at - 1], stray, chain[at + 1])) contested.add(chain[at]);
    }
  }
  return chain.filter(id => !contested.has(id));
}

/**
 * Returns the chains among some ids, each in the order of time. The evidence is the short-lived ids that look alike. Another
 * id joins a chain only where it keeps the pace, and a name only between two ids.
 */
export function chainsOf(byLikeness: ReadonlyMap<Likeness, readonly SingleId[]>): SingleId[][] {
  const alike = byLikeness.get('alike')!;
  const names = new Set(byLikeness.get('name'));
  const longLivedMs = longLivedMsOf(alike);
  const mayStand = (id: SingleId, side: 'first' | 'last') =>
    !names.has(id) && (side === 'last' || openMsOf(id) <= longLivedMs);
  let unplaced = [
    ...names,
    ...(byLikeness.get('short') ?? []),
    ...alike.filter(id => openMsOf(id) > longLivedMs),
  ];
  const sequences = sequencesOf(alike.filter(id => openMsOf(id) <= longLivedMs));
  const chainOf = (ids: SingleId[], pace: Pace): SingleId[] => {
    if (!pace.isSteady) {
      const hasLasted = startOf(ids.at(-1)!) - startOf(ids[0]!) >= UNSTEADY_MS_MIN;
      const habits = new Habits(ids);
      return hasLasted && ids.length >= UNSTEADY_IDS_MIN ? ids.filter(id => habits.suit(id)) : [];
    }
    // If two ids are too close to each other, either may be a fixed one.
    const spaced = ids
      .filter((id, at) => !pace.isExtra(ids[at - 1], id, ids[at + 1]))
      .filter((id, at, all) => pace.hasRoom(all[at - 1], id, all[at + 1]));
    const chain: SingleId[] = [];
    for (const [at, id] of spaced.entries())
      (pace.fits(spaced[at - 1], id, spaced[at + 1]) ? chain : unplaced).push(id);
    // One id may be the neighbour that the next one needs, on either side.
    unplaced = insertFitting(chain, pace, unplaced.sort(byStart), mayStand);
    unplaced = insertFitting(chain, pace, unplaced.reverse(), mayStand);
    return chain;
  };
  const found = sequences
    .filter(ids => ids.length >= ALIKE_IDS_MIN && haveEndedInTurn(ids))
    .flatMap(ids => {
      const pace = new Pace(ids);
      const chain = chainOf(ids, pace);
      return chain.length < CHAIN_IDS_MIN ? [] : { chain, pace };
    });
  const chained = new Set(found.flatMap(({ chain }) => chain));
  const strays = [...alike, ...(byLikeness.get('short') ?? [])].filter(id => !chained.has(id));
  return found.map(({ chain, pace }) => withoutContested(chain, pace, strays)).filter(ids => ids.length > 1);
}
