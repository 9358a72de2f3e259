import { sizedBySeed, withStores } from '../playable.js';
import { playSessions, SESSION_SCENARIOS } from './scenarios.js';

export const SUITE = sizedBySeed(SESSION_SCENARIOS, (one, settings, follow) =>
  playSessions(one, withStores(settings), follow),
);
