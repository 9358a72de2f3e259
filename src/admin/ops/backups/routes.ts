import { z } from 'zod';
import type { Records } from '../../../broker/records/records.js';
import { AMOUNT, STATISTIC } from '../../../broker/tenants/tenants.js';
import { STORE_UNUSED_RESERVE_BYTES, total as sumOf } from '../../../common/base/metrics.js';
import { diskBytesOf } from '../../../storage/inbox/state/backlog-capacity.js';
import type { FeatureContext } from '../../control/control.js';
import { RAW_TYPE } from '../../control/raw-body.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { CHANGING_CLUSTER, VIEWING_CLUSTER } from '../route-kinds.js';
import { rowsOf, type StoreSources, storeRoute } from '../storage/store-route.js';
import { tenantsFeature } from '../tenants/feature.js';
import {
  IMPORT_BODY_BYTES_MAX,
  importedSchema,
  importRequestSchema,
  importState,
  readRequestSchema,
  readSchema,
  readState,
} from './commands.js';
import { backupFileSchema, backupsSchema, recordBackup, reportBackups } from './last-backup.js';
import { type WillsPage, type WillsPosition, willsPage, willsPosition } from './wills.js';

interface BackupSources extends StoreSources {
  readonly records: Records;
  readWills(from?: WillsPosition): Promise<WillsPage>;
}

export function backupRoutes(sources: BackupSources, context: FeatureContext) {
  return [
    ...rowsOf(STATE_ROUTES, sources),
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v1/backups',
      summary: 'Show the last backup and its age',
      response: backupsSchema,
      handle: () =>
        ok({
          ...reportBackups(sources.records, context),
          ...reportQueues(context),
          reservedDiskBytes: sumOf(context.threads.blocks, STORE_UNUSED_RESERVE_BYTES),
        }),
    }),
    route({
      ...CHANGING_CLUSTER,
      method: 'PUT',
      path: '/api/v1/backups/last',
      summary: 'Record that a backup has been written and checked',
      body: backupFileSchema,
      async handle({ body }) {
        await recordBackup(sources.records, context, body);
        return NO_CONTENT;
      },
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/api/v1/backups/wills',
      summary: 'Read the next wills of clean sessions for a backup',
      isReadOnly: true,
      body: z.object({ from: willsPosition.optional() }),
      response: willsPage,
      handle: async ({ body }) => ok(await sources.readWills(body.from)),
    }),
  ];
}

function reportQueues({ use }: FeatureContext): { queuedDiskBytes: number; hasBacklogs: boolean } {
  const { total } = use(tenantsFeature).exchange;
  return {
    queuedDiskBytes: diskBytesOf(total[STATISTIC.QUEUED_MESSAGES] ?? 0, total[AMOUNT.QUEUED_BYTES] ?? 0),
    hasBacklogs: (total[STATISTIC.GROWN_CONNECTED] ?? 0) + (total[STATISTIC.GROWN_OTHERS] ?? 0) > 0,
  };
}

const STATE_ROUTES = [
  storeRoute({
    method: 'POST',
    path: '/kv/state/read',
    summary: 'Read the next piece of the stored state for a backup',
    role: 'administrator',
    isReadOnly: true,
    body: readRequestSchema,
    response: readSchema,
    contentType: RAW_TYPE,
    handle: ({ kv, records, clock }, body) => readState(kv, records, body, clock),
  }),
  storeRoute({
    method: 'POST',
    path: '/kv/state/adopt',
    summary: 'Import the next piece of a backup',
    role: 'administrator',
    body: importRequestSchema,
    takesBytes: true,
    bodyBytesMax: IMPORT_BODY_BYTES_MAX,
    response: importedSchema,
    handle: ({ kv }, body, bytes) => importState(kv, body, bytes),
  }),
];
