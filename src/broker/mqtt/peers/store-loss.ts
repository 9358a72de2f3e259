import { STATUS, type Status } from '../../../common/contract/contract.js';

/** The reasons why a client cannot go on with its store, as the client, the log and the list of disconnects give them. */
export const STORE_LOSS = {
  RESTARTED: 'the session store was restarted',
  BACKEND: 'the node that stores the sessions for this one is no longer available',
  MOVED: 'the tenant has moved to another store',
  DETACHED: 'the stored session no longer belongs to this connection',
  MISDIRECTED: "the session store sent another client's messages",
  NO_QUORUM: 'this node reaches no majority of the nodes that store the data',
  REFUSED: 'the store did not confirm a write',
} as const;
export type StoreLoss = (typeof STORE_LOSS)[keyof typeof STORE_LOSS];

/** Returns the reason for a store's refusal. */
export function lossOf(status: Status): StoreLoss {
  if (status === STATUS.NO_QUORUM) return STORE_LOSS.NO_QUORUM;
  return status === STATUS.GONE ? STORE_LOSS.DETACHED : STORE_LOSS.REFUSED;
}
