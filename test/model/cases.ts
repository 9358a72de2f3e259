/** Programs that have found faults. Most are races, so the tests run each of them several times. */
import type { Program } from './program.js';

export const CASES: Readonly<Record<string, Program>> = {};
