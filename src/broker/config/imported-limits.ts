/** The limits that every import from mosquitto writes, and by which a node recognises an imported configuration. */
import { type ConfiguredLimits, LIMITS } from './limits.js';

/** mosquitto has no options for these limits, and accepts more than our defaults. Its topics may have 200 separators. */
export const WIDER_LIMITS = {
  topicLevelsMax: 201,
  topicBytesMax: LIMITS.topicBytesMax.max,
  topicLevelBytesMax: LIMITS.topicLevelBytesMax.max,
  clientIdBytesMax: LIMITS.clientIdBytesMax.max,
  subscriptionsPerSessionMax: LIMITS.subscriptionsPerSessionMax.max,
};

/** Returns true if an import has written these limits. Their sizes then suit its machine, and no operator has chosen them. */
export function areImported(limits: Partial<ConfiguredLimits>): boolean {
  return Object.entries(WIDER_LIMITS).every(
    ([key, value]) => limits[key as keyof ConfiguredLimits] === value,
  );
}
