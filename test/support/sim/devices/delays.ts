import type { SeededRandom } from '../random.js';

/** The small delays that decide races. Each call draws one. */
export interface Delays {
  /** The time that a thread needs to wake up. */
  readonly wakeMs: () => number;
  /** The time that a segment needs beyond the network's delay, on a link or a client's socket. */
  readonly jitterMs: () => number;
  /** Returns the order in which one turn reads its rings and sockets. Without it, input is handled as it has arrived. */
  readonly shuffle?: <T>(sources: readonly T[]) => readonly T[];
}

/** Scripted tests count on these. */
export const STEADY_DELAYS: Delays = { wakeMs: () => 0.05, jitterMs: () => 0 };

const PROMPT_MS = 0.1;

/** Most delays are short. The seed decides how many are longer, and by how much, as on a more or less busy machine. */
export function drawDelays(random: SeededRandom): Delays {
  const draw = (shares: readonly number[]) => {
    const [share, lateMs] = [random.pick(shares), random.pick([0.5, 2, 8])];
    return () => random.between(0.01, random.chance(share) ? lateMs : PROMPT_MS);
  };
  return {
    wakeMs: draw([0.02, 0.1, 0.3]),
    jitterMs: draw([0, 0.02, 0.1]),
    shuffle: sources => random.sample(sources, sources.length),
  };
}
