/** Reduces the readings in the messages of a topic to the points of a chart. */
import type { TimeRange } from './archive.js';
import { FIELDS_MAX, ReadingFinder } from './payload-paths.js';

/** A chart has the points of this many paths. It only names the others. */
const SERIES_MAX = 32;

export interface SeriesQuery extends TimeRange {
  readonly tenant: string;
  readonly topic: string;
  readonly clientId?: string | undefined;
  /** Selects one reading, such as `.axes[0].speed`. */
  readonly path?: string | undefined;
  readonly buckets: number;
}

export type Point = readonly [timestamp: number, value: number];

export interface Series {
  readonly path: string;
  readonly points: readonly Point[];
  /** The number of messages with this reading. */
  readonly messages: number;
  /** True if a reading was a word such as `ON`. */
  readonly hasSwitch: boolean;
}

/** The chart of some messages. Each series has all their readings with its path. */
export interface Chart {
  readonly messages: number;
  /** The number of wills among the messages. A will is written at the CONNECT, so it is no reading of its time. */
  readonly wills: number;
  readonly series: readonly Series[];
  /** The paths of all readings, with or without a series. */
  readonly paths: readonly string[];
  readonly hasMorePaths: boolean;
}

interface Bucket {
  lowest: Point;
  highest: Point;
}

/**
 * Keeps the lowest and the highest value of each bucket, so that no peak is lost, and the last value. The buckets widen
 * only as far as the points require, so a long range costs a short recording no resolution.
 */
class Line {
  messages = 0;
  hasSwitch = false;
  private readonly bucketsMax: number;
  private buckets = new Map<number, Bucket>();
  private widthMs = 1;
  private last: Point | undefined;

  constructor(bucketsMax: number) {
    this.bucketsMax = bucketsMax;
  }

  add(point: Point): void {
    if (this.last === undefined || point[0] >= this.last[0]) this.last = point;
    this.put(point);
    while (this.buckets.size > this.bucketsMax) {
      const points = this.extremes;
      this.widthMs *= 2;
      this.buckets = new Map();
      for (const one of points) this.put(one);
    }
  }

  get points(): Point[] {
    const earlier = this.extremes.filter(point => point !== this.last);
    return [...earlier.sort(([one], [other]) => one - other), this.last!];
  }

  private get extremes(): Point[] {
    return [...this.buckets.values()].flatMap(({ lowest, highest }) =>
      lowest === highest ? [lowest] : [lowest, highest],
    );
  }

  private put(point: Point): void {
    const [timestamp, value] = point;
    const at = Math.floor(timestamp / this.widthMs);
    const bucket = this.buckets.get(at);
    if (bucket === undefined) this.buckets.set(at, { lowest: point, highest: point });
    else if (value < bucket.lowest[1]) bucket.lowest = point;
    else if (value > bucket.highest[1]) bucket.highest = point;
  }
}

/** Builds a chart from payloads, or from the charts of other downsamplers for the same query. */
export class Downsampler {
  private readonly query: SeriesQuery;
  private readonly finder: ReadingFinder;
  /** A path that has no series has no line. */
  private readonly byPath = new Map<string, Line | undefined>();
  private messages = 0;
  private wills = 0;
  private timestamp = 0;
  private hasMorePaths = false;
  /** True once a chart has been added that may have left out series, so that a new path could lack its values. */
  private isClosed = false;

  constructor(query: SeriesQuery) {
    this.query = query;
    this.finder = new ReadingFinder(query.path, (path, reading, isSwitch) => {
      const line = this.lineOf(path);
      if (line === undefined) return;
      line.add([this.timestamp, reading]);
      line.messages++;
      line.hasSwitch ||= isSwitch;
    });
  }

  addPayload(timestamp: number, payload: Buffer, isWill = false): void {
    this.messages++;
    this.timestamp = timestamp;
    if (isWill) this.wills++;
    else this.finder.read(payload);
  }

  /** A series that the other chart may have left out is dropped, because it would lack values without a gap. */
  addChart({ messages, wills = 0, series, paths, hasMorePaths }: Chart): void {
    const { byPath } = this;
    this.messages += messages;
    // The chart of an earlier release has neither `wills` nor `hasSwitch`.
    this.wills += wills;
    this.hasMorePaths ||= hasMorePaths;
    for (const one of series) {
      const line = this.lineOf(one.path);
      if (line === undefined) continue;
      for (const point of one.points) line.add(point);
      line.messages += one.messages;
      if (one.hasSwitch) line.hasSwitch = true;
    }
    if (series.length < SERIES_MAX && !hasMorePaths) return;
    this.isClosed = true;
    for (const path of paths) this.lineOf(path);
    const present = new Set(series.map(({ path }) => path));
    for (const path of byPath.keys()) if (!present.has(path)) byPath.set(path, undefined);
  }

  get chart(): Chart {
    const { messages, wills, byPath } = this;
    const series = [...byPath].flatMap(([path, line]) =>
      line === undefined
        ? []
        : { path, points: line.points, messages: line.messages, hasSwitch: line.hasSwitch },
    );
    const hasMorePaths = this.hasMorePaths || this.finder.hasMore;
    return { messages, wills, series, paths: [...byPath.keys()], hasMorePaths };
  }

  private lineOf(path: string): Line | undefined {
    const { byPath } = this;
    const known = byPath.get(path);
    if (known !== undefined || byPath.has(path)) return known;
    const line = byPath.size < SERIES_MAX && !this.isClosed ? new Line(this.query.buckets) : undefined;
    // The whole payload is a path too.
    if (byPath.size <= FIELDS_MAX) byPath.set(path, line);
    else this.hasMorePaths = true;
    return line;
  }
}
