import { entryBytes } from '../../../common/contract/queue-entry.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { diskBytesOf } from './backlog-capacity.js';
import { holdersOf } from './bodies.js';
import type { QueueJournal } from './journal.js';
import type { SessionRecord } from './session-record.js';

const SAMPLES = 8;

/** Estimates the disk space of a queue from some of its entries. A body counts in equal parts for the queues that share it. */
export function diskBytesOfQueue(session: SessionRecord, journal: QueueJournal, reader: KvReader): number {
  const { queueMessages, queueBytes, nextSeq } = session;
  const entries: Uint8Array[] = [];
  for (let back = 1; back <= queueMessages; back += Math.ceil(queueMessages / SAMPLES))
    journal.scan(session, nextSeq - back, reader, (_, entry) => entries.push(copyOf(entry)) < 0);
  let [sampledBytes, sharedBytes] = [0, 0];
  for (const entry of entries) {
    sampledBytes += entryBytes(entry);
    sharedBytes += entryBytes(entry) * (1 - 1 / holdersOf(entry, reader));
  }
  return diskBytesOf(queueMessages, queueBytes * (1 - sharedBytes / Math.max(1, sampledBytes)));
}
