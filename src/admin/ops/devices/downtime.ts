/** The times in which the broker could not hear devices, or whose records it has lost. */
import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';

/** The beginning and the end of an outage. It begins at 0 if any earlier PUBLISH may be missing from the records. */
export const outage = z.tuple([z.number(), z.number()]);
export type Outage = Data<typeof outage>;

/** The name of another node, and the time at which it has left, if it has. */
const peer = z.tuple([z.string(), z.number().nullable()]);

/** A saved file may lack these fields. */
export const savedDowntime = z
  .object({ upUntilMs: z.number(), outages: z.array(outage), peers: z.array(peer) })
  .partial();
type SavedDowntime = Data<typeof savedDowntime>;

/** Answers warn of a crash, and of a node that has left, for this long. */
export const WARNING_MS = 86_400_000;
const OUTAGES_MAX = 64;
/** A process has stood still if a timer is late by its own interval and this much more. */
const STALL_MS = 3_000;
const PRESENT = Number.POSITIVE_INFINITY;

/** Returns outages in their order, with those that overlap merged into one. A loss of records absorbs no real downtime. */
export function mergeOutages(outages: readonly Outage[]): Outage[] {
  const merged: [number, number][] = [];
  for (const [fromMs, untilMs] of outages.toSorted((one, other) => one[0] - other[0])) {
    const last = merged.at(-1);
    if (last === undefined || fromMs > last[1] || (last[0] === 0 && fromMs > 0))
      merged.push([fromMs, untilMs]);
    else last[1] = Math.max(last[1], untilMs);
  }
  return merged;
}

/** The outages that one node knows of: its own, and the absences of the other nodes. */
export class Downtime {
  /** Set while this node starts or stops. */
  private downSinceMs: number | undefined = 0;
  private past: Outage[] = [];
  /** The time at which each former member has left, and `PRESENT` for the present ones. */
  private readonly leftAtMs = new Map<string, number>();
  private aliveAtMs = 0;
  private intervalMs = Number.POSITIVE_INFINITY;

  /** The former members, which have taken their records with them. */
  get departed(): string[] {
    return [...this.leftAtMs].flatMap(([name, atMs]) => (atMs === PRESENT ? [] : name)).sort();
  }

  outagesAt(nowMs: number): Outage[] {
    const present = this.departed.map((name): Outage => [0, this.leftAtMs.get(name)!]);
    if (this.downSinceMs !== undefined) present.push([this.downSinceMs, nowMs]);
    return mergeOutages([...this.past, ...present]);
  }

  /** Returns the fields for the file. If the node ends without another save, its next outage begins at `upUntilMs`. */
  savedAt(nowMs: number): SavedDowntime {
    const peers = Array.from(
      this.leftAtMs,
      ([name, atMs]) => [name, atMs === PRESENT ? null : atMs] as const,
    );
    return { upUntilMs: this.downSinceMs ?? nowMs, outages: this.past, peers };
  }

  /** The peers count as departed until they appear, because they may have newer records than this node. */
  restore(saved: SavedDowntime, nowMs: number): void {
    this.downSinceMs = saved.upUntilMs ?? 0;
    this.past = [...(saved.outages ?? [])];
    for (const [name, atMs] of saved.peers ?? []) this.leftAtMs.set(name, atMs ?? nowMs);
  }

  add(fromMs: number, untilMs: number): void {
    this.past = mergeOutages([...this.past, [fromMs, untilMs]]).slice(-OUTAGES_MAX);
  }

  noteUp(nowMs: number): void {
    if (this.downSinceMs !== undefined) this.add(Math.min(this.downSinceMs, nowMs), nowMs);
    this.downSinceMs = undefined;
  }

  noteDown(nowMs: number): void {
    this.downSinceMs ??= nowMs;
  }

  /** Detects that the process was frozen or suspended. A timer calls it, and passes its interval when it starts. */
  noteAlive(nowMs: number, intervalMs = this.intervalMs): void {
    if (nowMs - this.aliveAtMs > 2 * this.intervalMs + STALL_MS) this.add(this.aliveAtMs, nowMs);
    this.aliveAtMs = nowMs;
    this.intervalMs = intervalMs;
  }

  /** Takes the names of the other members, and returns whether one of them is new or has returned. */
  noteMembers(members: ReadonlySet<string>, nowMs: number): boolean {
    const { leftAtMs } = this;
    const arrived = [...members].filter(name => leftAtMs.get(name) !== PRESENT);
    for (const name of arrived) {
      if (leftAtMs.has(name)) this.add(leftAtMs.get(name)!, nowMs);
      leftAtMs.set(name, PRESENT);
    }
    for (const [name, atMs] of leftAtMs) {
      if (nowMs - atMs > WARNING_MS) {
        this.add(0, atMs);
        leftAtMs.delete(name);
      } else if (!members.has(name)) leftAtMs.set(name, Math.min(atMs, nowMs));
    }
    return arrived.length > 0;
  }
}
