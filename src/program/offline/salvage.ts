/** Reads the intact data from the damaged data directory of a stopped node, and reports the losses. */

import { join, relative } from 'node:path';
import { keyWords } from '../../admin/ops/storage/ranges.js';
import { FileJournal, RECORDS_FILE } from '../../broker/records/io/journal.js';
import type { ProgressOf } from '../../common/base/progress.js';
import { readUtf8 } from '../../common/base/short-text.js';
import type { StateRecord } from '../../common/contract/state.js';
import { DATA, holdsEntry, KIND, NUMBER_BYTES } from '../../storage/inbox/format/keys.js';
import { applyJournal } from '../../storage/inbox/state/journal.js';
import { KEPT_ENTRIES } from '../../storage/inbox/state/kept-entries.js';
import type { Damage } from '../../storage/kv/io/lmdb-check.js';
import { LmdbEngine } from '../../storage/kv/io/lmdb-engine.js';
import { logFilesIn } from '../../storage/kv/io/redo-log.js';
import { salvageDatabase } from '../../storage/kv/io/rewrite.js';
import { compareKeys, KIND_TOPIC, kindAt, recordSpan, SERVICE, tenantOf } from '../../storage/kv/keys.js';
import { contains, wholeService } from '../../storage/kv/kv.js';
import { RECORD } from '../../storage/kv/replicated/records.js';
import { heldRanges } from '../../storage/store/transfer/held-ranges.js';
import { CURRENT_LAYOUT, StoredState } from '../../storage/store/transfer/reader.js';
import { repairQueues } from './damaged-queues.js';
import { applyLogTails } from './log-tails.js';
import { databasesOfStopped, type GroupState, leftWillsIn, recordsIn } from './offline.js';

const JOURNAL = recordSpan(RECORD.JOURNAL);

/** Receives the findings of a salvage, each as a line for the operator. */
export interface SalvageReport {
  damaged(words: string): void;
  /** Names something in which damage would not be noticed. */
  unverified(words: string): void;
}

/**
 * Passes the directory's sessions, retained messages and map to `save`, and each loss to `report`. The directory is only
 * read. The folder `work` receives a copy of its intact records.
 */
export async function salvage(
  dataDir: string,
  work: string,
  report: SalvageReport,
  save: (records: Iterable<StateRecord>) => Promise<void>,
  progressOf?: ProgressOf,
): Promise<void> {
  const engines: LmdbEngine[] = [];
  const groups: GroupState[] = [];
  const databases = await databasesOfStopped(dataDir, report.damaged);
  const journal = await FileJournal.open(dataDir, {
    damaged: (line, key) =>
      report.damaged(
        `${RECORDS_FILE}: line ${line} is damaged, so ${key === undefined ? 'a change of a user, rule, key, ban or tenant' : `the record ${key}`} is lost`,
      ),
    unreadable: what => report.damaged(`${RECORDS_FILE}: ${what}`),
    cutShort: () =>
      report.unverified(
        `${RECORDS_FILE}: it ends within a line, so a write was interrupted or its newest changes are lost`,
      ),
    empty: () =>
      report.unverified(`${RECORDS_FILE}: it is empty, so all its records were deleted or are lost`),
    unchecked: () =>
      report.unverified(`${RECORDS_FILE}: an earlier release has written it without checksums`),
  });
  try {
    for (const paths of databases) {
      for (const path of paths) {
        const copy = join(work, `${engines.length}`);
        const name = relative(dataDir, path);
        const failed: Damage[] = [];
        const damaged = (damage: Damage) => report.damaged(`${name}: ${damageWords(damage)}`);
        const found = (damage: Damage) => {
          if (damage.key !== undefined && contains(JOURNAL, damage.key)) failed.push(damage);
          damaged(damage);
        };
        await salvageDatabase(path, copy, found, progressOf?.(`searching ${name}`));
        if (logFilesIn(path).length > 0)
          report.unverified(
            `${name}: the node has crashed or its stop has run out of time, and damage to the end of its redo log looks like an interrupted write`,
          );
        const onChecked = progressOf?.(`checking the copy of ${name}`);
        const engine = new LmdbEngine({ path: copy, durability: 'flush', isReadOnly: true, onChecked });
        engines.push(engine);
        const { fileBytes } = engine.fileSizes();
        const onRead = progressOf?.(`checking the queues of ${name}`);
        engine.writeUnflushed(writer =>
          repairQueues(writer, failed, damaged, bytes => onRead?.(bytes, fileBytes)),
        );
        if (!completeFromLogs(engine, failed))
          report.damaged(
            `${name}: its log cannot be applied, so the last changes before the stop may be lost`,
          );
      }
      const stores = engines.slice(-paths.length);
      groups.push({
        [SERVICE.SESSIONS]: partsOf(stores, SERVICE.SESSIONS),
        [SERVICE.RETAINED]: partsOf(stores, SERVICE.RETAINED),
        [SERVICE.MAP]: partsOf(stores, SERVICE.MAP),
      });
    }
    await save(recordsIn(groups, [journal], await leftWillsIn(dataDir, report.damaged)));
  } finally {
    await Promise.all(engines.map(engine => engine.close()));
  }
}

