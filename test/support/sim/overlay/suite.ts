import type { Playable } from '../playable.js';
import { OVERLAY_SCENARIOS, playOverlay } from './scenarios.js';

export const SUITE: readonly Playable[] = OVERLAY_SCENARIOS.map(one => ({
  ...one,
  play: (settings, follow) => playOverlay(one, settings, follow),
}));
