import { type HashKeys, hashKeys } from '../../../../../src/common/topic/hash.js';

/** Returns keys under which a level or a tenant has a hash of four bits, so that equal fingerprints are common. */
export function weakKeys(seed: number): HashKeys {
  return hashKeys(seed).map(key => key & 0xc000_0000);
}
