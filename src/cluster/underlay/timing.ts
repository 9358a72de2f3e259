import { TIMINGS } from '../../common/base/timings.js';
import type { UnderlayTiming } from './machine.js';

/**
 * The defaults. One probe a second with half a second for its direct reply finds a dead host in about a second,
 * whatever the size, because each host is probed once a second on average (Das et al. 2002, section 3.1).
 */
export const DEFAULT_TIMING: UnderlayTiming = {
  probeIntervalMs: TIMINGS.probeIntervalMs,
  probeTimeoutMs: TIMINGS.probeTimeoutMs,
  gossipIntervalMs: TIMINGS.gossipIntervalMs,
  healIntervalMs: TIMINGS.healIntervalMs,
  seedRetryMs: TIMINGS.seedRetryMs,
  seedRetryMaxMs: 30_000,
};
