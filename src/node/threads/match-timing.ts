import { performance } from 'node:perf_hooks';
import { type CounterBlock, MATCH_SECONDS } from '../../base/metrics.js';
import { OP } from '../../contract/contract.js';
import type { PeerFrameHandler } from '../../shard/shard.js';

/** Returns a handler that passes every frame to `target`, and records the duration of each look-up. */
export function timingLookUps(
  counters: CounterBlock,
  target: { handleFrame: PeerFrameHandler },
): PeerFrameHandler {
  return (peer, bytes, start, end) => {
    if (bytes[start] !== OP.ROUTES_MATCH) return target.handleFrame(peer, bytes, start, end);
    const startedMs = performance.now();
    target.handleFrame(peer, bytes, start, end);
    counters.observe(MATCH_SECONDS, (performance.now() - startedMs) / 1000);
  };
}