/** Applies the rest of a store's logs. Returns false if damage prevents that, and the repaired state is then used. */
function completeFromLogs(engine: LmdbEngine, failed: readonly Damage[]): boolean {
  try {
    applyLogTails([engine]);
    engine.writeUnflushed(applyJournal);
    return true;
  } catch {
    // A failed write of a read-only engine undoes the earlier ones too.
    engine.writeUnflushed(writer => repairQueues(writer, failed, () => undefined));
    return false;
  }
}

/** Reads each key from a store that has its range. If none has, the descriptor may be lost, so all stores are read. */
function partsOf(engines: readonly LmdbEngine[], service: number): StoredState[] {
  const held = engines.flatMap(engine =>
    heldRanges(engine, service).map(({ boundary }) => ({ engine, boundary })),
  );
  const spans = [wholeService(service), ...held.map(({ boundary }) => boundary)];
  const cuts = spans.flatMap(({ start, end }) => [start, end]).sort(compareKeys);
  return cuts.slice(1).flatMap((end, at) => {
    const span = { start: cuts[at]!, end };
    if (compareKeys(span.start, end) === 0) return [];
    const holder = held.find(({ boundary }) => contains(boundary, span.start));
    return (holder ? [holder.engine] : engines).map(
      engine => new StoredState(engine, CURRENT_LAYOUT, { span }),
    );
  });
}

function damageWords({ what, key, gap }: Damage): string {
  if (key !== undefined) return `${what}, so ${recordWords(key)} is lost`;
  if (gap === undefined) return what;
  const [after, before] = [
    gap.after ? recordWords(gap.after) : 'the start',
    gap.before ? recordWords(gap.before) : 'the end',
  ];
  return `${what}, so all records between ${after} and ${before} are lost`;
}

/** The key may be damaged itself. */
function recordWords(key: Uint8Array): string {
  const kind = key[kindAt(key)];
  if (key[0] === SERVICE.RETAINED && kind === KIND_TOPIC) return `the retained message ${keyWords(key)}`;
  if (key[0] === SERVICE.MAP) return `the map's entry ${keyWords(key)}`;
  if (contains(JOURNAL, key) || contains(KEPT_ENTRIES, key))
    return 'a part of the queue journal (the newest messages of some sessions)';
  const at = key.indexOf(0, kindAt(key)) + 1;
  if (key[0] !== SERVICE.SESSIONS || kind !== KIND.CLIENTS || at === 0)
    return `the record 0x${Buffer.from(key.subarray(0, 16)).toString('hex')}`;
  if (key[at] === KIND.DELAYED) return `a delayed message of the tenant ${tenantOf(key)}`;
  const session = `the session ${tenantOf(key)}/${readUtf8(key, kindAt(key) + 1, at - 1)}`;
  if (key[at] === KIND.SESSION) return session;
  if (key[at] === KIND.WILL) return `the will of ${session}`;
  if (holdsEntry(key)) return `a queued message of ${session}`;
  const isFilter = key[at] === KIND.DATA && key[at + 1 + NUMBER_BYTES] === DATA.FILTER;
  return `${isFilter ? `the subscription ${readUtf8(key, at + 2 + NUMBER_BYTES)}` : 'a record'} of ${session}`;
}
