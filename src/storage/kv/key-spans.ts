import { compareKeys } from './keys.js';
import { type Boundary, contains, intersection, overlap } from './kv.js';

/** A set of keys, kept as sorted intervals that neither overlap nor touch. It suits some dozens of intervals. */
export class KeySpans {
  private spans: Boundary[] = [];

  get all(): readonly Boundary[] {
    return this.spans;
  }

  has(key: Uint8Array): boolean {
    return this.spans.some(span => contains(span, key));
  }

  add(added: Boundary): void {
    this.remove(added);
    const start = this.spans.find(span => compareKeys(span.end, added.start) === 0)?.start ?? added.start;
    const end = this.spans.find(span => compareKeys(span.start, added.end) === 0)?.end ?? added.end;
    this.remove({ start, end });
    this.spans.push({ start, end });
    this.spans.sort((one, other) => compareKeys(one.start, other.start));
  }

  remove(removed: Boundary): void {
    this.spans = this.spans.flatMap(span => (overlap(span, removed) ? without(span, removed) : [span]));
  }

  /** Returns the first part of `span` that is in the set. */
  firstIn(span: Boundary): Boundary | undefined {
    const found = this.spans.find(one => overlap(one, span));
    return found && intersection(found, span);
  }

  /** Returns the first part of `span` that is not in the set. */
  firstGapIn(span: Boundary): Boundary | undefined {
    let gaps = [span];
    for (const one of this.spans) gaps = gaps.flatMap(gap => (overlap(gap, one) ? without(gap, one) : [gap]));
    return gaps[0];
  }
}

function without(span: Boundary, removed: Boundary): Boundary[] {
  const parts = [
    { start: span.start, end: removed.start },
    { start: removed.end, end: span.end },
  ];
  return parts.filter(({ start, end }) => compareKeys(start, end) < 0);
}
