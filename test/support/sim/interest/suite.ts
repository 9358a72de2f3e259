import { type Playable, sizedBySeed } from '../playable.js';
import { INTEREST_SCENARIOS, playInterest } from './scenarios.js';
import { playWide, WIDE } from './wide.js';

export const SUITE: readonly Playable[] = [
  ...sizedBySeed(INTEREST_SCENARIOS, (one, settings, follow) =>
    playInterest(one, settings.hosts === 0 ? settings : { ...settings, nodes: settings.hosts }, follow),
  ),
  { ...WIDE, play: ({ hosts, seed }, follow) => playWide({ seed, nodes: hosts }, follow) },
];
