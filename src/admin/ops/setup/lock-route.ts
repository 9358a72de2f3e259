/**
 * Lets one `apply` run at a time, so that two files are never mixed. The lock is a record with a lease. The node renews it while
 * the request is open, so a command that is killed releases it at once, and a node that dies within `LEASE_MS`.
 */

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { type RecordKind, RecordsError } from '../../../broker/records/records.js';
import type { FeatureContext } from '../../control/control.js';
import { route } from '../../control/route.js';
import { recordsFeature } from '../records/feature.js';
import { CHANGING_CLUSTER } from '../route-kinds.js';

const LEASE_MS = 15_000;
const RENEWAL_MS = 3_000;
const POLL_MS = 200;

interface Lease {
  readonly id: string;
  readonly holder: string;
  readonly renewedAtMs: number;
}

const LOCK: RecordKind<Lease> = { name: 'lock', read: json => json as Lease };
const LOCK_ID = 'setup';

export function lockRoute(context: FeatureContext) {
  /** Yields the holder while it is somebody else, and then nothing. It ends when the lock is lost. */
  async function* hold(holder: string, signal: AbortSignal): AsyncIterable<{ readonly holder?: string }> {
    const { records } = context.use(recordsFeature);
    const id = randomUUID();
    let isHeld = false;
    try {
      while (!signal.aborted) {
        const renewedAtMs = context.time.nowMs();
        // The release of the previous run follows its changes, so a copy that has the one has the others.
        const isFree = (lease: Lease | undefined) =>
          isHeld
            ? lease?.id === id
            : isDeepStrictEqual(lease, records.get(LOCK, LOCK_ID)) &&
              Math.abs(renewedAtMs - (lease?.renewedAtMs ?? 0)) >= LEASE_MS;
        let isTaken = false;
        const previous = await records.update(LOCK, LOCK_ID, lease =>
          (isTaken = isFree(lease)) ? { id, holder, renewedAtMs } : lease,
        );
        if (isHeld && !isTaken) return;
        isHeld = isTaken;
        yield isHeld ? {} : { holder: previous?.holder ?? '' };
        await sleep(isHeld ? RENEWAL_MS : POLL_MS, undefined, { signal }).catch(() => undefined);
      }
    } catch (error) {
      if (!(error instanceof RecordsError)) throw error;
    } finally {
      await records
        .update(LOCK, LOCK_ID, lease => (lease?.id === id ? { ...lease, renewedAtMs: 0 } : lease))
        .catch(() => undefined);
    }
  }
  return route({
    ...CHANGING_CLUSTER,
    path: '/api/v1/setup/lock',
    summary: 'Keep other runs of "shoalmq apply" waiting while this request is open',
    isReadOnly: true,
    isStream: true,
    response: z.object({
      holder: z.string().optional().describe('The caller who has the lock. It is absent once you have it.'),
    }),
    handle: ({ caller, address, signal }) => ({
      status: 200,
      items: hold(`${caller!.name} at ${address}`, signal),
    }),
  });
}
