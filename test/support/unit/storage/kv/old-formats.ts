import { TENANT_SERVICES } from '../../../../../src/storage/kv/keys.js';
import { NUMBERS_VERSION } from '../../../../../src/storage/kv/migrate/old-rules.js';
import { RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import type { Replica } from '../../../../../src/storage/kv/replicated/replica.js';
import type { StoreRanges } from '../../../../../src/storage/store/store.js';

/**
 * Makes a store serve unconverted ranges from version `lowest` on, as the gateways of older releases did. A test needs that
 * to get entries into their logs.
 */
export function serveOldFormats(ranges: StoreRanges, lowest = NUMBERS_VERSION): void {
  for (const service of TENANT_SERVICES) {
    const { directory } = ranges.serviceOf(service).proposer;
    const noteVersion = directory.noteVersion.bind(directory);
    directory.noteVersion = locations => (noteVersion(locations) >= lowest ? RANGE_VERSION_MIN : 0);
    directory.leads = (replica?: Replica) =>
      replica?.isLeader === true && replica.descriptor!.version >= NUMBERS_VERSION;
  }
  if (lowest < NUMBERS_VERSION)
    ranges.inbox.rangeFilters.barriers.whenInEffect = (_peer, _client, _subscriptions, done) => done(true);
}
