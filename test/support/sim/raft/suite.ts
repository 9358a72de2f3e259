import { sizedBySeed, withStores } from '../playable.js';
import { KV_SCENARIOS, playKv } from './scenarios.js';

export const SUITE = sizedBySeed(KV_SCENARIOS, (one, settings, follow) =>
  playKv(one, withStores(settings), follow),
);
