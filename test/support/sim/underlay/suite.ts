import type { Playable } from '../playable.js';
import { play, SCENARIOS } from './scenarios.js';

export const SUITE: readonly Playable[] = SCENARIOS.map(one => ({
  ...one,
  play: (settings, follow) => play(one, settings, follow),
}));
