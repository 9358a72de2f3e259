import { LRUCache } from 'lru-cache';
import type { MonotonicClock } from '../../../common/base/env.js';

export type ExpiringMap<Value extends {}> = LRUCache<string, Value>;

/** Returns a bounded map whose entries expire a fixed time after they were set. Unlike `max`, `maxSize` allocates nothing ahead. */
export function expiringMap<Value extends {}>(
  clock: MonotonicClock,
  durationMs: number,
  maxSize: number,
): ExpiringMap<Value> {
  // The library takes a time of 0 for none, and keeps an entry through the last millisecond of its `ttl`.
  const perf = { now: () => clock.monotonicMs() + 1 };
  return new LRUCache({ ttl: durationMs - 1, ttlResolution: 0, maxSize, sizeCalculation: () => 1, perf });
}
