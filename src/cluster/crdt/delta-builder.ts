import type { News } from './change-log.js';
import { type Entry, entryBytes } from './message.js';
import type { OrMap } from './or-map.js';
import type { Dot } from './origin.js';

const TRIPLE_BYTES = 24;

/**
 * Fills one delta for one neighbour with updates. A dot that has been dropped since it was logged is replaced by its
 * key's current dots. A frequently written key is therefore sent once, and a drop never travels without the write that
 * caused it.
 */
export class DeltaBuilder {
  readonly entries: Entry[] = [];
  readonly dropped: number[] = [];
  private bytes = 0;
  private readonly map: OrMap;
  private readonly bit: number;
  private readonly bytesMax: number;

  constructor(map: OrMap, bit: number, bytesMax: number) {
    this.map = map;
    this.bit = bit;
    this.bytesMax = bytesMax;
  }

  get isEmpty(): boolean {
    return this.bytes === 0;
  }

  /** Adds an update, or returns false if it does not fit. The first update always fits. */
  add(news: News): boolean {
    const { entries, dropped } = this;
    const count = entries.length;
    let bytes = 0;
    for (const dot of news.dots) {
      if (dot.isLive) bytes += this.addEntry(dot);
      else for (const current of this.map.dots(dot.entry.key)) bytes += this.addEntry(current);
    }
    const isKnown = (news.sourceBit & this.bit) !== 0;
    if (!isKnown) bytes += addedTriples(dropped, news.dropped) * TRIPLE_BYTES;
    if (this.bytes > 0 && this.bytes + bytes > this.bytesMax) {
      entries.length = count;
      return false;
    }
    if (!isKnown) addTriples(dropped, news.dropped);
    this.bytes += bytes;
    return true;
  }

  /** Adds a dot unless the neighbour or the delta already has it, and returns the number of bytes added. */
  private addEntry({ entry, knownBy }: Dot): number {
    if ((knownBy & this.bit) !== 0 || this.entries.includes(entry)) return 0;
    this.entries.push(entry);
    return entryBytes(entry);
  }
}

/** Returns whether the first range of `more` continues the last of `all`, as is common for a frequently written key. */
function continues(all: readonly number[], more: readonly number[]): boolean {
  const end = all.length;
  return end > 0 && more.length > 0 && all[end - 3] === more[0] && all[end - 1]! + 1 === more[1];
}

function addedTriples(all: readonly number[], more: readonly number[]): number {
  return more.length / 3 - (continues(all, more) ? 1 : 0);
}

function addTriples(all: number[], more: readonly number[]): void {
  let at = 0;
  if (continues(all, more)) {
    all[all.length - 1] = more[2]!;
    at = 3;
  }
  for (; at < more.length; at++) all.push(more[at]!);
}
