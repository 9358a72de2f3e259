import { sizedBySeed } from '../playable.js';
import { OVERLOAD_SCENARIOS, playOverload } from './scenarios.js';

export const SUITE = sizedBySeed(OVERLOAD_SCENARIOS, playOverload);
