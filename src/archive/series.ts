/** Reduces the numbers in the messages of a topic to the points of a chart. */
import type { TimeRange } from './archive.js';

/** A chart has the first this many numbers that its messages contain. */
const PATHS_MAX = 32;
const PATH_LENGTH_MAX = 256;
const DEPTH_MAX = 16;
/** Larger payloads are not charted, because parsing them would take too long. */
const PAYLOAD_BYTES_MAX = 64 * 1024;
const DECIMAL = /^\s*[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?\s*$/i;
const PLAIN_KEY = /^[\p{L}_][\p{L}\d_-]*$/u;

export interface SeriesQuery extends TimeRange {
  readonly tenant: string;
  readonly topic: string;
  /** Selects one number, such as `.axes[0].speed`. A payload that is a single number has the path `.`. */
  readonly path?: string | undefined;
  readonly buckets: number;
}

export type Point = readonly [timestamp: number, value: number];

export interface Series {
  readonly path: string;
  readonly points: readonly Point[];
}

interface Bucket {
  lowest: Point;
  highest: Point;
}

/** Divides a time into equal buckets, and keeps the lowest and the highest value of each, so that no peak is lost. */
export class Downsampler {
  private readonly query: SeriesQuery;
  private readonly byPath = new Map<string, (Bucket | undefined)[]>();

  constructor(query: SeriesQuery) {
    this.query = query;
  }

  /** Adds the numbers of a JSON or decimal payload. Numbers in quotes count, because many devices send them so. */
  addPayload(timestamp: number, payload: Buffer): void {
    if (payload.length > PAYLOAD_BYTES_MAX) return;
    const text = payload.toString();
    this.addValue(timestamp, '', /^\s*[[{"]/.test(text) ? parseJson(text) : text, 0);
  }

  /** Adds the result of another downsampler for the same query. */
  addSeries({ path, points }: Series): void {
    for (const point of points) this.add(path, point);
  }

  get series(): Series[] {
    const pointsOf = ({ lowest, highest }: Bucket): Point[] => {
      if (lowest === highest) return [lowest];
      return lowest[0] <= highest[0] ? [lowest, highest] : [highest, lowest];
    };
    return Array.from(this.byPath, ([path, buckets]) => ({
      path,
      points: buckets.flatMap(bucket => (bucket === undefined ? [] : pointsOf(bucket))),
    }));
  }

  private addValue(timestamp: number, path: string, value: unknown, depth: number): void {
    if (typeof value === 'number' || (typeof value === 'string' && DECIMAL.test(value)))
      return this.add(path || '.', [timestamp, Number(value)]);
    if (typeof value !== 'object' || value === null || depth === DEPTH_MAX) return;
    const isArray = Array.isArray(value);
    for (const [key, inner] of Object.entries(value)) {
      const step = isArray ? `[${key}]` : PLAIN_KEY.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`;
      if (path.length + step.length <= PATH_LENGTH_MAX)
        this.addValue(timestamp, path + step, inner, depth + 1);
    }
  }

  private add(path: string, point: Point): void {
    const { byPath, query } = this;
    const [timestamp, value] = point;
    if (!Number.isFinite(value) || path !== (query.path ?? path)) return;
    if (!byPath.has(path) && byPath.size < PATHS_MAX) byPath.set(path, []);
    const buckets = byPath.get(path);
    if (buckets === undefined) return;
    const at = Math.floor(((timestamp - query.fromMs) / (query.toMs - query.fromMs)) * query.buckets);
    const bucket = (buckets[at] ??= { lowest: point, highest: point });
    if (value < bucket.lowest[1]) bucket.lowest = point;
    if (value > bucket.highest[1]) bucket.highest = point;
  }
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
