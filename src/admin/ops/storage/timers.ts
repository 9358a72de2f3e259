import { setTimeout as sleep } from 'node:timers/promises';
import { within } from '../../../common/base/io/timeout.js';
import type { Timers } from './ranges-commands.js';

export const TIMERS: Timers = {
  sleep: ms => sleep(ms),
  inTime: (promise, timeoutMs) => within(timeoutMs, promise),
};
