import type { Uses } from '../model/life/deviations.js';
import type { Figure } from './underlay/story.js';
import type { World } from './world.js';

export interface Outcome {
  readonly figures: readonly Figure[];
  /** The reason for the failure, or undefined if all checks held. */
  readonly failure: string | undefined;
  readonly trace: () => readonly string[];
  readonly virtualMs: number;
  /** The number of rounds that an oracle of test/support/model has judged. */
  readonly rounds?: number;
  /** How often that oracle has needed each of its allowances. */
  readonly uses?: Uses;
}

/** Plays a scenario to its end, or until a checker or an assertion in the product fails. */
export function played(time: World, live: () => readonly Figure[]): Outcome {
  try {
    return outcomeOf(time, live());
  } catch (error) {
    return failureOf(time, error);
  }
}

export function outcomeOf(time: World, figures: readonly Figure[], failure?: string): Outcome {
  return { figures, failure, trace: () => time.trace.lines(), virtualMs: time.nowMs };
}

export function failureOf(time: World, error: unknown): Outcome {
  if (!(error instanceof Error)) return outcomeOf(time, [], String(error));
  return outcomeOf(time, [], error.name === 'CheckFailure' ? error.message : error.stack);
}
