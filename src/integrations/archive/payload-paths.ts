/** Finds the readings in payloads by their paths, such as `.axes[0].speed`. A payload that is one value has the path `.`. */
import { jsonOf } from '../../common/base/json.js';
import { isSwitch, readingOf, repaired } from './readings.js';

/** A chart knows this many readings, objects and arrays. Once it has met more, it looks only at those that it knows. */
export const FIELDS_MAX = 1000;
const PATH_LENGTH_MAX = 256;
const DEPTH_MAX = 16;
/** Larger payloads are not charted, because parsing them would take too long. */
const PAYLOAD_BYTES_MAX = 64 * 1024;
const PLAIN_KEY = /^[\p{L}_][\p{L}\d_-]*$/u;
const STEP = /\.([\p{L}_][\p{L}\d_-]*)|\[(\d+|"(?:[^"\\]|\\.)*")\]/guy;

/** An index of an array, or a key of an object. */
type Step = number | string;

type OnReading = (path: string, reading: number, isSwitch: boolean) => void;

interface Field {
  readonly path: string;
  readonly depth: number;
  readonly inner: Map<Step, Field>;
}

/** Returns undefined if the text is no path. */
export function stepsOf(path: string): Step[] | undefined {
  if (path === '.') return [];
  const found = [...path.matchAll(STEP)];
  if (path === '' || found.map(([text]) => text).join('') !== path) return undefined;
  const steps = found.map(([, key, json]) => key ?? (jsonOf(json!) as Step | undefined));
  return steps.every(step => step !== undefined) ? steps : undefined;
}

/** The work for a payload is bounded by its size and by `FIELDS_MAX`. */
export class ReadingFinder {
  /** True if the payloads have had further fields. */
  hasMore = false;
  private readonly root: Field = { path: '', depth: 0, inner: new Map() };
  private readonly steps: readonly Step[] | undefined;
  private readonly onReading: OnReading;
  private readonly path: string | undefined;
  private fields = 0;

  /** With a valid `path`, it finds only that reading. */
  constructor(path: string | undefined, onReading: OnReading) {
    this.path = path;
    this.steps = path === undefined ? undefined : stepsOf(path);
    this.onReading = onReading;
  }

  read(payload: Buffer): void {
    if (payload.length > PAYLOAD_BYTES_MAX) return;
    const text = repaired(payload.toString());
    const value = /^\s*[[{"]/.test(text) ? jsonOf(text) : text;
    if (this.steps === undefined) return this.visit(this.root, value);
    this.report(this.path!, this.steps.reduce(innerOf, value));
  }

  private report(path: string, value: unknown): void {
    const reading = readingOf(value);
    if (reading !== undefined) this.onReading(path, reading, isSwitch(value));
  }

  private visit(field: Field, value: unknown): void {
    if (!isContainer(value)) {
      this.report(field.path || '.', value);
    } else if (this.hasMore && this.fields === FIELDS_MAX) {
      for (const [step, known] of field.inner) this.visit(known, innerOf(value, step));
    } else {
      for (const [step, inner] of Array.isArray(value) ? value.entries() : Object.entries(value)) {
        const known = field.inner.get(step) ?? this.add(field, step, inner);
        if (known !== undefined) this.visit(known, inner);
      }
    }
  }

  private add(parent: Field, step: Step, value: unknown): Field | undefined {
    if (!isContainer(value) && readingOf(value) === undefined) return undefined;
    const isPlain = typeof step === 'string' && PLAIN_KEY.test(step);
    const path = parent.path + (isPlain ? `.${step}` : `[${JSON.stringify(step)}]`);
    if (this.fields === FIELDS_MAX || path.length > PATH_LENGTH_MAX || parent.depth === DEPTH_MAX) {
      this.hasMore = true;
      return undefined;
    }
    const field: Field = { path, depth: parent.depth + 1, inner: new Map() };
    parent.inner.set(step, field);
    this.fields++;
    return field;
  }
}

function isContainer(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}

function innerOf(value: unknown, step: Step): unknown {
  const fits = isContainer(value) && Array.isArray(value) === (typeof step === 'number');
  return fits && Object.hasOwn(value, step) ? (value as Record<Step, unknown>)[step] : undefined;
}
