/** Counts and describes the records of a backup or a data directory. */

import { LAST_BACKUP_KEY } from '../../../admin/ops/backups/last-backup.js';
import {
  BRIDGE,
  CHAIN,
  CLIENT_ID,
  RESTORE_PAUSE,
  SINK_PERIODS,
} from '../../../broker/records/definitions.js';
import { prefixOf, type RecordKind } from '../../../broker/records/records.js';
import { ByteReader } from '../../../common/base/bytes.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { isChainGuard } from '../../../storage/store/migrate/chain-guard.js';
import { isCleanWill } from '../../../storage/store/transfer/clean-wills.js';
import { type Counts, FILE_RECORD } from './backup-file.js';

export type RecordStream = Iterable<StateRecord> | AsyncIterable<StateRecord>;

export class Contents {
  readonly counts = noCounts();
  bytes = 0;
  /** The number of records that go to the ranges of sessions and of retained messages. */
  steps = 0;
  hasChains = false;
  /** True if there is a stored bridge or sink, or the session of one from a configuration file. */
  hasBridges = false;

  add(record: StateRecord): void {
    count(this.counts, record);
    this.bytes += record.body.length;
    if (record.kind !== RECORD.ENTRY && record.kind < FILE_RECORD.HEAD) this.steps++;
    if (isOfKind(record, CHAIN)) this.hasChains = true;
    if (isOfKind(record, BRIDGE) || isBridgeSession(record)) this.hasBridges = true;
  }
}

function entryKeyOf({ kind, body }: StateRecord): string | undefined {
  return kind === RECORD.ENTRY ? new ByteReader(body).text() : undefined;
}

export function isLastBackup(record: StateRecord): boolean {
  return entryKeyOf(record) === LAST_BACKUP_KEY;
}

/** Returns true for the pause of a cluster that was itself restored. Each restore decides anew. */
export function isRestorePause(record: StateRecord): boolean {
  return isOfKind(record, RESTORE_PAUSE);
}

/** Returns true for the entries that the broker writes for its bridges and sinks. */
export function isBridgeState(record: StateRecord): boolean {
  return [SINK_PERIODS, CLIENT_ID, RESTORE_PAUSE].some(kind => isOfKind(record, kind));
}

function isOfKind(record: StateRecord, kind: RecordKind<unknown>): boolean {
  return entryKeyOf(record)?.startsWith(prefixOf(kind)) === true;
}

/** The broker's other sessions have a slash in their names. */
function isBridgeSession({ kind, body }: StateRecord): boolean {
  if (kind !== RECORD.SESSION) return false;
  const reader = new ByteReader(body);
  const [, clientId] = [reader.text(), reader.text()];
  return clientId.startsWith(BRIDGE_ID_PREFIX) && !clientId.includes('/', BRIDGE_ID_PREFIX.length);
}

export function noCounts(): Counts {
  return { retained: 0, sessions: 0, entries: 0 };
}

export function count(counts: Counts, record: StateRecord): void {
  const { kind } = record;
  if (kind === RECORD.RETAINED && !isChainGuard(record)) counts.retained++;
  else if (isCleanWill(record)) counts.wills = (counts.wills ?? 0) + 1;
  else if (kind === RECORD.SESSION) counts.sessions++;
  else if (kind === RECORD.ENTRY) counts.entries++;
  else if (kind === RECORD.DELAYED) counts.delayed = (counts.delayed ?? 0) + 1;
}

const NOUNS = [
  ['sessions', 'session', 'sessions'],
  ['retained', 'retained message', 'retained messages'],
  ['delayed', 'delayed message', 'delayed messages'],
  ['wills', 'will of a clean session', 'wills of clean sessions'],
  ['entries', 'entry of the map', 'entries of the map'],
] as const;

/** Lists the counts that are above zero, and those of `always`. The text is empty if there are none. */
export function countsText(
  counts: Counts,
  always: readonly (keyof Counts)[] = ['sessions', 'retained'],
): string {
  const all = NOUNS.flatMap(([kind, one, more]) => {
    const value = counts[kind] ?? 0;
    return value > 0 || always.includes(kind)
      ? `${value.toLocaleString('en')} ${value === 1 ? one : more}`
      : [];
  });
  return [all.slice(0, -1).join(', '), all.at(-1)].filter(Boolean).join(' and ');
}
