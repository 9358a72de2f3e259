import type { ClientKey } from '../../../common/clients/scan.js';
import { threadMessage } from '../../control/worker.js';

export interface ThreadWills {
  /** A sequence of LeftWill (contract/stop.ts). */
  readonly wills: Uint8Array;
  /** The client with which the next page begins, if there is one. */
  readonly next?: ClientKey;
  /** False if more wills were waiting for their publication than fit into the page. */
  readonly isWhole: boolean;
}

export const READ_WILLS = threadMessage<ClientKey, ThreadWills>('read-wills');
