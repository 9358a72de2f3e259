import { RECORDS_BYTES_MAX, RECORDS_MAX } from '../../../broker/records/budgets.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { RETAINED, RETAINED_BYTES, RETAINED_SYS } from '../../../common/base/metrics.js';
import type { FeatureContext } from '../../control/control.js';
import { recordsFeature } from '../records/feature.js';
import { tenantsFeature } from '../tenants/feature.js';
import { isNearlyFull, type LimitReading, tenantLimits } from './limit-alarms.js';

/** Returns the cumulative limits that are nearly full: those of retained messages, of records and of each tenant. */
export function probeLimits({ config: { limits }, threads, use }: FeatureContext): LimitReading[] {
  const { records } = use(recordsFeature);
  const { exchange } = use(tenantsFeature);
  // Each group of stores has the whole limit of retained messages.
  const fullest = (usedIn: (values: ArrayLike<number>) => number) =>
    Math.max(0, ...threads.stores.map(({ block }) => usedIn(block.values)));
  const retainedMessages = fullest(values => values[RETAINED]! - values[RETAINED_SYS]!);
  const retainedBytes = retainedMessages === 0 ? 0 : fullest(values => values[RETAINED_BYTES]!);
  const readings: LimitReading[] = [
    { name: 'limits.retainedMessagesMax', used: retainedMessages, max: limits.retainedMessagesMax },
    { name: 'limits.retainedBytesMax', used: retainedBytes, max: limits.retainedBytesMax },
  ];
  for (const { name, count, bytes } of records.budgets.usage)
    readings.push(
      { name: `the number of ${name}`, used: count, max: RECORDS_MAX },
      { name: `the bytes of ${name}`, used: bytes, max: RECORDS_BYTES_MAX },
    );
  for (const [tenant, ofNode] of exchange.ofNode) {
    const reading = {
      tenant,
      settings: records.get(TENANT, tenant),
      ofNode,
      ofCluster: exchange.ofCluster(tenant),
    };
    readings.push(...tenantLimits(reading, limits).filter(isNearlyFull));
  }
  return readings.filter(isNearlyFull);
}
