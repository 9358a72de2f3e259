import type { MonotonicClock } from '../../../common/base/env.js';
import { collectParts, type LagPart, type LagParts } from '../../../common/clients/lag.js';
import { type MainThread, threadMessage } from '../../control/worker.js';

export const LAG_PARTS = threadMessage<undefined, LagParts>('lag-parts');

/** Lets a store or an mqtt thread report its parts. */
export function answerLagRequests(
  main: MainThread,
  clock: MonotonicClock,
  source: { parts(): Iterable<LagPart | undefined> },
): void {
  main.on(LAG_PARTS, () => collectParts(source.parts(), clock, () => main.ownTurn()));
}
