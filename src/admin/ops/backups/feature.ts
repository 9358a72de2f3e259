/** Reads the stored state for a backup, imports it for a restore, and records the last backup. */
import { feature } from '../../control/control.js';
import { storageFeature } from '../storage/feature.js';
import { serveWills } from './wills.js';

export const backupsFeature = feature({
  name: 'backups',
  start: context => ({ ...context.use(storageFeature), readWills: serveWills(context) }),
  routes: async (sources, context) => (await import('./routes.js')).backupRoutes(sources, context),
  metrics: async ({ records }, context) => (await import('./last-backup.js')).backupMetrics(records, context),
  findings: async ({ records }, context) =>
    (await import('./last-backup.js')).backupFindings(records, context),
});
