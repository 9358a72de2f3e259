import { PEER } from '../../e2e/broker.js';
import { lacks, SKIP_NOTICE } from '../../requirements.js';
import { whyNoNamespaces } from './network.js';

/**
 * Returns whether to skip a suite that needs network namespaces. Some CI machines forbid them, so `SHOALMQ_NO_SKIPS`
 * allows this one skip. `SHOALMQ_REQUIRE_NETNS=1` forbids it.
 */
export async function lacksNamespaces(): Promise<boolean> {
  const cause = PEER === 'shoalmq' ? await whyNoNamespaces() : `E2E_PEER is ${PEER}`;
  if (cause === undefined) return false;
  const reason = `they need network namespaces, but ${cause}`;
  if (process.env.SHOALMQ_REQUIRE_NETNS === '1')
    throw new Error(`SHOALMQ_REQUIRE_NETNS forbids this skip: ${reason}`);
  if (process.env.SHOALMQ_NO_SKIPS !== '1') return lacks(reason);
  console.warn(`${SKIP_NOTICE}: ${reason}`);
  return true;
}
