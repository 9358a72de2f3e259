import type { ThreadFeature } from '../control/worker.js';
import { accessInThread } from './access/thread.js';
import { archiveInThread } from './archive/thread.js';
import { backupsInThread } from './backups/thread.js';
import { bridgesInThread } from './bridges/thread.js';
import { clientsInThread } from './clients/thread.js';
import { clockInThread } from './clock/thread.js';
import { definitionsInThread } from './definitions/thread.js';
import { devicesInThread } from './devices/thread.js';
import { lagInThread } from './lag/thread.js';
import { maintenanceInThread } from './maintenance/thread.js';
import { monitorInThread } from './monitor/thread.js';
import { placesInThread } from './places/thread.js';
import { queuesInThread } from './queues/thread.js';
import { recordsInThread } from './records/thread.js';
import { refusalsInThread } from './refusals/thread.js';
import { requestsInThread } from './requests/thread.js';
import { serversInThread } from './servers/thread.js';
import { servingInThread } from './serving/thread.js';
import { tenantsInThread } from './tenants/thread.js';
import { ticketsInThread } from './tickets/thread.js';
import { tracesInThread } from './traces/thread.js';

/** The parts that features have in each mqtt thread. The list is apart from ops.ts, because a worker must not load zod. */
export const THREAD_FEATURES: readonly ThreadFeature[] = [
  accessInThread,
  archiveInThread,
  backupsInThread,
  bridgesInThread,
  clientsInThread,
  clockInThread,
  definitionsInThread,
  devicesInThread,
  lagInThread,
  maintenanceInThread,
  monitorInThread,
  placesInThread,
  queuesInThread,
  recordsInThread,
  refusalsInThread,
  serversInThread,
  requestsInThread,
  servingInThread,
  tenantsInThread,
  ticketsInThread,
  tracesInThread,
];
