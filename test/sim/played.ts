import type { Figure } from './underlay/story.js';
import type { World } from './world.js';

export interface Outcome {
  readonly figures: readonly Figure[];
  /** The reason for the failure, or undefined if all checks held. */
  readonly failure: string | undefined;
  readonly trace: () => readonly string[];
  readonly virtualMs: number;
}

/** Plays a scenario to its end, or until a checker or an assertion in the product fails. */
export function played(time: World, live: () => readonly Figure[]): Outcome {
  const outcome = (figures: readonly Figure[], failure: string | undefined): Outcome => ({
    figures,
    failure,
    trace: () => time.trace.lines(),
    virtualMs: time.nowMs,
  });
  try {
    return outcome(live(), undefined);
  } catch (error) {
    const isCheck = error instanceof Error && error.name === 'CheckFailure';
    return outcome([], isCheck ? error.message : error instanceof Error ? error.stack : String(error));
  }
}
