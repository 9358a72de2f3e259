import { sizedBySeed } from '../playable.js';
import { PROGRAM_SCENARIOS, playProgram } from './scenarios.js';

export const SUITE = sizedBySeed(PROGRAM_SCENARIOS, playProgram);
