import type { ChainName, StoredChains } from '../../../broker/config/stored-chains.js';
import type { RecordChange } from '../../../broker/records/records.js';
import { threadMessage } from '../../control/worker.js';
import type { SourceFailure } from '../servers/words.js';
import type { ClientCounts, SubscriptionCounts, TrialClient, Verdict } from './trial-schemas.js';

export const STORED_CHAINS = threadMessage<StoredChains>('stored-chains');
/** A thread answers when the chains that it has received so far are in force. */
export const CHAIN_STATUS = threadMessage<undefined, ChainStatus>('chain-status');
/** A thread reports after each change why the stored chains are not in force, or that they are. */
export const CHAIN_PROBLEM = threadMessage<string | undefined>('chain-problem');
export const TRY_CHAINS = threadMessage<ChainTrial, TrialResult>('try-chains');
/** A thread keeps no users until a chain needs them. It then reports the first message, and gets the second. */
export const RECORDS_NEEDED = threadMessage<undefined>('records-needed');
export const ALL_RECORDS = threadMessage<readonly RecordChange[]>('all-records');

export interface ChainStatus {
  /** The kinds of the sources that the node's own configuration has for each chain. */
  readonly configured: Readonly<Record<ChainName, readonly string[]>>;
  /** The reason why the stored chains are not in force. */
  readonly problem?: string | undefined;
}

export interface ChainTrial {
  readonly chains: StoredChains;
  readonly client?: TrialClient | undefined;
  readonly checksServers?: boolean | undefined;
  readonly countsSubscriptions?: boolean | undefined;
}

export interface TrialFailure extends SourceFailure {
  /** False for a source that is in force with the same settings. */
  readonly isNew: boolean;
  /** True if a new source's server cannot be reached, and the source is no edit of a working one. */
  readonly mayStartLater?: boolean | undefined;
}

export interface TrialResult extends Readonly<ClientCounts> {
  readonly problem?: string | undefined;
  readonly verdicts: readonly Verdict[];
  readonly subscriptions?: SubscriptionCounts | undefined;
  readonly failures?: readonly TrialFailure[];
}
