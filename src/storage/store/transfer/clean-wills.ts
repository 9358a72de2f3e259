/**
 * Carries the will of a clean session through an export. Its record is that of an empty session which expired long ago, so
 * every release can import it. The range publishes the will when it ends that session, which is within a second, and before
 * the client id connects again. No client can resume the session.
 *
 * The commands import these records last, because a will needs its receivers and its user.
 */
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import type { LeftWill } from '../../../common/contract/stop.js';
import {
  readSessionHead,
  type SessionExport,
  writeSessionExport,
} from '../../inbox/format/import-commands.js';
import { willValue } from '../../inbox/format/values.js';

/** No real session was detached at this time. A time of 0 would mean that the client was connected. */
const LONG_AGO_MS = 1;

export function cleanWillRecord({ key, message }: LeftWill): StateRecord {
  const separatorAt = key.indexOf('\0');
  const clientId = key.slice(separatorAt + 1);
  const value = willValue(new ByteWriter(256), clientId, new ByteReader(Buffer.from(message, 'latin1')));
  const writer = new ByteWriter(256);
  writeSessionExport(writer, {
    tenant: key.slice(0, separatorAt),
    clientId,
    expirySeconds: 0,
    detachedAtMs: LONG_AGO_MS,
    nextSeq: 1,
    sentSeq: 0,
    will: { delaySeconds: 0, dueMs: LONG_AGO_MS, value },
    subscriptions: [],
    received: [],
    pendingPubrels: [],
    queue: [],
  });
  return { kind: RECORD.SESSION, body: writer.view() };
}

export function isCleanWill({ kind, body }: StateRecord): boolean {
  return kind === RECORD.SESSION && carriesCleanWill(readSessionHead(new ByteReader(body)));
}

export function carriesCleanWill({
  expirySeconds,
  detachedAtMs,
}: Pick<SessionExport, 'expirySeconds' | 'detachedAtMs'>): boolean {
  return expirySeconds === 0 && detachedAtMs === LONG_AGO_MS;
}
