import { setTimeout as sleep } from 'node:timers/promises';
import type { Timers } from './ranges-commands.js';

export const TIMERS: Timers = {
  sleep: ms => sleep(ms),
  async inTime(promise, timeoutMs) {
    const waiting = new AbortController();
    const late = sleep(timeoutMs, undefined, { signal: waiting.signal }).catch(() => undefined);
    const first = await Promise.race([promise, late]);
    waiting.abort();
    return first;
  },
};
