/** The questions with which the main thread opens listeners and reloads the configuration in an mqtt thread. */

import { threadMessage } from '../../../admin/control/worker.js';
import type { Config } from '../../../broker/config/config.js';
import type { SharedListener } from './listeners.js';
import type { AdmissionInput } from './mqtt-worker.js';

export const LISTEN = threadMessage<SharedListener, { readonly port: number }>('listen');
/** Opens the hooks of this configuration, and uses it for the listeners that are added before `END_RELOAD`. */
export const PREPARE_RELOAD = threadMessage<Config>('prepare-reload');
/** Puts the prepared configuration in force with these limits, or discards it. */
export const END_RELOAD = threadMessage<ReloadEnd>('end-reload');
/** While this is true, the node disconnects and refuses all clients, because it has yielded to another one. */
export const REFUSING = threadMessage<boolean>('refusing');
/** While this is true, the node is new to its cluster, and admits only the broker's own sessions. */
export const JOINING = threadMessage<boolean>('joining');

export interface ReloadEnd {
  readonly isCommitted: boolean;
  readonly admission: AdmissionInput;
}
