import type { QuotaShortage, UsageReport, UsageRow } from '../../../broker/tenants/tenants.js';
import type { QueueQuota } from '../../../storage/inbox/backlog/offline-quotas.js';
import type { OwnExpiryLimit } from '../../../storage/inbox/state/expiry-limits.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** The usage of tenants in one mqtt thread or store. */
export const USAGE = threadMessage<UsageReport>('usage');
/** The usage of tenants in all other threads and nodes. */
export const USAGE_ELSEWHERE = threadMessage<readonly UsageRow[]>('usage-elsewhere');
/** Tells the stores the tenants' changed limits of session expiry. */
export const EXPIRY_LIMITS = threadMessage<readonly OwnExpiryLimit[]>('expiry-limits');
/** Tells the stores the tenants' changed quotas of queued bytes. */
export const QUEUE_QUOTAS = threadMessage<readonly QueueQuota[]>('queue-quotas');
/** Tells the stores of the quotas that are short. */
export const QUOTA_SHORTAGES = threadMessage<readonly QuotaShortage[]>('quota-shortages');

export const tenantsInThread: ThreadFeature = ({ main, shard }) => {
  shard.tenants.report = usage => main.report(USAGE, usage);
  main.on(USAGE_ELSEWHERE, rows => shard.tenants.setOthers(rows));
};
