import type { Playable } from '../playable.js';
import { IDS_SCENARIOS, playIds } from './scenarios.js';

export const SUITE: readonly Playable[] = IDS_SCENARIOS.map(one => ({
  ...one,
  play: (settings, follow) => playIds(one, settings, follow),
}));
