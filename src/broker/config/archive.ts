/** Declares the keys inside `archive`, of which the API takes those of a tenant too. docs/archive.md explains them. */
import { z } from 'zod';
import { EVENTS_FILTER } from '../../common/base/event-names.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../common/topic/topic.js';
import { KEEP_DAYS_MAX, SIZE_BYTES } from './archive-limits.js';
import { live, path, text, whole, withFacts } from './values.js';

const MIB = 2 ** 20;
const TENANTS_MAX = 1024;

const isFilter = (filter: string) =>
  filter === EVENTS_FILTER ||
  (parseFilter(filter, PROTOCOL_TOPIC_LIMITS).kind === 'plain' && !/^\$(SYS|queue)(\/|$)/.test(filter));

const filters = z
  .array(
    text
      .max(1024)
      .refine(
        isFilter,
        `must be a valid topic filter, and not begin with $share, $queue or $SYS; only ${EVENTS_FILTER} records the events of clients`,
      ),
  )
  .max(64);
const keepDays = z.number().int().min(1).max(KEEP_DAYS_MAX);
const bytesMax = z.number().int().min(SIZE_BYTES.min).max(SIZE_BYTES.max);

export const archiveKeys = { filters, keepDays, bytesMax };

const tenant = z.strictObject({
  tenant: text.max(255),
  filters,
  keepDays: keepDays.optional(),
  bytesMax: bytesMax.optional(),
});

export const archive = z.strictObject({
  filters: live(filters)
    .default([])
    .describe(
      'topic filters of the tenant "default" whose messages the node records in Parquet files. The filter "$SYS/brokers/#" records the timelines of devices. The files are neither replicated nor backed up',
    ),
  keepDays: live(keepDays)
    .default(7)
    .describe('number of days for which recorded messages are kept, unless a tenant has its own value'),
  bytesMax: live(bytesMax)
    .default(1024 * MIB)
    .describe("maximum size of one tenant's archive on this node, unless the tenant has its own value"),
  tenants: withFacts(
    { isLive: true, holds: 'items' },
    z
      .array(tenant)
      .max(TENANTS_MAX)
      .refine(
        all => new Set(all.map(one => one.tenant)).size === all.length,
        'must name each tenant only once',
      ),
  )
    .default([])
    .describe('the topic filters to record for other tenants, optionally with their own limits'),
  dir: path
    .optional()
    .describe(
      'directory of the archive, which may be on another disk. Each node needs its own. By default, it is the folder "archive" in node.dataDir',
    ),
  fileSeconds: whole(
    3600,
    1,
    86_400,
    'age at which the node converts recent messages into a Parquet file. It does so earlier if they reach 8 MiB',
  ),
});
