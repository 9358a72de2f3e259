import type { MonotonicClock } from '../base/env.js';

/** A bounded map whose entries expire a fixed time after they were set. A full map drops its oldest entry. */
export class ExpiringMap<Value> {
  private readonly entries = new Map<string, { readonly value: Value; readonly endMs: number }>();
  private readonly clock: MonotonicClock;
  private readonly durationMs: number;
  private readonly entriesMax: number;

  constructor(clock: MonotonicClock, durationMs: number, entriesMax: number) {
    this.clock = clock;
    this.durationMs = durationMs;
    this.entriesMax = entriesMax;
  }

  /** Expired entries count until the next `set`. */
  get isEmpty(): boolean {
    return this.entries.size === 0;
  }

  get(key: string): Value | undefined {
    const entry = this.entries.get(key);
    return entry !== undefined && entry.endMs > this.clock.monotonicMs() ? entry.value : undefined;
  }

  set(key: string, value: Value): void {
    const { entries } = this;
    const nowMs = this.clock.monotonicMs();
    entries.delete(key);
    for (const [oldest, { endMs }] of entries) {
      if (endMs > nowMs && entries.size < this.entriesMax) break;
      entries.delete(oldest);
    }
    entries.set(key, { value, endMs: nowMs + this.durationMs });
  }

  delete(key: string): void {
    this.entries.delete(key);
  }
}
