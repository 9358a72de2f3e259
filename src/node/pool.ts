import { Piscina } from 'piscina';
import type { Role, TaskPool } from './threads/threads.js';

/**
 * Young generations, three semi-spaces each, in MiB. They grow to this under load and are not given back, so they are
 * memory that every idle connection of a small broker pays for.
 */
const YOUNG_GENERATION_MB: Record<Role, number> = { mqtt: 24, match: 6, apply: 12 };

/** The pool of one role: exactly `count` threads, each running one task for as long as the node lives. */
export function openPool(role: Role, count: number): TaskPool {
  return new Piscina({
    filename: new URL(`../../workers/${role}.js`, import.meta.url).href,
    minThreads: count,
    maxThreads: count,
    concurrentTasksPerWorker: 1,
    atomics: 'disabled',
    recordTiming: false,
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MB[role] },
  });
}
