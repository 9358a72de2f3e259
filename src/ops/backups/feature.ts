/** Reads the stored state for a backup, and imports it for a restore. */
import { feature } from '../../control/control.js';
import { storageFeature } from '../storage/feature.js';

export const backupsFeature = feature({
  name: 'backups',
  start: ({ use }) => use(storageFeature),
  routes: async sources => (await import('./routes.js')).backupRoutes(sources),
});
