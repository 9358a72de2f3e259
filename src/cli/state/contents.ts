/** Counts and describes the records of a backup or a data directory. */
import { ByteReader } from '../../base/bytes.js';
import { RECORD, type StateRecord } from '../../contract/state.js';
import { LAST_BACKUP_KEY } from '../../ops/backups/last-backup.js';
import { BRIDGE, type BridgeRecord, CHAIN, SINK_PERIODS } from '../../records/definitions.js';
import { prefixOf, readRecord } from '../../records/records.js';
import { isChainGuard } from '../../store/transfer/chain-guard.js';
import { isCleanWill } from '../../store/transfer/clean-wills.js';
import { type Counts, FILE_RECORD } from './backup-file.js';

export type RecordStream = Iterable<StateRecord> | AsyncIterable<StateRecord>;

export class Contents {
  readonly counts = noCounts();
  bytes = 0;
  /** The number of records that go to the ranges of sessions and of retained messages. */
  steps = 0;
  hasChains = false;
  /** The names of the stored bridges and sinks that are not paused. */
  readonly activeBridges = new Set<string>();

  add(record: StateRecord): void {
    count(this.counts, record);
    this.bytes += record.body.length;
    if (record.kind !== RECORD.ENTRY && record.kind < FILE_RECORD.HEAD) this.steps++;
    if (entryKeyOf(record)?.startsWith(prefixOf(CHAIN))) this.hasChains = true;
    const bridge = bridgeIn(record);
    if (bridge !== undefined && bridge.value.settings.paused !== true) this.activeBridges.add(bridge.name);
  }
}

function entryKeyOf({ kind, body }: StateRecord): string | undefined {
  return kind === RECORD.ENTRY ? new ByteReader(body).text() : undefined;
}

export function isLastBackup(record: StateRecord): boolean {
  return entryKeyOf(record) === LAST_BACKUP_KEY;
}

export function isSinkDates(record: StateRecord): boolean {
  return entryKeyOf(record)?.startsWith(prefixOf(SINK_PERIODS)) === true;
}

export function bridgeIn(
  record: StateRecord,
): { readonly name: string; readonly value: BridgeRecord } | undefined {
  if (!entryKeyOf(record)?.startsWith(prefixOf(BRIDGE))) return undefined;
  const reader = new ByteReader(record.body);
  const name = reader.text().slice(prefixOf(BRIDGE).length);
  const value = readRecord(BRIDGE, Buffer.from(reader.blob()).toString());
  return value && { name, value };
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
