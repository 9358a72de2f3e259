import type { MessagePort } from 'node:worker_threads';
import { threadMessage } from '../../control/worker.js';

export interface Recording {
  /** The number of the archive thread's incarnation. It is undefined while no archive thread runs. */
  readonly run: number | undefined;
  readonly filters: ReadonlyMap<string, readonly string[]>;
  /** The most bytes that one mqtt thread may have on their way to the archive thread. */
  readonly unconfirmedBytesMax: number;
}

export interface RecorderPort {
  readonly run: number;
  readonly port: MessagePort;
}

export const RECORDING = threadMessage<Recording>('archive-recording');
/** The main thread passes this port on to the archive thread, so that no message goes through the main thread. */
export const RECORDER_PORT = threadMessage<RecorderPort>('archive-port');
/** Tells the stores how many bytes of their disk the archive would free for them. */
export const RECLAIMABLE_BYTES = threadMessage<number>('archive-reclaimable-bytes');
