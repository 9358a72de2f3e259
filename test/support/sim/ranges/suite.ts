import { sizedBySeed, withStores } from '../playable.js';
import { HEALING } from './healing.js';
import { playRanges, RANGE_SCENARIOS } from './scenarios.js';
import { SPREAD } from './spread.js';

export const SUITE = [
  ...sizedBySeed(RANGE_SCENARIOS, (one, settings, follow) => playRanges(one, withStores(settings), follow)),
  SPREAD,
  HEALING,
];
