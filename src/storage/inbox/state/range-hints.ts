import { compareKeys } from '../../kv/keys.js';
import { type Boundary, NO_HINTS, type RangeHints } from '../../kv/kv.js';
import { InboxKeys } from '../format/keys.js';
import type { ClientSample } from './client-sample.js';
import type { RangeTally, Tally } from './tallies.js';

/** The approximate size of a session record with one subscription. */
const SESSION_BYTES = 200;
const SAMPLES = 64;
/** A split between tenants needs this many samples on its smaller side. */
const SAMPLES_MIN = (SAMPLES * 3) / 8;
const KEYS = new InboxKeys();

/**
 * Returns a range's size and proposes a split key. A key between two tenants is preferred, because a tenant in one
 * range needs fewer commands for QoS 2. Failing that, the key is that of the median client. `storedShare` is the part of
 * the queued bytes that takes space, because queues share bodies.
 */
export function hintsOf(
  boundary: Boundary,
  tally: RangeTally,
  clients: ClientSample,
  storedShare: number,
): RangeHints {
  const { total, byTenant, isExact } = tally;
  const bytes = bytesOf(total) - Math.round(total.bytes * (1 - storedShare));
  const hints = { ...NO_HINTS, bytes, sessions: total.sessions };
  if (!isExact) return hints;
  const splitKey = betweenTenants(byTenant, bytesOf(total)) ?? clients.medianOf(boundary);
  return splitKey === undefined ? hints : { ...hints, splitKey };
}

function bytesOf({ bytes, sessions }: Tally): number {
  return bytes + sessions * SESSION_BYTES;
}

/** Returns the first key of the tenant that is nearest to the middle of the bytes. Only a sample of them is sorted. */
function betweenTenants(byTenant: ReadonlyMap<string, Tally>, bytes: number): Uint8Array | undefined {
  const sample: Uint8Array[] = [];
  let below = 0;
  for (const [tenant, tally] of byTenant) {
    below += bytesOf(tally);
    let start: Uint8Array | undefined;
    while (sample.length * bytes < below * SAMPLES) sample.push((start ??= KEYS.ofTenant(tenant).start));
  }
  sample.sort(compareKeys);
  for (let lesser = SAMPLES / 2; lesser >= SAMPLES_MIN; lesser--)
    for (const at of [lesser, SAMPLES - lesser]) if (sample[at] !== sample[at - 1]) return sample[at];
  return undefined;
}
