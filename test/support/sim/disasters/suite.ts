import { sizedBySeed } from '../playable.js';
import { DISASTER_SCENARIOS, playDisasters } from './scenarios.js';

export const SUITE = sizedBySeed(DISASTER_SCENARIOS, playDisasters);
