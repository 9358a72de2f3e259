import { type ByteReader, type ByteWriter, bufferOf } from '../base/bytes.js';

/**
 * A node records its stop once, before it disconnects its clients. It then ends their sessions for as long as it
 * has time. The readers of the record finish the other sessions:
 *
 * | the record | is read by | which then |
 * | --- | --- | --- |
 * | the status of each store | the leaders of the ranges (inbox/background/gone-gateways.ts) | detach the persistent sessions |
 * | the message STOPPING | the hosts with copies of wills (session-dict/will-backup.ts) | publish the wills of clean sessions |
 * | a file (node/stop/stop-file.ts) | the node's next start | does both, as far as no other node has |
 * | the same file | an import or a salvage (offline/offline.ts) | exports the wills with the sessions |
 */
export interface NodeStop {
  /** The cluster time at which the stop began. */
  readonly atMs: number;
  /** False if the wills do not wait for their clients to return (`shutdown.publishWills: true`). */
  readonly defersWills: boolean;
}

/** Tells an mqtt thread which sessions others would finish. */
export interface StopPlan {
  /** The store threads whose persistent sessions may stay attached. */
  readonly stores: readonly number[];
  /** The place for the wills of clean sessions. The directory has them already, and the file needs them from the thread. */
  readonly cleanWills: 'directory' | 'file' | 'none';
}

/** The sessions that an mqtt thread has not ended. */
export interface StopReport {
  /** The number of sessions that others finish. */
  readonly left: number;
  /** The number of sessions that nobody finishes as a stop should. */
  readonly abandoned: number;
  /** The number of connections for which there was no time. They close with the thread. */
  readonly connected: number;
  /** The wills for the file, as a sequence of {@link LeftWill}. */
  readonly wills: Uint8Array;
}

/** The will of a clean session that was due at a stop: text key, blob StoredWill. */
export interface LeftWill {
  /** The tenant, a zero byte and the client id. */
  readonly key: string;
  /** The bytes of the StoredWill as Latin-1 text. */
  readonly message: string;
}

export function writeLeftWill(writer: ByteWriter, key: string, will: Uint8Array): void {
  writer.text(key).blob(will);
}

export function readLeftWills(reader: ByteReader): LeftWill[] {
  const wills: LeftWill[] = [];
  while (reader.remaining > 0)
    wills.push({ key: reader.text(), message: bufferOf(reader.blob()).toString('latin1') });
  return wills;
}
