import type { EndedBatch } from '../../../broker/mqtt/connection/ended-connections.js';
import type { PastConnection, Summary } from '../../../common/clients/device-record.js';
import { threadMessage } from '../../control/worker.js';
import type { RowScan, RowSlice } from './rows.js';

/** The knowledge of one source about a device, which has the position `at` in the request. */
export interface Sighting {
  readonly at: number;
  readonly summary: Summary;
  /** An open connection lacks the fields of its end. */
  readonly connections: readonly (Partial<PastConnection> &
    Pick<PastConnection, 'connectedAtMs' | 'user' | 'address' | 'port'>)[];
}

/** A thread that reports its start for the second time has died with its connections. */
export const THREAD_STARTED = threadMessage<undefined>('devices-thread-started');
export const ENDED = threadMessage<EndedBatch>('devices-ended');
/** The main thread has recorded this many bytes. */
export const CONFIRM_ENDED = threadMessage<number>('devices-confirm-ended');
/** The response follows all connections that have ended. */
export const FLUSH_ENDED = threadMessage<undefined>('devices-flush-ended');
export const SCAN_CONNECTED = threadMessage<RowScan, RowSlice>('devices-scan');
export const LOOK_UP_CONNECTED = threadMessage<readonly string[], Sighting[]>('devices-look-up');
/** Removes the last logins of the clients whose keys have this prefix. */
export const FORGET_LOGINS = threadMessage<string>('devices-forget');
