import { sizedBySeed } from '../playable.js';
import { DEVICE_SCENARIOS, playDevices } from './scenarios.js';

export const SUITE = sizedBySeed(DEVICE_SCENARIOS, playDevices);
