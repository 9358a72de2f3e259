import { sizedBySeed } from '../playable.js';
import { playTraffic, TRAFFIC_SCENARIOS } from './scenarios.js';

export const SUITE = sizedBySeed(TRAFFIC_SCENARIOS, playTraffic);
